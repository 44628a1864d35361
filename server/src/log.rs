//! The log of a node on standard error, and its filter in `BATON_LOG`.
//!
//! Only the thread of the [`queue`] writes to standard error, so a stalled or closed output cannot
//! stop the node. Each event is one line without control characters.

mod queue;

use crate::{serve::LogFormat, settings::unquoted};
use anyhow::Result;
use baton_cli::text::{printable, printable_json, printable_lines};
use queue::Queue;
use std::{io, sync::OnceLock, time::Duration};
use tracing_subscriber::EnvFilter;

pub const VARIABLE: &str = "BATON_LOG";
const DEFAULT: &str = "info";
/// openraft describes each step of each group, so it must be named in the filter to be heard.
const OPENRAFT: &str = "openraft=error";
/// Crates whose name alone is a filter, as it was always possible.
const CRATES: [&str; 10] =
    ["openraft", "sled", "tokio", "hyper", "rustls", "axum", "tower", "mio", "h2", "tokio_rustls"];

/// Room for about 20,000 lines.
const QUEUE_BYTES: usize = 4 << 20;
/// How long a process that exits waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Queue> = OnceLock::new();

/// Starts the log. An unknown filter is replaced by the default, with a warning.
pub fn start(format: LogFormat) -> Result<()> {
    let text = std::env::var(VARIABLE).unwrap_or_default();
    let (filter, problem) = match filter(&text) {
        Ok(filter) => (filter, None),
        Err(why) => (filter("").map_err(anyhow::Error::msg)?, Some(why)),
    };
    let report =
        |lines| tracing::warn!(lines, "log lines were dropped: the output was stalled or closed");
    std::thread::Builder::new()
        .name("baton-log".into())
        .spawn(move || QUEUE.wait().write_to(io::stderr(), report))?;
    let queue = QUEUE.get_or_init(|| Queue::new(QUEUE_BYTES));
    let log = tracing_subscriber::fmt()
        .with_writer(move || EventWriter(queue, format))
        // It would report them with `eprintln!`.
        .log_internal_errors(false)
        .with_ansi(false)
        .with_env_filter(filter);
    match format {
        LogFormat::Text => log.init(),
        LogFormat::Json => log.json().flatten_event(true).init(),
    }
    if let Some(why) = problem {
        tracing::warn!("{why}. Using log level {DEFAULT}");
    }
    Ok(())
}

/// Gets each event in one call of `write`.
struct EventWriter(&'static Queue, LogFormat);

impl io::Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let line = match self.1 {
            LogFormat::Text => printable(&text),
            LogFormat::Json => printable_json(&text),
        };
        self.0.push(line + "\n");
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of lines that were lost since the start.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, Queue::dropped)
}

/// Waits for the lines in the queue, with a time limit. Call it before the process exits.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// Says on standard error why the process exits, after the queued lines and whatever the filter.
pub fn write_last(reason: &str) {
    match QUEUE.get() {
        Some(queue) => queue.push_last(format!("baton: {}\n", printable_lines(reason))),
        None => baton_cli::print_error(reason),
    }
    flush();
}

/// Reads a filter: a level, and levels of single modules. The error names what is unknown.
pub fn filter(text: &str) -> Result<EnvFilter, String> {
    let text = directives(text)?;
    EnvFilter::try_new(&text).map_err(|e| format!("{VARIABLE}={text:?} is not a log filter: {e}"))
}

fn directives(text: &str) -> Result<String, String> {
    let text = unquoted(text);
    let given = text.split([',', ';']).map(str::trim).filter(|d| !d.is_empty());
    let mut directives = given.map(directive).collect::<Result<Vec<_>, _>>()?;
    if directives.is_empty() {
        directives.push(DEFAULT.into());
    }
    let is_quiet = |d: &String| ["off", "error"].contains(&d.as_str());
    let has_level = directives.iter().any(|d| level(d).is_some() && !is_quiet(d));
    if has_level && !directives.iter().any(|d| d.starts_with("openraft")) {
        directives.push(OPENRAFT.into());
    }
    Ok(directives.join(","))
}

