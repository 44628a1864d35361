//! Reads the program's help texts.

use anyhow::{Context, Result, ensure};
use baton_process_tests::launcher::{baton, output};

pub struct Help {
    /// The long description.
    pub about: String,
    pub usage: String,
    pub commands: Vec<Entry>,
    pub arguments: Vec<Entry>,
    pub options: Vec<Entry>,
    /// What follows the lists, such as exit codes.
    pub notes: Vec<String>,
}

/// A subcommand, argument or option.
#[derive(Clone, PartialEq)]
pub struct Entry {
    /// For example `-o, --output <OUTPUT>`.
    pub form: String,
    pub text: String,
}

impl Entry {
    /// The long name of an option, without dashes.
    pub fn name(&self) -> &str {
        self.form.split(' ').find_map(|word| word.strip_prefix("--")).unwrap_or(&self.form)
    }

    /// The name of an option's value. Empty for a switch.
    pub fn value(&self) -> &str {
        self.form.split(['<', '>']).nth(1).unwrap_or_default()
    }

    /// Removes `[key: value]` from the text and returns the value.
    pub fn take(&mut self, key: &str) -> Option<String> {
        let text = &self.text;
        let start = text.find(&format!("[{key}: "))?;
        let end = start + text[start..].find(']')?;
        let value = text[start + key.len() + 3..end].to_string();
        self.text = format!("{}{}", text[..start].trim_end(), &text[end + 1..]);
        Some(value)
    }
}

impl Help {
    pub fn of(command: &[&str]) -> Result<Help> {
        let print = |option: &str| -> Result<String> {
            // The launcher sets this variable, and the help would show its value as the default.
            let out = output(baton(command).arg(option).env_remove("BATON_NEW_CLUSTER_WAIT_MS"));
            ensure!(out.status.success(), "baton {command:?} {option} failed");
            Ok(String::from_utf8(out.stdout)?)
        };
        let (short, long) = (print("-h")?, print("--help")?);
        let (about, _) = long.split_once("\n\nUsage: ").context("the help has no usage")?;
        let (_, rest) = short.split_once("Usage: ").context("the help has no usage")?;
        let (usage, lists) = rest.split_once('\n').unwrap_or((rest, ""));
        let [mut commands, mut arguments, mut options] = [Vec::new(), Vec::new(), Vec::new()];
        let (mut list, mut notes) = (&mut options, Vec::new());
        for line in lists.lines().filter(|line| !line.trim().is_empty()) {
            match line {
                "Commands:" => list = &mut commands,
                "Arguments:" => list = &mut arguments,
                _ if line.starts_with(' ') => add_line(list, line),
                _ if line.ends_with(':') => list = &mut options,
                _ => notes.push(line.into()),
            }
        }
        commands.retain(|command| command.form != "help");
        options.retain(|option| !["help", "version"].contains(&option.name()));
        Ok(Help { about: about.into(), usage: usage.into(), commands, arguments, options, notes })
    }
}

/// A description follows its entry on the same line, or on the next line with a deeper indent.
fn add_line(list: &mut Vec<Entry>, line: &str) {
    match list.last_mut().filter(|_| line.starts_with("        ")) {
        Some(entry) => entry.text = format!("{} {}", entry.text, line.trim()).trim().into(),
        None => {
            let (form, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
            list.push(Entry { form: form.into(), text: text.trim().into() });
        }
    }
}
