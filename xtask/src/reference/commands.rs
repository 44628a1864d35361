//! `commands.md`: every subcommand, from `--help`.

use super::{
    help::{Entry, Help},
    table, wrap,
};
use crate::style::links::anchor_of;
use anyhow::{Result, ensure};

const INTRODUCTION: &str = "\
# Commands

`baton` is both the server and the command-line client. `baton COMMAND --help` prints the
descriptions on this page.
";

const COMMON: &str = "\
## Common options

Commands that connect to a running cluster accept these options.
";

pub fn page() -> Result<String> {
    let (all, common) = (Help::of(&[])?, Help::of(&["cluster"])?);
    let mut parts = vec![
        INTRODUCTION.into(),
        index(&[], &all),
        COMMON.into(),
        rows("Option", &common.options)?,
    ];
    parts.extend(Help::of(&["health"])?.notes.iter().map(|note| sentences(note)));
    for command in &all.commands {
        describe(&[&command.form], &common.options, &mut parts)?;
    }
    Ok(parts.join("\n"))
}

fn describe(command: &[&str], common: &[Entry], parts: &mut Vec<String>) -> Result<()> {
    let (mut help, name) = (Help::of(command)?, command.join(" "));
    parts.push(format!("#{} `baton {name}`\n", "#".repeat(command.len())));
    parts.extend(help.about.split("\n\n").map(sentences));
    if !help.commands.is_empty() {
        parts.push(index(command, &help));
        return (help.commands.iter())
            .try_for_each(|sub| describe(&[command, &[&sub.form]].concat(), common, parts));
    }
    parts.push(format!("```text\n{}\n```\n", help.usage));
    if ["serve", "dev"].contains(&&*name) {
        parts.push(format!("See [Settings](settings.md#baton-{name}) for its options.\n"));
        return Ok(());
    }
    let has_common = common.iter().all(|option| help.options.contains(option));
    help.options.retain(|option| !has_common || !common.contains(option));
    let entries = [help.arguments, help.options].concat();
    if !entries.is_empty() {
        parts.push(rows("Argument or option", &entries)?);
    }
    if has_common {
        parts.push("Accepts the [common options](#common-options).\n".into());
    }
    Ok(())
}

fn index(parent: &[&str], help: &Help) -> String {
    let row = |command: &Entry| {
        let name = [&["baton"], parent, &[&command.form]].concat().join(" ");
        vec![format!("[`{name}`](#{})", anchor_of(&name)), command.text.clone()]
    };
    table(&["Command", "Description"], help.commands.iter().map(row))
}

fn rows(head: &str, entries: &[Entry]) -> Result<String> {
    let mut rows = Vec::new();
    for mut entry in entries.iter().cloned() {
        let details = [
            entry.take("possible values").map(|values| format!("One of: {values}")),
            entry.take("default").map(|value| format!("Default: {value}")),
            entry.take("env").map(|name| format!("Environment: `{}`", name.trim_end_matches('='))),
        ];
        ensure!(!entry.text.is_empty(), "{} needs a doc comment", entry.form);
        let texts: Vec<_> = [entry.text].into_iter().chain(details.into_iter().flatten()).collect();
        rows.push(vec![format!("`{}`", entry.form), texts.join(". ")]);
    }
    Ok(table(&[head, "Description"], rows))
}

fn sentences(text: &str) -> String {
    wrap(&format!("{}.", text.trim_end_matches('.')))
}
