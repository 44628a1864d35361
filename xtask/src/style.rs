//! Limits on lengths, names, links and options in documents, and readers of the wall clock.

pub mod links;
mod options;

use anyhow::{Context, Result, bail};
use std::{fs, path::Path, process::Command};

const FILE_LINES: usize = 500;
const FUNCTION_LINES: usize = 70;
const MARKDOWN_COLUMNS: usize = 100;

/// Files and functions that may be longer. This list only shrinks.
const EXCEPTIONS: &[&str] = &[];

/// The code of a node that may read the wall clock of its machine. All other code takes the time on
/// which the nodes agree (`safety.md` 16).
const WALL_CLOCK_READERS: &[&str] = &["node/src/clock.rs", "raft/src/faults.rs"];
const NODE_CRATES: &[&str] = &["api", "coordinator", "kafka", "node", "raft", "server", "storage"];

/// Fails with every violation of the limits.
pub fn check() -> Result<()> {
    let out = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .output()
        .context("git cannot be started")?;
    let names = String::from_utf8(out.stdout).context("a file name is not UTF-8")?;
    let commands = read_commands()?;
    let mut found = Vec::new();
    for name in names.lines().filter(|name| Path::new(name).is_file()) {
        let bytes = fs::read(name).with_context(|| format!("{name} cannot be read"))?;
        let Ok(text) = String::from_utf8(bytes) else { continue };
        found.extend(links::broken(Path::new(""), name, &text));
        if name.ends_with(".md") {
            found.extend(
                wide_lines(&text).map(|line| format!("{name}:{line}: wrap at 100 columns")),
            );
            let missing = [missing_names(&text), commands.unknown_options(&text)].concat();
            found.extend(missing.iter().map(|what| format!("{name}: {what}")));
        } else if name.ends_with(".rs") {
            found.extend(long_code(name, &text));
            if reads_wall_clock(name, &text) {
                found.push(format!("{name}: use the node's clock instead of SystemTime"));
            }
        }
    }
    found.retain(|violation| !EXCEPTIONS.iter().any(|e| violation.starts_with(e)));
    if found.is_empty() { Ok(()) } else { bail!("{}", found.join("\n")) }
}

fn read_commands() -> Result<options::Commands> {
    let mut reference = String::new();
    for page in ["docs/reference/commands.md", "docs/reference/settings.md"] {
        reference += &fs::read_to_string(page).with_context(|| format!("{page} cannot be read"))?;
    }
    Ok(options::Commands::parse(&reference))
}

fn reads_wall_clock(name: &str, text: &str) -> bool {
    let is_of_node = NODE_CRATES.iter().any(|folder| name.starts_with(&format!("{folder}/src/")));
    is_of_node && !WALL_CLOCK_READERS.contains(&name) && text.contains("SystemTime::now")
}

/// Lines of prose that are too wide. Tables, code and lines of one word are exempt.
fn wide_lines(text: &str) -> impl Iterator<Item = usize> + '_ {
    let mut in_code = false;
    text.lines().zip(1..).filter_map(move |(line, number)| {
        let fence = line.trim_start().starts_with("```");
        in_code ^= fence;
        let exempt = in_code || fence || line.starts_with('|') || !line.trim().contains(' ');
        (!exempt && line.chars().count() > MARKDOWN_COLUMNS).then_some(number)
    })
}

/// Functions that a document places in a file, as in "`decide` in `coordinator/src/decide.rs`",
/// but that are not there.
fn missing_names(text: &str) -> Vec<String> {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut missing = Vec::new();
    for (at, _) in words.match_indices("` in `") {
        let name = words[..at].rsplit('`').next().unwrap_or_default();
        let path = words[at + 6..].split('`').next().unwrap_or_default();
        if !path.ends_with(".rs") {
            continue;
        }
        let file = fs::read_to_string(path)
            .or_else(|_| fs::read_to_string(format!("coordinator/src/{path}")));
        let item = name.rsplit("::").next().unwrap_or(name);
        match file {
            Err(_) => missing.push(format!("{path} does not exist")),
            Ok(code) if !code.contains(item) => missing.push(format!("{path} has no `{item}`")),
            Ok(_) => {}
        }
    }
    missing
}

/// Files and functions that are too long. Relies on the indentation of rustfmt.
fn long_code(name: &str, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    if lines.len() > FILE_LINES {
        found.push(format!("{name}: {} lines, at most {FILE_LINES}", lines.len()));
    }
    for (start, line) in lines.iter().enumerate() {
        let code = line.trim_start();
        let Some((before, after)) = code.split_once("fn ") else { continue };
        let modifiers = ["", "pub", "pub(crate)", "pub(super)", "async", "const", "unsafe"];
        if !before.split(' ').all(|word| modifiers.contains(&word)) || code.ends_with(';') {
            continue;
        }
        let end = format!("{}}}", &line[..line.len() - code.len()]);
        let length = lines[start..].iter().position(|l| *l == end).map_or(1, |length| length + 1);
        if length > FUNCTION_LINES && !code.ends_with('}') {
            let function = after.split(['(', '<']).next().unwrap_or_default();
            found.push(format!("{name}: {function}: {length} lines, at most {FUNCTION_LINES}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_function_and_a_long_file_are_reported() {
        let body = "    let x = 1;\n".repeat(70);
        let text = format!("impl T {{\n    pub fn f(&self) {{\n{body}    }}\n}}\n");
        assert_eq!(long_code("a.rs", &text), ["a.rs: f: 72 lines, at most 70"]);
        assert_eq!(long_code("a.rs", &"\n".repeat(501)), ["a.rs: 501 lines, at most 500"]);
    }

    #[test]
    fn wide_prose_is_reported_and_tables_are_not() {
        let wide = "word ".repeat(21);
        let text = format!("{wide}\n| {wide}\n```sh\n{wide}\n```\n");
        assert_eq!(wide_lines(&text).collect::<Vec<_>>(), [1]);
    }
}
