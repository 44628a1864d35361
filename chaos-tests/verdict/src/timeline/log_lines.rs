//! The log lines on the page: their kinds, and which of them concern a violation.

use super::{Focus, Ms, Timeline};

/// The kind of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineKind {
    /// A fault.
    Fault,
    /// A decision of the coordinator.
    Decision,
    /// A request or a response.
    Message,
    /// An event in a member.
    Member,
}
impl LineKind {
    pub fn of(line: &str) -> LineKind {
        let has = |words: &[&str]| words.iter().any(|w| line.contains(w));
        if line.starts_with("fault: ") {
            LineKind::Fault
        } else if has(&[" -> node ", " <- "]) {
            LineKind::Message
        } else if has(&[" decides for ", "metadata revision ", " leads shard "]) {
            LineKind::Decision
        } else if has(&[
            "step: ",
            "crash",
            "killed",
            "disconnected",
            "transfers",
            "lapses",
            "paused",
            "slow ",
            "restored from",
        ]) {
            LineKind::Fault
        } else {
            LineKind::Member
        }
    }
    pub fn class(self) -> &'static str {
        match self {
            LineKind::Fault => "fault",
            LineKind::Decision => "decision",
            LineKind::Message => "message",
            LineKind::Member => "member",
        }
    }
}

/// Whether a text contains this name as a whole word.
pub fn names(text: &str, name: &str) -> bool {
    let part = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
    !name.is_empty()
        && text.match_indices(name).any(|(i, _)| {
            !part(text[..i].chars().next_back()) && !part(text[i + name.len()..].chars().next())
        })
}

/// The lines of the log, or the marks if there is no log.
pub fn lines(t: &Timeline, log: &[String]) -> Vec<(Ms, String)> {
    if log.is_empty() { t.marks.clone() } else { log.iter().filter_map(|l| line(l)).collect() }
}
/// Parses `   120 ms  text` or `  0.120 s  text`.
fn line(l: &str) -> Option<(Ms, String)> {
    let (time, rest) = l.trim_start().split_once(' ')?;
    let (unit, what) = rest.split_once("  ")?;
    match unit {
        "ms" => Some((time.parse().ok()?, what.into())),
        "s" => Some(((time.parse::<f64>().ok()? * 1e3).round() as Ms, what.into())),
        _ => None,
    }
}

/// The maximum number of lines in the list.
const MAX_LINES: usize = 24;

/// The lines since `from` that concern the affected members or the leader.
pub fn concerned(lines: &[(Ms, String)], focus: &Focus, from: Ms) -> Vec<(Ms, String)> {
    let in_group = |l: &str| focus.group.as_ref().is_none_or(|g| names(l, g));
    let is_relevant = |l: &str| {
        let by_id = || in_group(l) && focus.who.iter().any(|w| names(l, short(w)));
        let leader = || {
            (LineKind::of(l) == LineKind::Fault && l.contains("leader"))
                || l.contains(" leads shard ")
                || l.contains(" crashes (")
        };
        // Without an affected member: faults, new leaders, and lines that name the affected node,
        // group or topic.
        let cluster = || {
            focus.who.is_empty()
                && (LineKind::of(l) == LineKind::Fault
                    || l.contains(" leads shard ")
                    || focus.names.iter().any(|n| names(l, n)))
        };
        focus.is_for_operators
            || focus.who.iter().any(|w| names(l, w))
            || cluster()
            || leader()
            || (LineKind::of(l) == LineKind::Decision && by_id())
    };
    let all: Vec<&(Ms, String)> = lines
        .iter()
        .filter(|(at, l)| {
            *at >= from && *at <= focus.at && !l.starts_with("VIOLATION") && is_relevant(l)
        })
        .collect();
    all[all.len().saturating_sub(MAX_LINES)..].iter().map(|x| (*x).clone()).collect()
}
/// `m1` for `g0/m1#2`.
pub fn short(who: &str) -> &str {
    let id = who.rsplit_once('/').map_or(who, |(_, id)| id);
    id.split_once('#').map_or(id, |(id, _)| id)
}

/// The start of a long line.
pub fn shorten(line: &str) -> String {
    const MAX_CHARS: usize = 240;
    match line.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.to_string(),
    }
}

/// A short label for a fault, for example `leader crashes`.
pub fn label(line: &str) -> String {
    // Steps of the simulated cluster and faults of `baton stress` start with their kind.
    if let Some(step) = line.strip_prefix("step: ").or(line.strip_prefix("fault: ")) {
        return step.split(": ").next().unwrap_or(step).chars().take(48).collect();
    }
    let who = line.split(' ').next().unwrap_or_default();
    let what = ["crashes", "transfers its leadership", "lapses", "is killed", "is disconnected"]
        .into_iter()
        .find(|what| line.contains(what));
    match what {
        Some(what) => format!("{} {}", short(who), what.trim_start_matches("is ")),
        None => line.chars().take(48).collect(),
    }
}
