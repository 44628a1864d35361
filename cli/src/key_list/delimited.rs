//! CSV from databases and spreadsheets.

use super::{
    KeyList, ListOptions,
    columns::{Row, is_usual_header},
};
use crate::text::shell_word;
use std::cmp::Reverse;

pub const SEPARATORS: [u8; 4] = *b",;\t|";
/// For a single column, whose unquoted values can contain the separators of other locales.
/// UTF-8 never has this byte.
const NO_SEPARATOR: u8 = 0xff;
/// The number of rows that are searched for the header and the separator.
const SAMPLE: usize = 50;

pub fn read(text: &str, options: &ListOptions, list: &mut KeyList) -> Result<(), String> {
    let column = options.column.as_deref();
    // Excel's way to declare the separator.
    let (text, declared) = match text.as_bytes() {
        [b's', b'e', b'p', b'=', separator, b'\n', ..] => (&text[5..], Some(*separator)),
        _ => (text, None),
    };
    let text = &format!("{text}\n");
    let name = column.filter(|name| name.parse::<usize>().is_err());
    let header = name.and_then(|name| find_header(text, name, declared));
    let separator = match declared.or(header.map(|(separator, _)| separator)) {
        Some(separator) => separator,
        None => detect_separator(text)?,
    };
    let titles = header.map_or(0, |(_, titles)| titles);
    let mut rows = split(text, separator).skip(titles);
    let Some(first) = rows.next().transpose()? else { return Ok(()) };
    let columns = first.select(options)?;
    if titles > 0 {
        list.warnings.push(format!("skipped the rows above the header in line {}", first.line));
    }
    if name.is_some() {
        first.warn_of_ignored_columns(list, columns);
    } else {
        let (line, cell) = (first.line, &first.cells[columns.key]);
        let advice = format!(
            "If it is a header, pass --column {}; if not, pass --column {}",
            shell_word(cell),
            columns.key + 1
        );
        if column.is_none() && is_usual_header(cell) {
            return Err(format!("line {line}: {cell:?} could be a header or a key. {advice}"));
        } else if column.is_none() || is_usual_header(cell) {
            list.warnings.push(format!("{cell:?} in line {line} is read as a key. {advice}"));
        }
        first.add_to(list, &first, columns)?;
    }
    let mut has_warned = false;
    rows.try_for_each(|row| {
        let row = row?;
        if !has_warned && may_hide_rows(&row, separator) {
            has_warned = true;
            list.warnings.push(format!(
                "line {}: a quoted value spans lines that look like rows, and they are not read as \
                 keys; check for a stray quote",
                row.line
            ));
        }
        if name.is_some() && row.cells.len() > 1 && row.cells == first.cells {
            return Err(format!("line {}: the header is repeated; delete this line", row.line));
        }
        row.add_to(list, &first, columns)
    })
}

/// Two stray quotes turn the rows between them into one valid value.
fn may_hide_rows(row: &Row, separator: u8) -> bool {
    let mut lines = row.cells.iter().flat_map(|cell| cell.lines().skip(1));
    lines.any(|line| line.bytes().filter(|b| *b == separator).count() + 1 >= row.cells.len())
}

/// The rows that are not blank, in a text that ends with a line end.
fn split(text: &str, separator: u8) -> impl Iterator<Item = Result<Row, String>> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(separator).has_headers(false).flexible(true);
    let mut records = builder.from_reader(text.as_bytes()).into_records();
    let rows = std::iter::from_fn(move || {
        let start = records.reader().position().clone();
        let record = records.next()?;
        let end = records.reader().position().byte();
        let source = &text[start.byte() as usize..end as usize];
        let raw = source.as_bytes();
        let line = start.line() as usize + raw.iter().take_while(|b| **b == b'\n').count();
        let is_unbalanced = raw.iter().filter(|b| **b == b'"').count() % 2 == 1;
        Some(match record {
            // The parser lets an open quote swallow the following rows.
            Ok(cells) if is_unbalanced && cells.as_slice().contains('\n') => {
                Err(format!("line {line}: a quote is not closed"))
            }
            Ok(cells) => Ok(Row {
                line,
                cells: cells.iter().map(String::from).collect(),
                source: source.into(),
            }),
            Err(e) => Err(format!("line {line}: {e}")),
        })
    });
    rows.filter(|row| !row.as_ref().is_ok_and(Row::is_blank))
}

fn sample(text: &str, separator: u8) -> impl Iterator<Item = Row> {
    split(text, separator).take(SAMPLE).map_while(Result::ok)
}

/// The separator, and the number of rows above the header. A title can repeat the column's name,
/// so the header is the widest row that has it.
fn find_header(text: &str, name: &str, declared: Option<u8>) -> Option<(u8, usize)> {
    let separators = declared.map_or(SEPARATORS.to_vec(), |separator| vec![separator]);
    let rows = separators.into_iter().flat_map(|separator| {
        sample(text, separator).enumerate().map(move |(above, row)| (separator, above, row))
    });
    let (separator, above, header) = rows
        .filter(|(_, _, row)| !row.find(name).is_empty())
        .min_by_key(|(_, above, row)| (Reverse(row.cells.len()), *above))?;
    Some((if header.cells.len() == 1 { NO_SEPARATOR } else { separator }, above))
}

/// The separator that splits every row of a list without a header, or else most rows.
fn detect_separator(text: &str) -> Result<u8, String> {
    let (mut in_all, mut in_most) = (Vec::new(), Vec::new());
    for separator in SEPARATORS {
        let widths: Vec<usize> = sample(text, separator).map(|row| row.cells.len()).collect();
        if 2 * widths.iter().filter(|width| **width > 1).count() > widths.len() {
            let is_even = widths.iter().all(|width| *width == widths[0]);
            if is_even { &mut in_all } else { &mut in_most }.push(separator);
        }
    }
    if let [a, b, ..] = in_all[..] {
        let [a, b] = [a, b].map(char::from);
        return Err(format!(
            "line 1: both {a:?} and {b:?} could be the separator; pass --column with the column's \
             header, or add a first line such as sep={b}"
        ));
    }
    Ok(in_all.into_iter().chain(in_most).next().unwrap_or(NO_SEPARATOR))
}
