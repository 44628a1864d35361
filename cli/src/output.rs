//! Tables and units for people.

use crate::{
    clock::now_ms,
    text::{printable, printable_json, printable_lines},
};
use baton_api_types::{KEYS_TOPIC, TopicPartitions, streams::subtopology_of};
use std::{
    io::{ErrorKind, Write},
    sync::OnceLock,
};

/// The characters of a table's cell. Every name fits, even with escapes.
const CELL_MAX: usize = 700;
/// The characters of a list in one line, beyond which its items are only counted.
const LIST_MAX: usize = 200;

/// The first error in writing to standard output, unless its reader has closed the pipe.
static WRITE_ERROR: OnceLock<String> = OnceLock::new();

/// Why the output is incomplete, for example because the disk is full.
pub fn write_error() -> Option<&'static str> {
    WRITE_ERROR.get().map(String::as_str)
}

/// Prints to standard output. `baton group list | head` must not panic when `head` closes the pipe,
/// so errors are only noted for [`write_error`].
///
/// Nothing in the text controls the terminal. Its line ends stay, so a part that users choose
/// must pass through [`printable`] first.
pub fn print(text: &str) {
    let _ = print_raw(&printable_lines(text));
}

/// As [`print`], to standard error.
pub fn print_note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{}", printable_lines(text));
}

/// As [`print_note`], with the name of the program.
pub fn print_error(text: &str) {
    print_note(&format!("baton: {text}"));
}

/// Prints a text as it is. Fails if nobody reads it any more: a command without an end stops then.
pub fn print_raw(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).inspect_err(|error| {
        if error.kind() != ErrorKind::BrokenPipe {
            WRITE_ERROR.get_or_init(|| error.to_string());
        }
    })
}

/// Call this before printing a secret. If the shell has redirected standard output to a regular
/// file, only its owner can read that file from now on.
pub fn make_output_private() {
    #[cfg(unix)]
    {
        use std::{
            fs::{File, Permissions},
            os::{fd::AsFd, unix::fs::PermissionsExt},
        };
        let Ok(file) = std::io::stdout().as_fd().try_clone_to_owned().map(File::from) else {
            return;
        };
        if file.metadata().is_ok_and(|metadata| metadata.is_file())
            && let Err(e) = file.set_permissions(Permissions::from_mode(0o600))
        {
            print_error(&format!("warning: other users may be able to read the output file: {e}"));
        }
    }
}

/// Prints a value in one line, and fails as [`print_raw`] does.
pub fn print_json_line(value: &impl serde::Serialize) -> std::io::Result<()> {
    print_raw(&printable_json(&serde_json::to_string(value)?))
}

/// Rows with aligned columns under a header. Columns that are empty in every row are left out.
pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows
        .iter()
        .map(|row| row.iter().map(|cell| shorten(printable(cell), CELL_MAX)).collect())
        .collect();
    let used: Vec<usize> =
        (0..header.len()).filter(|c| rows.iter().any(|r| !r[*c].is_empty())).collect();
    let width = |c: usize| {
        column_width(rows.iter().map(|r| r[c].chars().count()).collect()).max(header[c].len())
    };
    let widths: Vec<usize> = used.iter().map(|c| width(*c)).collect();
    let line = |cells: &dyn Fn(usize) -> String| {
        let cells = used.iter().zip(&widths).map(|(c, w)| format!("{:<w$}", cells(*c)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_string()
    };
    let mut lines = vec![line(&|c| header[c].to_string())];
    lines.extend(rows.iter().map(|r| line(&|c| r[c].clone())));
    lines.join("\n")
}

/// The first `max` characters of a text, followed by `...` if it has more.
pub fn shorten(mut text: String, max: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(max) {
        text.replace_range(end.., "...");
    }
    text
}

/// The width of the widest cell that is not far wider than most. Such a cell shifts only its own row.
fn column_width(mut cells: Vec<usize>) -> usize {
    const TOLERATED: usize = 40;
    cells.sort_unstable();
    let median = cells.get(cells.len().saturating_sub(1) / 2).copied().unwrap_or(0);
    cells.into_iter().rfind(|width| *width <= median + TOLERATED).unwrap_or(0)
}

/// For example `512 MiB`, `1.5 GiB`.
pub fn bytes(n: u64) -> String {
    match n >> 20 {
        mib @ 0..1_024 => format!("{mib} MiB"),
        mib => format!("{:.1} GiB", mib as f64 / 1_024.0),
    }
}

/// `1 member`, `2 members`.
pub fn count(n: usize, noun: &str) -> String {
    if n == 1 { format!("1 {noun}") } else { format!("{n} {noun}s") }
}

/// For example `4 ms`, `2.5 s`, `3 min`, `5 h`, `12 d`.
pub fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..120_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} d", ms / 86_400_000),
    }
}

