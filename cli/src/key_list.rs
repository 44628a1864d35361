//! Reads a list of key names. A misread name removes a key, so ambiguous input is refused.

mod cells;
mod columns;
mod delimited;
mod doubts;
mod json;
mod table;

use crate::text::shell_word;
use baton_api_types::{KEYS_MAX, NewKey};
use std::collections::{BTreeMap, BTreeSet};

const NAME_MAX: usize = 249;
const AS_LINES: &str = "If each line is a name exactly as written, pass --format lines";
const NOT_UNICODE: &str = "the text is neither UTF-8 nor UTF-16; save it as UTF-8";
const AS_CSV: &str = "pass --format csv, or --column NAME if it has a header";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// One name per line, exactly as written
    Lines,
    /// A table as psql prints it
    Table,
    /// An array of names, or of objects with key, value, pool and weight; null resets a field
    Json,
    /// Values separated by commas, semicolons, tabs or vertical bars
    Csv,
}

#[derive(clap::Args, Debug, Default)]
pub struct ListOptions {
    /// The format of the list; all formats except CSV are detected
    #[arg(long, value_enum)]
    pub format: Option<Format>,
    /// The CSV or table column with the keys: its header, or its number if there is no header
    #[arg(long, value_name = "NAME")]
    pub column: Option<String>,
    /// The column with the keys' values; an empty cell removes the value
    #[arg(long, value_name = "NAME", requires = "column")]
    pub value_column: Option<String>,
    /// The column with the keys' pools; an empty cell means the default pool
    #[arg(long, value_name = "NAME", requires = "column")]
    pub pool_column: Option<String>,
    /// The column with the keys' weights; an empty cell means 1
    #[arg(long, value_name = "NAME", requires = "column")]
    pub weight_column: Option<String>,
}

#[derive(Debug)]
pub struct KeyList {
    /// Each name with the number of its first line or JSON item.
    pub names: BTreeMap<String, usize>,
    /// The keys that have more than a name.
    details: BTreeMap<String, NewKey>,
    pub warnings: Vec<String>,
    format: Format,
    is_utf8: bool,
}

/// Skips blank names and duplicates. The error names the first invalid line.
pub fn parse(bytes: &[u8], options: &ListOptions) -> Result<KeyList, String> {
    let text = decode(bytes)?;
    let column = options.column.as_deref();
    let format = options.format.unwrap_or_else(|| detect_format(&text, column));
    let is_utf8 = str::from_utf8(bytes).is_ok();
    let mut list = KeyList {
        names: BTreeMap::new(),
        details: BTreeMap::new(),
        warnings: Vec::new(),
        format,
        is_utf8,
    };
    match format {
        Format::Lines => {
            (1..).zip(text.lines()).try_for_each(|(n, line)| list.add(n, NewKey::named(line)))?
        }
        Format::Table => table::read(&text, options, &mut list)?,
        Format::Json => json::read(&text, &mut list)?,
        Format::Csv => delimited::read(&text, options, &mut list)?,
    }
    list.warn_of_padding();
    Ok(list)
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    if bytes.starts_with(b"PK\x03\x04") {
        return Err("line 1: this is a workbook or a ZIP archive; export the list as CSV".into());
    }
    let text = baton_client::decode_text(bytes);
    // Appended single-byte text would be read as other characters, and its keys would be removed.
    let is_utf16 = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    if is_utf16 && (bytes.len() % 2 == 1 || bytes.ends_with(b"\n") && !text.ends_with('\n')) {
        let line = text.lines().count();
        return Err(format!(
            "line {line}: the UTF-16 text is truncated or ends in another encoding"
        ));
    }
    Ok(text)
}

fn detect_format(text: &str, column: Option<&str>) -> Format {
    match column {
        _ if table::is_table(text) => Format::Table,
        Some(_) => Format::Csv,
        None if json::is_array(text.trim()) => Format::Json,
        None => Format::Lines,
    }
}

impl KeyList {
    pub fn into_keys(mut self) -> Vec<NewKey> {
        let key = |name| self.details.remove(&name).unwrap_or_else(|| NewKey::named(name));
        self.names.into_keys().map(key).collect()
    }

    fn place(&self, number: usize) -> String {
        format!("{} {number}", if self.format == Format::Json { "item" } else { "line" })
    }

