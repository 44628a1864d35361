//! Plain lines that are probably not names, such as comments or the rows of a CSV file.
//!
//! Any of them can be a name. If the group already has a key that looks the same way, it is one.

use super::{
    AS_CSV, AS_LINES, Format, KeyList, columns::is_usual_header, delimited::SEPARATORS, unquote,
};
use std::collections::BTreeSet;

/// How lines begin that are evidently not names.
const MARKUP: &[(&str, &[&str])] = &[
    ("a comment", &["#", "//", "/*", "-- ", "; ", "<!--"]),
    ("a merge conflict", &["<<<<<<<", "|||||||", "=======", ">>>>>>>"]),
    ("YAML or Markdown", &["---", "- ", "* ", "```"]),
    ("HTML or XML", &["<!", "<?", "</", "<html"]),
];
/// How a comment begins after a name.
const TRAILING_COMMENTS: [&str; 6] = [" #", " //", " /*", " -- ", " ; ", " <!--"];

/// What makes a line doubtful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Look {
    Markup { kind: &'static str, start: &'static str },
    TrailingComment(&'static str),
    Json,
    Separator(u8),
    Quoted,
    Header,
}

impl Look {
    fn all() -> impl Iterator<Item = Look> {
        let markup = MARKUP
            .iter()
            .flat_map(|(kind, starts)| starts.iter().map(|start| Look::Markup { kind, start }));
        markup
            .chain([Look::Json])
            .chain(TRAILING_COMMENTS.map(Look::TrailingComment))
            .chain(SEPARATORS.map(Look::Separator))
            .chain([Look::Quoted, Look::Header])
    }

    fn matches(self, name: &str) -> bool {
        let name = name.trim();
        match self {
            Look::Markup { start, .. } => name.starts_with(start),
            // "Store #12" is a name.
            Look::TrailingComment(start) => name
                .split(start)
                .skip(1)
                .any(|rest| start != " #" || !rest.starts_with(|c: char| c.is_ascii_digit())),
            Look::Json => {
                let rest = name.trim_start_matches(['[', '{', ' ', '}', ']']);
                name.starts_with(['[', '{']) && (rest.is_empty() || rest.starts_with('"'))
            }
            Look::Separator(separator) => name.contains(char::from(separator)),
            Look::Quoted => unquote(name, "\"").is_some(),
            Look::Header => is_usual_header(name),
        }
    }

    fn describe(self) -> String {
        match self {
            Look::Markup { kind, .. } => format!("looks like {kind}, but would be a key"),
            Look::TrailingComment(_) => {
                "seems to end in a comment, which would be part of the key; remove it".into()
            }
            Look::Json => "looks like JSON, but the list is not a single array. Convert it, for \
                           example with jq .keys or jq --slurp"
                .into(),
            Look::Separator(_) | Look::Quoted | Look::Header => {
                format!("looks like CSV, but would be a key. For CSV, {AS_CSV}")
            }
        }
    }
}

/// The first line with a certain look.
#[derive(Debug)]
pub struct Doubt<'a> {
    look: Look,
    line: usize,
    name: &'a str,
}

impl Doubt<'_> {
    /// Fails unless one of the group's keys has the same look.
    pub fn check(&self, keys: &BTreeSet<String>) -> Result<(), String> {
        let Doubt { look, line, name } = self;
        if keys.iter().any(|key| look.matches(key)) {
            return Ok(());
        }
        Err(format!("line {line}: {name:?} {}. {AS_LINES}", look.describe()))
    }
}

impl KeyList {
    /// The doubts about a list of plain lines, ordered by line.
    pub fn find_doubts(&self) -> Vec<Doubt<'_>> {
        if self.format != Format::Lines {
            return Vec::new();
        }
        let mut doubts: Vec<_> = Look::all().filter_map(|look| self.find_doubt(look)).collect();
        doubts.sort_by_key(|doubt| doubt.line);
        doubts
    }

    fn find_doubt(&self, look: Look) -> Option<Doubt<'_>> {
        let matching = self.names.iter().filter(|(name, _)| look.matches(name));
        let (name, line) = matching.clone().min_by_key(|(_, line)| **line)?;
        let is_doubtful = match look {
            // A few names such as "Cato, Inc." do not make a table.
            Look::Separator(_) => 2 * matching.count() > self.names.len(),
            Look::Header => self.names.values().all(|other| line <= other),
            Look::Markup { .. } | Look::TrailingComment(_) | Look::Json | Look::Quoted => true,
        };
        is_doubtful.then_some(Doubt { look, line: *line, name })
    }
}