/// A time in the time zone of the user, with its name: `2026-12-24 09:30:00 CET`.
pub fn time(at_ms: u64) -> String {
    format_time(at_ms, jiff::tz::TimeZone::system(), "%Y-%m-%d %H:%M:%S %Z")
}

fn format_time(at_ms: u64, zone: jiff::tz::TimeZone, format: &str) -> String {
    let at = jiff::Timestamp::from_millisecond(at_ms as i64).unwrap_or_default();
    at.to_zoned_datetime(zone).strftime(format).to_string()
}

/// A time of the last 24 hours without its date, or the date alone.
pub fn time_of_day(at_ms: u64) -> String {
    let is_recent = now_ms().saturating_sub(at_ms) < 86_400_000;
    let format = if is_recent { "%H:%M:%S %Z" } else { "%Y-%m-%d" };
    format_time(at_ms, jiff::tz::TimeZone::system(), format)
}

/// Partition numbers as ranges: `0-3, 7`.
pub fn ranges(numbers: &[i32]) -> String {
    join_first(list_ranges("", numbers), ", ", numbers.len())
}

/// Each range after `prefix`, with its length.
fn list_ranges(prefix: &str, numbers: &[i32]) -> Vec<(String, usize)> {
    let mut sorted = numbers.to_vec();
    sorted.sort_unstable();
    let mut out: Vec<(i32, i32)> = Vec::new();
    for n in sorted {
        match out.last_mut() {
            Some((_, last)) if n == *last + 1 => *last = n,
            _ => out.push((n, n)),
        }
    }
    let range = |(a, b): (i32, i32)| match b - a {
        0 => (format!("{prefix}{a}"), 1),
        more => (format!("{prefix}{a}-{b}"), more as usize + 1),
    };
    out.into_iter().map(range).collect()
}

/// Joins as many texts as fit into a line, but at least one, and counts the rest of `total` items.
/// Each text comes with the number of items that it covers.
pub fn join_first(
    texts: impl IntoIterator<Item = (String, usize)>,
    separator: &str,
    total: usize,
) -> String {
    let (mut shown, mut length, mut more) = (Vec::new(), 0, total);
    for (text, items) in texts {
        length += text.chars().count() + separator.len();
        if length > LIST_MAX && !shown.is_empty() {
            break;
        }
        shown.push(text);
        more = more.saturating_sub(items);
    }
    match more {
        0 => shown.join(separator),
        _ if separator == ", " => format!("{} and {more} more", shown.join(separator)),
        _ => format!("{}{separator}and {more} more", shown.join(separator)),
    }
}

/// The first of these names: `acme, globex and 3 more`.
pub fn list_names(names: &[impl AsRef<str>]) -> String {
    key_names(names.iter().map(AsRef::as_ref), names.len())
}

/// The first names of `total` keys: `acme, globex and 3 more`. An empty name is a key that is gone.
pub fn key_names<'a>(names: impl IntoIterator<Item = &'a str>, total: usize) -> String {
    const SHOWN_MAX: usize = 10;
    let mut known = names.into_iter().filter(|name| !name.is_empty()).peekable();
    if total > 0 && known.peek().is_none() {
        return count(total, "key");
    }
    join_first(known.take(SHOWN_MAX).map(|name| (printable(name), 1)), ", ", total)
}

/// Adds a partition to a list that is grouped by topic.
pub fn add_partition(all: &mut Vec<TopicPartitions>, topic: &str, number: i32, key: Option<&str>) {
    if all.last().is_none_or(|t| t.topic != topic) {
        all.push(TopicPartitions { topic: topic.into(), partitions: vec![], keys: vec![] });
    }
    if let Some(last) = all.last_mut() {
        last.partitions.push(number);
        last.keys.extend(key.map(String::from));
    }
}

/// Partitions of a topic: `orders 0-3, 7`. Keys appear by name. Tasks have the names that Kafka
/// Streams gives them: 1_0 to 1_3 and 1_7 are `1_0-3, 1_7`.
fn names_in_topic(t: &TopicPartitions) -> String {
    let (topic, numbers) = (&t.topic, &t.partitions);
    if topic == KEYS_TOPIC {
        return key_names(t.keys.iter().map(String::as_str), numbers.len());
    }
    match subtopology_of(topic) {
        Some(id) => join_first(list_ranges(&format!("{id}_"), numbers), ", ", numbers.len()),
        None => format!("{topic} {}", ranges(numbers)),
    }
}

