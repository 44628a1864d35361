//! Checks that the options of the `baton` commands in a document exist. They come from the generated
//! reference, which a test compares with `--help`, so this check needs no server.

use std::collections::{BTreeMap, BTreeSet};

/// The heading of the options that several commands share.
const COMMON: &str = "Common options";
const ALWAYS_ACCEPTED: &[&str] = &["-h", "--help", "-V", "--version"];

/// The options of each command, by its name without `baton`, such as `group why`.
pub struct Commands(BTreeMap<String, BTreeSet<String>>);

impl Commands {
    /// Reads the text of the generated pages for commands and settings.
    pub fn parse(reference: &str) -> Self {
        let mut sections = BTreeMap::<String, BTreeSet<String>>::new();
        let mut section = None;
        for line in reference.lines() {
            if line.starts_with('#') {
                let title = line.trim_start_matches('#').trim().trim_matches('`');
                section = title.strip_prefix("baton ").or((title == COMMON).then_some(COMMON));
            }
            let Some(name) = section else { continue };
            let options = match line.strip_prefix("| `") {
                Some(row) => option_names(row.split('`').next().unwrap_or_default()),
                None if line.contains("(#common-options)") => {
                    sections.get(COMMON).cloned().unwrap_or_default()
                }
                None => BTreeSet::new(),
            };
            sections.entry(name.into()).or_default().extend(options);
        }
        sections.remove(COMMON);
        Self(sections)
    }

    /// Describes each option that a document gives to a command that does not have it.
    pub fn unknown_options(&self, text: &str) -> Vec<String> {
        let mut found = Vec::new();
        for code in code_fragments(text) {
            let words = shell_words(&code);
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            for start in 0..words.len() {
                if let Some(arguments) = baton_arguments(&words[start..]) {
                    found.extend(self.check(arguments));
                }
            }
        }
        found
    }

    fn check(&self, arguments: &[&str]) -> Vec<String> {
        let mut names = (1..=arguments.len()).rev().map(|length| arguments[..length].join(" "));
        // Without a command, `baton` is the name of something else, such as a user or a service.
        let Some((command, options)) = names.find_map(|name| self.0.get_key_value(&name)) else {
            return Vec::new();
        };
        let used = arguments.iter().take_while(|word| !ends_options(word));
        used.filter_map(|word| option_name(word))
            .filter(|name| !options.contains(*name) && !ALWAYS_ACCEPTED.contains(name))
            .map(|name| format!("`baton {command}` has no option {name}"))
            .collect()
    }
}

/// The words after the program, if the first words start `baton`.
fn baton_arguments<'a>(words: &'a [&'a str]) -> Option<&'a [&'a str]> {
    match words {
        ["cargo", "run", "--", arguments @ ..] => Some(arguments),
        [program, arguments @ ..] if program.rsplit('/').next() == Some("baton") => Some(arguments),
        _ => None,
    }
}

fn ends_options(word: &str) -> bool {
    matches!(word, "--" | "|" | "&" | ";" | ")")
}

fn option_name(word: &str) -> Option<&str> {
    let name = word.split(['=', '[']).next()?;
    let is_option = name.starts_with('-')
        && name.trim_start_matches('-').starts_with(|c: char| c.is_ascii_alphabetic());
    is_option.then_some(name)
}

/// The names in a form such as `-o, --output <OUTPUT>`.
fn option_names(form: &str) -> BTreeSet<String> {
    form.split([' ', ',']).filter_map(option_name).map(String::from).collect()
}

/// The lines of code blocks, joined with their continuations, and the code spans.
fn code_fragments(text: &str) -> Vec<String> {
    let mut fragments = Vec::new();
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 1 {
            fragments.extend(part.replace("\\\n", " ").lines().map(String::from));
        } else {
            fragments.extend(part.split('`').skip(1).step_by(2).map(String::from));
        }
    }
    fragments
}

/// Splits a line of shell into words and operators. Quoted text stays in its word, together with
/// the quotes, so that it never looks like an option.
fn shell_words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for c in line.chars() {
        let word = words.last_mut().expect("there is always a current word");
        match (quote, c) {
            (Some(open), _) => {
                word.push(c);
                quote = (c != open).then_some(open);
            }
            (None, '\'' | '"') => {
                word.push(c);
                quote = Some(c);
            }
            (None, '#') if word.is_empty() => break,
            (None, '|' | '&' | ';' | '(' | ')') => words.extend([c.into(), String::new()]),
            (None, _) if c.is_whitespace() => words.push(String::new()),
            (None, _) => word.push(c),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Vec<String> {
        let commands = include_str!("../../../docs/reference/commands.md");
        let settings = include_str!("../../../docs/reference/settings.md");
        Commands::parse(&[commands, settings].concat()).unknown_options(text)
    }

    #[test]
    fn an_unknown_option_is_reported_wherever_the_command_stands() {
        for text in [
            "Run `baton health --json`.",
            "Run `baton health\n--json=true`.",
            "```sh\nbaton health -o json \\\n  --json\n```",
            "```sh\ncargo run -- health --json\n```",
            "```sh\n(umask 077; kubectl exec -i pod -- /usr/bin/baton health --json)\n```",
        ] {
            assert_eq!(check(text), ["`baton health` has no option --json"], "{text}");
        }
    }

    #[test]
    fn an_option_of_another_command_is_reported() {
        assert_eq!(
            check("`baton keys list g --force`, `baton dev --zone a`, `baton serve -o json`"),
            [
                "`baton keys list` has no option --force",
                "`baton dev` has no option --zone",
                "`baton serve` has no option -o",
            ]
        );
    }

    #[test]
    fn known_options_and_those_of_other_programs_pass() {
        let text = "```sh\n\
                    baton serve --node-id 1 --help    # not --this\n\
                    baton backup - --servers a:1 -o json | jq -e .\n\
                    baton run --keys g -- sh -c true\n\
                    baton stress --require-availability=false --fault 'kill -9 1; ls -l'\n\
                    journalctl -u baton --lines 20\n\
                    ```\n\
                    In prose, baton health --json is not a command.";
        assert_eq!(check(text), [""; 0]);
    }
}