    fn add(&mut self, number: usize, key: NewKey) -> Result<(), String> {
        let name = &key.key;
        if name.trim().is_empty() {
            return Ok(());
        }
        if let Some(mut problem) = problem(name, self.is_utf8) {
            if self.format == Format::Lines && name.contains('\t') {
                problem += "; if the list has columns, choose one with --column";
            }
            return Err(format!("{}: {problem}", self.place(number)));
        }
        if !self.is_utf8
            && key.value.as_ref().is_some_and(|value| value.contains(char::REPLACEMENT_CHARACTER))
        {
            return Err(format!("{}: {NOT_UNICODE}", self.place(number)));
        }
        let details = Some(&key).filter(|key| **key != NewKey::named(name));
        if let Some(first) = self.names.get(name).filter(|_| self.details.get(name) != details) {
            return Err(format!(
                "{}: {name:?} has another value, pool or weight in {}",
                self.place(number),
                self.place(*first)
            ));
        }
        self.details.extend(details.map(|key| (name.clone(), key.clone())));
        self.names.entry(name.clone()).or_insert(number);
        if self.names.len() > KEYS_MAX {
            let place = self.place(number);
            return Err(format!("{place}: a group can have at most {KEYS_MAX} keys"));
        }
        Ok(())
    }

    fn warn_of_padding(&mut self) {
        let padded = self.names.iter().filter(|(name, _)| unpad(name) != *name).map(|(_, n)| *n);
        let Some(first) = padded.clone().min().map(|n| self.place(n)) else { return };
        let total = padded.count();
        let noun = if total == 1 { "name" } else { "names" };
        self.warnings.push(format!(
            "spaces around a name are part of it ({total} {noun}, the first in {first})"
        ));
    }

    /// False if [`KeyList::check_replacements`] succeeds for any group.
    pub fn may_replace_keys(&self) -> bool {
        self.format == Format::Table || self.names.keys().any(|name| strip(name) != *name)
    }

    /// Fails if a new name differs from a key that the list removes only by quotes or padding.
    pub fn check_replacements(&self, keys: &BTreeSet<String>) -> Result<(), String> {
        let removed = keys.iter().filter(|key| !self.names.contains_key(*key));
        let removed: BTreeMap<String, &String> = removed.map(|key| (strip(key), key)).collect();
        let added = self.names.iter().filter(|(name, _)| !keys.contains(*name));
        let replacements = added.filter_map(|(name, number)| {
            let key = *removed.get(&strip(name))?;
            // A shorter name corrects an earlier mistake, unless a table has hidden its spaces.
            let is_hidden = self.format == Format::Table && key.trim() == name;
            (name.len() >= key.len() || is_hidden).then_some((*number, name, key))
        });
        let Some((number, name, key)) = replacements.min() else { return Ok(()) };
        let cause = if name.len() < key.len() {
            format!("a table does not show the spaces around the key {key:?}; use psql -At")
        } else if unpad(name) == unpad(key) {
            format!(
                "{name:?} would replace the key {key:?} with its padded form; remove the spaces"
            )
        } else {
            let key = shell_word(key);
            format!("{name} would replace the key {key} with its quoted form. For CSV, {AS_CSV}")
        };
        let otherwise = match self.format {
            Format::Lines => AS_LINES,
            _ => "To rename the key, remove it first",
        };
        Err(format!("{}: {cause}. {otherwise}", self.place(number)))
    }
}

fn unpad(name: &str) -> &str {
    name.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}'))
}

fn unquote(name: &str, quote: &str) -> Option<String> {
    let inner = name.strip_prefix(quote)?.strip_suffix(quote)?;
    Some(inner.replace(&quote.repeat(2), quote))
}

/// The name without padding, and without the quotes of JSON, CSV or SQL.
fn strip(name: &str) -> String {
    let name = unpad(name);
    let json = || name.contains("\\\"").then(|| serde_json::from_str::<String>(name).ok())?;
    match json().or_else(|| unquote(name, "\"")).or_else(|| unquote(name, "'")) {
        Some(inner) => strip(&inner),
        None => name.into(),
    }
}

fn problem(name: &str, is_utf8: bool) -> Option<String> {
    if !is_utf8 && name.contains(char::REPLACEMENT_CHARACTER) {
        Some(NOT_UNICODE.into())
    } else if name.len() > NAME_MAX {
        Some(format!("the name has {} bytes, and at most {NAME_MAX} are allowed", name.len()))
    } else if name.contains(char::is_control) {
        Some(format!("{name:?} contains a control character"))
    } else if name.starts_with('\u{feff}') {
        Some("the name begins with a byte order mark, as in concatenated files".into())
    } else {
        None
    }
}

#[cfg(test)]
mod tests;