/// The first partitions of these topics: `orders 0-3; refunds 1; and 12 more`.
pub fn partition_names(topics: &[TopicPartitions]) -> String {
    let used = topics.iter().filter(|t| !t.partitions.is_empty());
    let total = used.clone().map(|t| t.partitions.len()).sum();
    join_first(used.map(|t| (names_in_topic(t), t.partitions.len())), "; ", total)
}

/// What partitions of these topics are called: `partition`, `task` or `key`.
pub fn partition_noun<'a>(topics: impl IntoIterator<Item = &'a str>) -> &'static str {
    let mut noun = None;
    for topic in topics {
        if subtopology_of(topic).is_some() {
            return "task";
        }
        noun = if topic == KEYS_TOPIC { noun.or(Some("key")) } else { Some("partition") };
    }
    noun.unwrap_or("partition")
}

/// The number of partitions and their ranges: `4: orders 0-3`.
pub fn partitions(topics: &[TopicPartitions]) -> String {
    let total: usize = topics.iter().map(|t| t.partitions.len()).sum();
    if total == 0 { "0".into() } else { format!("{total}: {}", partition_names(topics)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_empty_columns_omitted() {
        let rows = [
            vec!["a".to_string(), String::new(), "3".to_string()],
            vec!["longer".to_string(), String::new(), "12".to_string()],
        ];
        assert_eq!(
            table(&["GROUP", "STATE", "MEMBERS"], &rows),
            "GROUP   MEMBERS\na       3\nlonger  12"
        );
    }

    #[test]
    fn one_long_name_widens_only_its_own_row() {
        let long = "x".repeat(200);
        let rows = ["a", &long, "b"].map(|name| vec![name.to_string(), "1".to_string()]);
        assert_eq!(
            table(&["GROUP", "N"], &rows),
            format!("GROUP  N\na      1\n{long}  1\nb      1")
        );
    }

    #[test]
    fn partitions_are_printed_as_ranges() {
        let of = |topic: &str, partitions: &[i32]| TopicPartitions {
            topic: topic.into(),
            partitions: partitions.to_vec(),
            keys: Default::default(),
        };
        assert_eq!(partitions(&[of("a", &[3, 0, 1, 2, 7]), of("b", &[5])]), "6: a 0-3, 7; b 5");
        assert_eq!(partitions(&[of("a", &[])]), "0");
        let tasks = [of("task/0", &[1, 3]), of("task/1", &[0, 1, 2])];
        assert_eq!(partitions(&tasks), "5: 0_1, 0_3; 1_0-2");
    }

    #[test]
    fn long_lists_and_cells_are_shortened() {
        let mut all = Vec::new();
        (0..1_300).for_each(|n| add_partition(&mut all, &format!("{n:048}"), 0, None));
        assert!(partitions(&all).ends_with("02 0; and 1297 more"), "{}", partitions(&all));
        let even: Vec<i32> = (0..50_000).map(|n| 2 * n).collect();
        assert!(ranges(&even).ends_with(", 100 and 49949 more"), "{}", ranges(&even));
        let long = "é".repeat(249);
        assert_eq!(list_names(&[&long, &long]), format!("{long} and 1 more"));
        let text = table(&["A", "B"], &[vec!["é".repeat(70_000), "1".into()]]);
        assert!(text.ends_with(&format!("\n{}...  1", "é".repeat(CELL_MAX))));
    }

    #[test]
    fn keys_are_printed_by_name() {
        let mut all = Vec::new();
        for (number, key) in [(4, Some("acme")), (7, Some("a\u{202e}b")), (9, None)] {
            add_partition(&mut all, KEYS_TOPIC, number, key);
        }
        add_partition(&mut all, "t", 0, None);
        assert_eq!(partitions(&all), r"4: acme, a\u{202e}b and 1 more; t 0");
        assert_eq!(partition_noun([KEYS_TOPIC]), "key");
        assert_eq!(partition_noun(["t", KEYS_TOPIC]), "partition");
    }

    #[test]
    fn times_name_their_zone_and_follow_its_summer_time() {
        let berlin = jiff::tz::TimeZone::get("Europe/Berlin").expect("a known time zone");
        let text = |at_ms| format_time(at_ms, berlin.clone(), "%F %T %Z");
        assert_eq!(text(1_782_000_000_000), "2026-06-21 02:00:00 CEST");
        assert_eq!(text(1_798_000_000_000), "2026-12-23 05:26:40 CET");
    }

    #[test]
    fn durations_have_the_unit_that_fits() {
        let texts = [4, 2_540, 180_000, 18_000_000, 1_036_800_000].map(duration);
        assert_eq!(texts, ["4 ms", "2.5 s", "3 min", "5 h", "12 d"]);
    }
}