fn directive(text: &str) -> Result<String, String> {
    let unknown = |word: &str| {
        format!(
            "{VARIABLE} has an unknown level {word:?}: use error, warn, info, debug, trace or off, \
             for example info,baton_node=debug"
        )
    };
    if let Some((target, word)) = text.rsplit_once('=').filter(|(t, _)| !ends_in_span(t)) {
        let level = level(word).ok_or_else(|| unknown(word.trim()))?;
        return Ok(format!("{}={level}", target.trim()));
    }
    let is_target = text.starts_with("baton")
        || text.contains("::")
        || text.contains('[')
        || CRATES.contains(&text);
    match level(text) {
        Some(level) => Ok(level.into()),
        None if is_target => Ok(text.into()),
        None => Err(unknown(text)),
    }
}

/// Whether the text ends within `[span{field`, where `=` belongs to a field.
fn ends_in_span(text: &str) -> bool {
    text.matches('[').count() > text.matches(']').count()
}

fn level(word: &str) -> Option<&'static str> {
    Some(match word.trim().to_lowercase().as_str() {
        "off" | "none" | "quiet" | "silent" => "off",
        "error" | "err" | "fatal" | "critical" | "1" => "error",
        "warn" | "warning" | "2" => "warn",
        "info" | "information" | "notice" | "3" => "info",
        "debug" | "verbose" | "4" => "debug",
        "trace" | "all" | "5" => "trace",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_understood_as_people_write_them() {
        for (text, expected) in [
            ("", "info,openraft=error"),
            (" \r", "info,openraft=error"),
            ("\"\"", "info,openraft=error"),
            ("info", "info,openraft=error"),
            ("info ", "info,openraft=error"),
            ("INFO", "info,openraft=error"),
            ("\"info\"", "info,openraft=error"),
            ("warning", "warn,openraft=error"),
            ("verbose", "debug,openraft=error"),
            ("off", "off"),
            ("error", "error"),
            ("info,openraft=error", "info,openraft=error"),
            ("info, openraft=debug", "info,openraft=debug"),
            ("warn;baton_node=Debug", "warn,baton_node=debug,openraft=error"),
            ("baton_node", "baton_node"),
            (
                "info,baton_node[request{group=a}]=debug",
                "info,baton_node[request{group=a}]=debug,openraft=error",
            ),
        ] {
            assert_eq!(directives(text).as_deref(), Ok(expected), "{text:?}");
            assert!(filter(text).is_ok(), "{text:?}");
        }
        for bad in ["loud", "info,loud", "baton_node=loud"] {
            assert!(filter(bad).unwrap_err().contains("unknown level \"loud\""), "{bad}");
        }
    }

    /// These macros block on a full pipe and panic on a closed one.
    #[test]
    fn no_crate_of_a_node_prints_by_itself() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let manifest = include_str!("../Cargo.toml");
        let lines = manifest.lines().take_while(|line| *line != "[dev-dependencies]");
        let crates = lines.filter_map(|line| line.strip_prefix("baton-"));
        let names = crates.filter_map(|rest| rest.split(['.', ' ']).next()).chain(["server"]);
        let folder = |name: &str| match name {
            "api-types" => root.join("api/types"),
            "client" => root.join("clients/rust"),
            "features" => root.join("xtask/features"),
            "verdict" => root.join("chaos-tests/verdict"),
            _ => root.join(name),
        };
        let mut paths: Vec<_> = names.map(|name| folder(name).join("src")).collect();
        let prints = regex::Regex::new(r"^[^/`]*\b(e?print(ln)?|dbg)!\(").expect("valid");
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                let entries = path.read_dir().expect("a folder");
                paths.extend(entries.map(|entry| entry.expect("an entry").path()));
                continue;
            }
            let text = std::fs::read_to_string(&path).expect("a file");
            let found = text.lines().find(|line| line.contains("!(") && prints.is_match(line));
            assert_eq!(found, None, "{}: use tracing", path.display());
        }
    }
}
