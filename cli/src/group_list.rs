//! The groups of the cluster: their paths in the API, and the list of them.

use crate::{
    api::{Api, Exit, Failure, print_json},
    lag,
    output::{count, duration, print, print_error, table},
};
use baton_api_types::{GroupSummary, GroupType, Lag, LagList, streams::STREAMS};
use baton_client::http::escape;
use serde::Serialize;
use serde_json::Value;
use std::{cmp::Reverse, collections::BTreeMap};

/// Groups that `baton status` shows.
const STATUS_GROUPS_MAX: usize = 25;

pub fn path(group: &str, rest: &str) -> String {
    format!("/v1/groups/{}{rest}", escape(group))
}

/// A value as the API writes it: `pending_revocation`.
pub fn word(value: impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(text)) => text,
        _ => String::new(),
    }
}

/// The protocol of a group as users name it.
fn protocol(g: &GroupSummary) -> String {
    match g.protocol_type.as_deref() {
        Some(STREAMS) if g.kind == GroupType::Consumer => STREAMS.into(),
        _ => word(g.kind),
    }
}

/// Which groups to list.
#[derive(clap::Args, Debug, Default)]
pub struct Filter {
    /// Only names with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Only groups in this state, for example stable or empty
    #[arg(long)]
    state: Option<String>,
    /// Sort order
    #[arg(long, value_enum, default_value = "name")]
    sort: Order,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, clap::ValueEnum)]
enum Order {
    /// By name
    #[default]
    Name,
    /// By lag, largest first
    Lag,
    /// By use of the state budget, largest first; adds the column SIZE
    Size,
}

impl Filter {
    pub fn by_prefix(prefix: &str) -> Filter {
        Filter { prefix: Some(prefix.into()), ..Filter::default() }
    }
}

pub fn read(api: &Api, filter: &Filter) -> Result<Vec<GroupSummary>, Failure> {
    let part = |name: &str, v: &Option<String>| {
        v.as_ref().map(|v| format!("{name}={}&", escape(v))).unwrap_or_default()
    };
    let query = part("prefix", &filter.prefix) + &part("state", &filter.state);
    api.get_all("/v1/groups", &query)
}

/// A group with its lag, which only Kafka groups have.
#[derive(Serialize)]
pub struct Listed {
    #[serde(flatten)]
    summary: GroupSummary,
    lag: Option<Lag>,
}

impl Listed {
    /// Unknown lags come between the groups that are behind and those that are not.
    fn lag_order(&self) -> Reverse<Option<(u64, bool)>> {
        Reverse(self.lag.as_ref().map(|t| (t.lag.unwrap_or(0), t.lag.is_none())))
    }

    fn problem(&self) -> Option<String> {
        let since = self.summary.problem_since_ms.map(|ms| format!(" ({})", duration(ms)));
        let own = self.summary.problem.clone().map(|p| p + &since.unwrap_or_default());
        own.or_else(|| lag::problem(self.lag.as_ref()?))
    }
}

pub fn read_with_lag(api: &Api, filter: &Filter) -> Result<Vec<Listed>, Failure> {
    let groups = read(api, filter)?;
    let lags: LagList = api.get("/v1/lag")?;
    for problem in &lags.problems {
        print_error(&format!("warning: the lag of some groups is missing: {problem}"));
    }
    let mut lags: BTreeMap<_, _> = lags.groups.into_iter().map(|g| (g.group, g.total)).collect();
    let listed =
        |summary: GroupSummary| Listed { lag: lags.remove(&summary.group).flatten(), summary };
    let mut all: Vec<Listed> = groups.into_iter().map(listed).collect();
    sort(&mut all, filter.sort);
    Ok(all)
}

/// The API lists groups by name.
fn sort(groups: &mut [Listed], order: Order) {
    match order {
        Order::Name => {}
        Order::Lag => groups.sort_by_key(Listed::lag_order),
        Order::Size => groups.sort_by_key(|g| Reverse(g.summary.state_bytes)),
    }
}

