//! Renders a run as one HTML file without external resources: charts of owners, faults and
//! decisions over time, and the events as text.
//!
//! If an invariant was broken, the page starts with the last moments before that, with the affected
//! partitions and members first.

mod chart;
mod log_lines;
mod page;

use crate::InvariantViolation;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

/// Milliseconds since the start of the run.
type Ms = u64;

/// A period in which a member believed that it owned a partition.
#[derive(Clone, Debug)]
pub struct Span {
    pub row: String,
    pub who: String,
    pub token: u64,
    pub from: Ms,
    pub to: Ms,
    pub end: String,
}

/// A result besides the verdict.
#[derive(Clone, Debug)]
pub struct Finding {
    pub title: String,
    pub text: String,
    /// It stands out, and the page is not green even if the run has passed.
    pub is_warning: bool,
}

/// The data of the charts.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    pub spans: Vec<Span>,
    /// The time and text of each event.
    pub marks: Vec<(Ms, String)>,
    pub broken: Option<(Ms, String)>,
    /// Why a run without a violation is inconclusive.
    pub incomplete: Vec<String>,
    pub findings: Vec<Finding>,
    /// When the last fault before the violation was injected. The last moments include it.
    pub last_fault: Option<Ms>,
    /// The page speaks of keys and workers, names no invariant, and omits no event.
    pub is_for_operators: bool,
    open: BTreeMap<(String, String, u64), Ms>,
}

/// The texts of a page.
#[derive(Clone, Debug, Default)]
pub struct About<'a> {
    pub title: String,
    /// The command that repeats the run.
    pub replay: String,
    /// The description of the active seeded bug.
    pub bug: Option<String>,
    /// All lines of the log, each with its time (`   120 ms  …` or `  0.120 s  …`). If it is empty,
    /// `marks` are shown.
    pub log: &'a [String],
}

impl Timeline {
    /// Records the present beliefs: (partition, member, token).
    pub fn record_beliefs(&mut self, now: Ms, beliefs: Vec<(String, String, u64)>) {
        let mut still = BTreeMap::new();
        for key in beliefs {
            let since = self.open.remove(&key).unwrap_or(now);
            still.insert(key, since);
        }
        for ((row, who, token), from) in std::mem::replace(&mut self.open, still) {
            self.spans.push(Span {
                row,
                who,
                token,
                from,
                to: now,
                end: "the member stopped, its lease expired or its process ended".into(),
            });
        }
    }
    /// Records an event.
    pub fn record_event(&mut self, at: Ms, what: String) {
        self.marks.push((at, what));
    }
    /// Records the end of the run.
    pub fn close(&mut self, now: Ms, broken: Option<&InvariantViolation>) {
        let before = self.spans.len();
        self.record_beliefs(now, Vec::new());
        self.spans[before..].iter_mut().for_each(|s| s.end = "the run ended".into());
        self.broken = broken.map(|b| (now, format!("{}: {}", b.invariant, b.details)));
    }

    /// The page.
    pub fn html(&self, about: &About) -> String {
        page::page(self, about)
    }

    /// What a row stands for.
    fn unit(&self) -> &'static str {
        if self.is_for_operators { "key" } else { "partition" }
    }

    /// What a bar stands for.
    fn owner(&self) -> &'static str {
        if self.is_for_operators { "worker" } else { "member" }
    }

    fn end(&self) -> Ms {
        self.spans
            .iter()
            .map(|s| s.to)
            .chain(self.marks.iter().map(|m| m.0))
            .chain(self.broken.iter().map(|b| b.0))
            .max()
            .unwrap_or(1)
            .max(1)
    }
}

/// The subject of a broken invariant.
struct Focus {
    at: Ms,
    /// The name of the invariant and what was observed.
    invariant: String,
    what: String,
    rows: Vec<String>,
    who: Vec<String>,
    group: Option<String>,
    /// Nodes, groups and topics that the description names.
    names: Vec<String>,
    is_for_operators: bool,
}

impl Focus {
    fn of(t: &Timeline, lines: &[(Ms, String)]) -> Option<Focus> {
        let (at, text) = t.broken.as_ref()?;
        let (invariant, what) = text.split_once(": ").unwrap_or(("invariant", text));
        // The page shows the time separately.
        let what = what.strip_prefix(&format!("at {at} ms ")).unwrap_or(what);
        let rows: BTreeSet<&String> = t.spans.iter().map(|s| &s.row).collect();
        let mut what = what.to_string();
        for r in &rows {
            // Some checkers print a partition as `(g0, a:2)`.
            what = what.replace(&format!("({})", r.replacen(' ', ", ", 1)), r);
        }
        let what = what.as_str();
        let rows: Vec<String> =
            rows.into_iter().filter(|r| log_lines::names(what, r)).cloned().collect();
        let group = rows.first().and_then(|r| r.split_once(' ')).map(|(g, _)| g.to_string());
        Some(Focus {
            at: *at,
            invariant: invariant.into(),
            what: what.into(),
            who: affected_members(t, lines, what, &rows, group.as_deref(), *at),
            rows,
            group,
            names: named_objects(what),
            is_for_operators: t.is_for_operators,
        })
    }
    /// The start of the last moments: shortly before the last affected member appeared, between 1.5
    /// s and 6 s before the violation, or earlier to include the last fault.
    fn from(&self, t: &Timeline, lines: &[(Ms, String)]) -> Ms {
        let first = |w: &String| {
            lines
                .iter()
                .find(|(_, l)| log_lines::names(l, w))
                .map(|l| l.0)
                .or_else(|| t.spans.iter().filter(|s| s.who == *w).map(|s| s.from).min())
        };
        let latest = self.who.iter().filter_map(first).max().unwrap_or(0);
        let length = (self.at.saturating_sub(latest) * 5 / 4).clamp(1_500, 6_000);
        let before_fault = t.last_fault.map_or(Ms::MAX, |at| at.saturating_sub(500));
        self.at.saturating_sub(length).min(before_fault)
    }
}

