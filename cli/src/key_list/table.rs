//! psql's tables: aligned with any border and line style, or unaligned with a footer.

use super::{AS_LINES, KeyList, ListOptions, columns::Row};

const BARS: [char; 3] = ['|', '│', '║'];
const DASHES: [char; 3] = ['-', '─', '═'];
/// A `.psqlrc` can print lines such as `Timing is on.` above the table.
const PREAMBLE_MAX: usize = 20;

struct Layout<'a> {
    /// The number of the header's line.
    line: usize,
    header: &'a str,
    /// The line below the header of an aligned table.
    rule: Option<&'a str>,
}

pub fn is_table(text: &str) -> bool {
    text.starts_with("-[ RECORD 1 ]") || find_layout(text).is_some()
}

fn is_rule(line: &str) -> bool {
    line.contains(DASHES)
        && !line.starts_with(BARS)
        && !line.starts_with(' ')
        && line.chars().all(|c| matches!(c, ' ' | '-' | '+' | '─'..='╿'))
}

/// The number in a footer such as `(3 rows)`, which psql translates.
fn parse_footer(line: &str) -> Option<usize> {
    line.trim_end().strip_prefix('(')?.strip_suffix(')')?.split_once(' ')?.0.parse().ok()
}

fn is_trailer(line: &str) -> bool {
    line.trim().is_empty() || line.starts_with("Time: ")
}

fn find_layout(text: &str) -> Option<Layout<'_>> {
    let last = text.lines().rfind(|line| !is_trailer(line))?;
    let has_footer = parse_footer(last).is_some();
    let mut pairs = (1..=PREAMBLE_MAX).zip(text.lines().zip(text.lines().skip(1)));
    let aligned = pairs.find(|(_, (header, rule))| {
        let is_top_border = rule.starts_with(['+', '┌', '╔']) && !header.starts_with(BARS);
        let is_indented = header.starts_with(' ') || header.starts_with(BARS);
        is_rule(rule) && !is_top_border && !header.trim().is_empty() && (is_indented || has_footer)
    });
    if let Some((line, (header, rule))) = aligned {
        return Some(Layout { line, header, rule: Some(rule) });
    }
    let is_unaligned = has_footer && (last.ends_with(" rows)") || last == "(1 row)");
    is_unaligned.then_some(Layout { line: 1, header: text.lines().next()?, rule: None })
}

impl Layout<'_> {
    fn is_boxed(&self) -> bool {
        self.rule.is_some() && self.header.starts_with(BARS)
    }

    fn unbox<'t>(&self, text: &'t str) -> Option<&'t str> {
        match self.is_boxed() {
            true => text.trim_end().strip_prefix(BARS)?.strip_suffix(BARS),
            false => Some(text),
        }
    }

    fn split(&self, line: usize, text: &str) -> Result<Row, String> {
        let width = text.chars().count();
        let is_continued = self.header.starts_with(' ')
            && text.starts_with(' ')
            && text.ends_with(['+', '↵'])
            && self.rule.is_some_and(|rule| rule.chars().count() == width);
        let Some(text) = self.unbox(text).filter(|_| !is_continued) else {
            return Err(format!(
                "line {line}: the row is truncated or spans lines; use psql --csv"
            ));
        };
        let bar = self.unbox(self.header).and_then(|h| h.chars().find(|c| BARS.contains(c)));
        let cells = text.split(|c| Some(c) == bar).map(|cell| cell.trim_matches(' ').into());
        Ok(Row { line, cells: cells.collect(), source: String::new() })
    }
}

pub fn read(text: &str, options: &ListOptions, list: &mut KeyList) -> Result<(), String> {
    let Some(layout) = find_layout(text) else {
        return Err("line 1: expected a table with a header; run psql without -x and -t".into());
    };
    if layout.rule.is_some_and(|rule| rule.trim().contains(' ')) {
        return Err(format!("line {}: the columns have no borders; use psql --csv", layout.line));
    }
    let header = layout.split(layout.line, layout.header)?;
    let columns = header.select(options)?;
    header.warn_of_ignored_columns(list, columns);
    let mut lines = (1..).zip(text.lines()).skip(layout.line + usize::from(layout.rule.is_some()));
    let mut rows = 0;
    for (line, text) in lines.by_ref() {
        match parse_footer(text) {
            Some(total) if total == rows => break,
            Some(total) => {
                return Err(format!(
                    "line {line}: the table's footer counts {total} rows, but {rows} were read; \
                     use psql -At. {AS_LINES}"
                ));
            }
            None if layout.is_boxed() && is_rule(text) => {}
            None if text.is_empty() && layout.rule.is_some() => break,
            None => {
                layout.split(line, text)?.add_to(list, &header, columns)?;
                rows += 1;
            }
        }
    }
    match lines.find(|(_, text)| !is_trailer(text)) {
        Some((line, _)) => {
            Err(format!("line {line}: text follows the end of the table. {AS_LINES}"))
        }
        None => Ok(()),
    }
}