pub fn list(api: &Api, filter: &Filter) -> Result<Exit, Failure> {
    let groups = read_with_lag(api, filter)?;
    if api.json {
        print_json(&groups);
    } else {
        print(&describe(&groups, filter.sort));
    }
    Ok(Exit::Success)
}

/// Of many groups only those that need attention, then those with the most lag.
pub fn overview(mut groups: Vec<Listed>) -> String {
    let Some(more) = groups.len().checked_sub(STATUS_GROUPS_MAX).filter(|more| *more > 0) else {
        return describe(&groups, Order::Name);
    };
    groups.sort_by_key(|g| (g.summary.problem.is_none(), g.lag_order()));
    let (shown, rest) = groups.split_at(STATUS_GROUPS_MAX);
    let problems = match rest.iter().filter(|g| g.problem().is_some()).count() {
        0 => String::new(),
        n => format!(", {n} with a problem"),
    };
    let more = count(more, "more group");
    format!("{}\nand {more}{problems}: `baton group list` shows all", describe(shown, Order::Lag))
}

fn describe(groups: &[Listed], order: Order) -> String {
    if groups.is_empty() {
        return "no groups".into();
    }
    let row = |listed: &Listed| {
        let g = &listed.summary;
        let counts = g.partitions.filter(|all| *all > 0).zip(g.unowned_partitions);
        let size = g.state_bytes.filter(|_| order == Order::Size);
        vec![
            g.group.clone(),
            protocol(g),
            word(g.state),
            g.members.to_string(),
            counts.map(|(all, unowned)| format!("{}/{all}", all - unowned)).unwrap_or_default(),
            listed.lag.as_ref().map(lag::total).unwrap_or_default(),
            size.map(|bytes| format!("{} KiB", bytes >> 10)).unwrap_or_default(),
            listed.problem().unwrap_or_default(),
        ]
    };
    let rows: Vec<Vec<String>> = groups.iter().map(row).collect();
    table(&["GROUP", "TYPE", "STATE", "MEMBERS", "OWNED", "LAG", "SIZE", "PROBLEM"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn sorting_by_size_shows_the_sizes() {
        let group = |(name, size): (&str, Option<u64>)| {
            let summary = json!({
                "group": name, "type": "consumer", "state": "empty", "members": 0, "revision": 1,
                "state_bytes": size,
            });
            Listed { summary: serde_json::from_value(summary).expect("a summary"), lag: None }
        };
        let mut groups = [("a", None), ("b", Some(2_048)), ("c", Some(3 << 20))].map(group);
        assert!(!describe(&groups, Order::Name).contains("SIZE"));
        sort(&mut groups, Order::Size);
        let expected = [
            "GROUP  TYPE      STATE  MEMBERS  SIZE",
            "c      consumer  empty  0        3072 KiB",
            "b      consumer  empty  0        2 KiB",
            "a      consumer  empty  0",
        ];
        assert_eq!(describe(&groups, Order::Size), expected.join("\n"));
    }

    #[test]
    fn the_overview_of_many_groups_has_the_problems_and_the_largest_lags() {
        let group = |n: u64| {
            let summary = json!({
                "group": format!("g{n}"), "type": "consumer", "state": "stable", "members": 1,
                "revision": 1, "problem": (n == 3).then_some("stuck"),
            });
            let lag = Some(Lag { lag: Some(n), ..Lag::default() });
            Listed { summary: serde_json::from_value(summary).expect("a summary"), lag }
        };
        let text = overview((0..20_000).map(group).collect());
        let first: Vec<_> = text.lines().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!((&first[1..4], first.len()), (&["g3", "g19999", "g19998"][..], 27));
        assert!(text.ends_with("and 19975 more groups: `baton group list` shows all"), "{text}");
    }
}