/// Nodes (`node 2`) that a description names, and the group in a quoted `"group/partition"`.
fn named_objects(what: &str) -> Vec<String> {
    let nodes = what.match_indices("node ").filter_map(|(i, _)| {
        what[i + 5..]
            .split(|c: char| !c.is_ascii_digit())
            .next()
            .filter(|n| !n.is_empty())
            .map(|n| format!("node {n}"))
    });
    let group =
        what.split('"').nth(1).and_then(|p| p.split_once('/')).map(|(group, _)| group.to_string());
    nodes.chain(group).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The members that a violation concerns: those that it names in full or by member id, or else the
/// last owners of the affected partition.
fn affected_members(
    t: &Timeline,
    lines: &[(Ms, String)],
    what: &str,
    rows: &[String],
    group: Option<&str>,
    at: Ms,
) -> Vec<String> {
    let mut all: Vec<&str> = t.spans.iter().map(|s| s.who.as_str()).collect();
    let started = lines.iter().filter_map(|(_, l)| l.split_once(" starts")).map(|(who, _)| who);
    all.extend(started.filter(|who| !who.contains(' ')));
    let unique = |who: Vec<&str>| {
        who.into_iter().collect::<BTreeSet<_>>().into_iter().map(String::from).collect::<Vec<_>>()
    };
    let named_objects = unique(all.iter().copied().filter(|w| log_lines::names(what, w)).collect());
    if !named_objects.is_empty() {
        return named_objects;
    }
    // Of several processes with one id, the one with the latest log line counts. Its start does not
    // count as such a line.
    let last_line = |who: &str| {
        lines.iter().rposition(|(_, l)| log_lines::names(l, who) && !l.contains(" starts"))
    };
    let mut by_id: BTreeMap<&str, (Option<usize>, &str)> = BTreeMap::new();
    for who in all.iter().filter(|w| {
        group.is_none_or(|g| w.starts_with(g)) && log_lines::names(what, log_lines::short(w))
    }) {
        let found = (last_line(who), *who);
        let best = by_id.entry(log_lines::short(who)).or_insert(found);
        *best = found.max(*best);
    }
    if !by_id.is_empty() {
        return unique(by_id.into_values().map(|(_, who)| who).collect());
    }
    unique(
        t.spans
            .iter()
            .filter(|s| rows.contains(&s.row) && s.from <= at && s.to + 1_000 >= at)
            .map(|s| s.who.as_str())
            .collect(),
    )
}

/// A colour for each member. Affected members have clearly distinct ones.
struct Colours(BTreeMap<String, &'static str>);
const DISTINCT_COLOURS: [&str; 4] = ["#1f6fd6", "#f08c00", "#0a9b6b", "#8a4fd0"];
const OTHER_COLOURS: [&str; 8] =
    ["#9ec3ea", "#b9d9a8", "#d9c7f0", "#c9ced6", "#a9dcd6", "#efd9a0", "#e4bcd3", "#bfc6a4"];
impl Colours {
    fn of(t: &Timeline, focus: Option<&Focus>) -> Colours {
        let mut out = BTreeMap::new();
        for (who, colour) in focus.iter().flat_map(|f| &f.who).zip(DISTINCT_COLOURS) {
            out.insert(who.clone(), colour);
        }
        let mut far = OTHER_COLOURS.iter().cycle();
        for s in &t.spans {
            if !out.contains_key(&s.who)
                && let Some(colour) = far.next()
            {
                out.insert(s.who.clone(), colour);
            }
        }
        Colours(out)
    }
    fn get(&self, who: &str) -> &'static str {
        self.0.get(who).copied().unwrap_or("#c9ced6")
    }
}

fn push_fmt(out: &mut String, what: std::fmt::Arguments) {
    // Writing to a String never fails.
    let _ = out.write_fmt(what);
}
fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}
fn seconds(ms: Ms) -> String {
    format!("{}.{:03}", ms / 1_000, ms % 1_000)
}

#[cfg(test)]
mod tests;
