//! The log of a member.

use std::{
    collections::BTreeSet,
    io::Write,
    sync::{Mutex, PoisonError},
};
use tracing::{Level, subscriber::NoSubscriber};

/// The number of partitions that one line names.
const NAMED_MAX: usize = 20;
/// The number of different causes that are logged for one disconnection.
const CAUSES_MAX: usize = 32;

pub(crate) struct Log {
    group: String,
    /// Whether lines go to standard error if the program has no `tracing` subscriber.
    falls_back: bool,
    /// Why heartbeats have failed since the last one that succeeded.
    causes: Mutex<BTreeSet<String>>,
}

impl Log {
    pub fn new(group: &str, falls_back: bool) -> Log {
        Log { group: group.into(), falls_back, causes: Mutex::default() }
    }
    pub fn info(&self, text: &str) {
        self.write(Level::INFO, text);
    }
    pub fn warn(&self, text: &str) {
        self.write(Level::WARN, text);
    }
    pub fn error(&self, text: &str) {
        self.write(Level::ERROR, text);
    }

    /// Logs why a heartbeat failed, unless a cause with this key is logged already. Returns whether
    /// it was logged.
    pub fn failure(&self, key: &str, text: &str) -> bool {
        let mut causes = self.causes.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = causes.len() < CAUSES_MAX && causes.insert(key.into());
        if is_new {
            self.warn(&format!("a heartbeat failed, retrying: {text}"));
        }
        is_new
    }
    /// A heartbeat has succeeded.
    pub fn success(&self) {
        let mut causes = self.causes.lock().unwrap_or_else(PoisonError::into_inner);
        if !std::mem::take(&mut *causes).is_empty() {
            self.info("heartbeats succeed again");
        }
    }

    fn write(&self, level: Level, text: &str) {
        // Errors of handlers and responses of proxies must not control a terminal or forge a line.
        let (group, text) = (&self.group, text.replace(char::is_control, " "));
        if self.falls_back && tracing::dispatcher::get_default(|d| d.is::<NoSubscriber>()) {
            let line = format!("{level} baton: group {}: {text}\n", group.escape_debug());
            let _ = std::io::stderr().write_all(line.as_bytes());
            return;
        }
        match level {
            Level::ERROR => tracing::error!(%group, "{text}"),
            Level::WARN => tracing::warn!(%group, "{text}"),
            _ => tracing::info!(%group, "{text}"),
        }
    }
}

/// For example `t:0 (token 5), t:1 (token 6) and 3 more`.
pub(crate) fn list(granted: &[(String, u64)]) -> String {
    let named: Vec<String> =
        granted.iter().take(NAMED_MAX).map(|(p, token)| format!("{p} (token {token})")).collect();
    match granted.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// An error with its sources, which often hold the actual cause.
pub(crate) fn with_sources(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    for source in std::iter::successors(error.source(), |e| e.source()).take(CAUSES_MAX) {
        let source = source.to_string();
        if !text.contains(&source) {
            text = format!("{text}: {source}");
        }
    }
    text
}
