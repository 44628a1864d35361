//! Generates the reference pages and the dashboard's types from the built server, and fails if one
//! is stale. To rewrite them: `BLESS=1 cargo test -p baton-xtask reference`.

mod commands;
mod errors;
mod examples;
mod help;
mod http;
mod metrics;
mod program;
mod settings;
mod typescript;

use anyhow::{Result, bail};
use std::{env, fs};

const BLESS: &str = "BLESS=1 cargo test -p baton-xtask reference";
const COLUMNS: usize = 100;

fn compare(name: &str, generate: fn() -> Result<String>) -> Result<()> {
    let warning = format!("Generated. Do not edit: run `{BLESS}`.");
    let (folder, header) = match name.ends_with(".ts") {
        true => ("dashboard/src", format!("// {warning}\n")),
        false => ("docs/reference", format!("<!-- {warning} -->\n\n")),
    };
    let page = header + &generate()?;
    let path = baton_testkit::workspace_root().join(folder).join(name);
    if env::var_os("BLESS").is_some() {
        fs::write(&path, &page)?;
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    if page != written {
        let different = page.lines().zip(written.lines()).find(|(now, written)| now != written);
        bail!("{name} is stale: run `{BLESS}`. First difference: {different:#?}");
    }
    Ok(())
}

/// Wraps each line of a text as Markdown.
fn wrap(text: &str) -> String {
    let mut lines = Vec::new();
    for long in text.lines() {
        let indent = if long.starts_with("- ") { "  " } else { "" };
        let mut line = String::new();
        for word in long.split_inclusive(' ') {
            if line.chars().count() + word.trim_end().chars().count() > COLUMNS {
                lines.push(line.trim_end().to_string());
                line = indent.into();
            }
            line += word;
        }
        lines.push(line);
    }
    lines.join("\n") + "\n"
}

fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = format!("| {} |\n{}|\n", head.join(" | "), "|---".repeat(head.len()));
    for row in rows {
        let cells: Vec<_> = row.iter().map(|c| c.replace('|', "\\|").replace('\n', " ")).collect();
        table += &format!("| {} |\n", cells.join(" | "));
    }
    table
}

#[test]
fn commands_are_current() -> Result<()> {
    compare("commands.md", commands::page)
}

#[test]
fn dashboard_types_are_current() -> Result<()> {
    compare("types.ts", typescript::module)
}

#[test]
fn errors_are_current() -> Result<()> {
    compare("errors.md", errors::page)
}

#[test]
fn http_operations_are_current() -> Result<()> {
    compare("http.md", http::page)
}

#[test]
fn metrics_are_current() -> Result<()> {
    compare("metrics.md", metrics::page)
}

#[test]
fn settings_are_current() -> Result<()> {
    compare("settings.md", settings::page)
}
