//! Chooses the columns of a table or a CSV file that have the keys and their details.

use super::{KeyList, ListOptions, cells::Cells};
use baton_api_types::NewKey;

#[derive(Clone)]
pub struct Row {
    pub line: usize,
    pub cells: Vec<String>,
    /// The row as a CSV file has it, with its quotes.
    pub source: String,
}

/// The positions of the chosen columns.
#[derive(Clone, Copy)]
pub struct Columns {
    pub key: usize,
    value: Option<usize>,
    pool: Option<usize>,
    weight: Option<usize>,
}

pub fn is_usual_header(cell: &str) -> bool {
    let cell = cell.trim().to_lowercase();
    ["key", "slug", "tenant"].contains(&&*cell)
        || matches!(cell.rsplit(['_', ' ']).next(), Some("id" | "name"))
}

impl Row {
    pub fn is_blank(&self) -> bool {
        self.cells.iter().all(|cell| cell.trim().is_empty())
    }

    /// The positions of the cells with this text, ignoring case and padding.
    pub fn find(&self, name: &str) -> Vec<usize> {
        let name = name.trim().to_lowercase();
        (0..self.cells.len()).filter(|i| self.cells[*i].trim().to_lowercase() == name).collect()
    }

    /// The columns that the options select in this first row.
    pub fn select(&self, options: &ListOptions) -> Result<Columns, String> {
        let optional = |option, column: &Option<String>| {
            column.as_deref().map(|column| self.locate(option, Some(column))).transpose()
        };
        Ok(Columns {
            key: self.locate("--column", options.column.as_deref())?,
            value: optional("--value-column", &options.value_column)?,
            pool: optional("--pool-column", &options.pool_column)?,
            weight: optional("--weight-column", &options.weight_column)?,
        })
    }

    fn locate(&self, option: &str, column: Option<&str>) -> Result<usize, String> {
        let width = self.cells.len();
        let problem = match column.map(|name| (name, name.parse::<usize>())) {
            None if width == 1 => return Ok(0),
            None => format!("there are {width} columns"),
            Some((_, Ok(number))) if (1..=width).contains(&number) => return Ok(number - 1),
            Some((_, Ok(number))) => format!("there is no column {number}"),
            Some((name, Err(_))) => match self.find(name)[..] {
                [only] => return Ok(only),
                [] => format!("there is no column {name:?}"),
                _ => format!("several columns are called {name:?}"),
            },
        };
        Err(format!(
            "line {}: {problem}. The row has: {:.200}. Pass {option} with a unique header, or with \
             a number from 1 if there is no header",
            self.line,
            self.cells.join(", ")
        ))
    }

    /// Adds the key, if this row has as many columns as the `first`.
    pub fn add_to(&self, list: &mut KeyList, first: &Row, columns: Columns) -> Result<(), String> {
        let position = columns.key;
        let (line, width, expected) = (self.line, self.cells.len(), first.cells.len());
        if self.is_blank() {
            Ok(())
        } else if width != expected {
            Err(format!(
                "line {line}: expected {expected} columns as in line {}, but found {width}. The \
                 row is incomplete, or a value contains the separator; export the list as CSV with \
                 quotes",
                first.line
            ))
        } else if self.cells[position].trim().is_empty() {
            Err(format!("line {line}: column {} is empty; fill it or delete the row", position + 1))
        } else {
            let key = self.to_key(columns).map_err(|problem| format!("line {line}: {problem}"))?;
            list.add(line, key)
        }
    }

    /// Names the columns of this header that look like details of the keys, but are not chosen.
    pub fn warn_of_ignored_columns(&self, list: &mut KeyList, columns: Columns) {
        let Columns { key, value, pool, weight } = columns;
        let chosen = [Some(key), value, pool, weight];
        for (name, column) in [("value", value), ("pool", pool), ("weight", weight)] {
            if column.is_none() && self.find(name).iter().any(|i| !chosen.contains(&Some(*i))) {
                list.warnings.push(format!(
                    "the column {name} is ignored; to use it, pass --{name}-column {name}"
                ));
            }
        }
    }

    fn to_key(&self, columns: Columns) -> Result<NewKey, String> {
        let cell = |position: usize| self.cells[position].clone();
        let cells = Cells {
            key: cell(columns.key),
            value: columns.value.map(|position| self.read_value(position)).transpose()?,
            pool: columns.pool.map(cell),
            weight: columns.weight.map(cell),
        };
        cells.into_key()
    }

    /// The spaces around a value are padding, as in `acme, https://a`, unless they are in quotes.
    fn read_value(&self, position: usize) -> Result<String, String> {
        let cell = &self.cells[position];
        let value = cell.trim();
        if value == cell || self.source.contains(&format!("\"{}\"", cell.replace('"', "\"\""))) {
            Ok(cell.clone())
        } else if value.starts_with('"') {
            Err("a space precedes the quote of the value; remove it".into())
        } else {
            Ok(value.into())
        }
    }
}
