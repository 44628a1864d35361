//! `baton group`.

use crate::{
    api::{Api, Exit, Failure, parse},
    clock::now_ms,
    drain, given_up,
    group_list::{Filter, list, path, word},
    output::{
        count, duration, partition_noun, partitions, print, print_json_line, print_raw, table,
        time, time_of_day,
    },
    plan,
    question::confirm,
    rebalances,
    report::{declined, done},
    text::{printable, suggest},
    why,
};
use baton_api_types::{
    AssignmentResponse, GroupState, GroupType, GroupView, HistoryRecord, HistoryResponse,
    MemberView, OwnerState, OwnerView, PauseRequest, SubtopologyView, TopicPartitions,
};
use baton_client::http::{Method, escape};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// Time between two reads of `baton group watch`.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List groups
    List(Filter),
    /// Show members and their partitions
    Describe { group: String },
    /// Explain what a group waits for, or its past rebalances
    Why {
        group: String,
        /// Explain all rebalances of this period instead, for example 30m, 24h or 7d
        #[arg(long, value_name = "PERIOD", value_parser = period)]
        since: Option<u64>,
    },
    /// Print changes as they happen
    Watch { group: String },
    /// Show the recorded changes and their causes
    History {
        group: String,
        /// Only changes that concern this member
        #[arg(long)]
        member: Option<String>,
        /// Only changes of this partition
        #[arg(long, value_name = "TOPIC:N")]
        partition: Option<String>,
    },
    /// Show or change settings
    Config {
        group: String,
        /// Change a setting; can be repeated
        #[arg(long, value_name = "NAME=VALUE")]
        set: Vec<String>,
        /// Return a setting to its default; can be repeated
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// Compute a new assignment now
    Rebalance { group: String },
    /// Keep partitions where they are, for example during a deployment
    ///
    /// A member that joins takes the place of one that left. Nothing else moves until the pause
    /// ends; then one rebalance follows.
    Pause {
        group: String,
        /// Length of the pause, for example 90s, 10m or 2h
        #[arg(long = "for", value_name = "PERIOD", value_parser = period)]
        for_ms: u64,
    },
    /// End the pause now
    Resume { group: String },
    /// Let all members in a rack hand their partitions over while they run
    Drain {
        group: String,
        #[arg(long)]
        rack: String,
        /// Return when they own no partition
        #[arg(long)]
        wait: bool,
    },
    /// Show which partitions would move if the group changed
    Plan {
        group: String,
        #[command(flatten)]
        changes: plan::Changes,
    },
    /// Delete a group with its offsets; it must have no members
    Delete {
        group: String,
        /// Also if removed members may still use partitions
        #[arg(long)]
        force: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Lift the quarantine of a group after a fault
    Repair { group: String },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::List(filter) => list(api, &filter),
        Command::Describe { group } => describe(api, &group),
        Command::Why { group, since: None } => why::now(api, &group),
        Command::Why { group, since: Some(period_ms) } => past(api, &group, period_ms),
        Command::Watch { group } => watch(api, &group),
        Command::History { group, member, partition } => {
            let filter = |name: &str, v: Option<String>| {
                v.map(|v| format!("&{name}={}", escape(&v))).unwrap_or_default()
            };
            let query = filter("member", member) + &filter("partition", partition);
            history(api, &group, &query)
        }
        Command::Config { group, set, unset } => config(api, &group, &set, &unset),
        Command::Rebalance { group } => {
            api.send(Method::POST, &path(&group, "/rebalance"))?;
            let watch = suggest("group watch", &[&group]);
            let text = format!("{group} gets a new assignment; {watch} shows it");
            done(api, &json!({"group": group, "rebalancing": true}), &text)
        }
        Command::Pause { group, for_ms } => {
            api.call(Method::POST, &path(&group, "/pause"), Some(&PauseRequest { for_ms }))?;
            let (length, resume) = (duration(for_ms), suggest("group resume", &[&group]));
            let text = format!("rebalancing of {group} is paused for {length}; {resume} ends it");
            done(api, &json!({"group": group, "paused_for_ms": for_ms}), &text)
        }
        Command::Drain { group, rack, wait } => drain::rack(api, &group, rack, wait),
        Command::Resume { group } => {
            api.send(Method::POST, &path(&group, "/resume"))?;
            let watch = suggest("group watch", &[&group]);
            let text = format!("{group} rebalances again; {watch} shows it");
            done(api, &json!({"group": group, "paused_for_ms": null}), &text)
        }
        Command::Plan { group, changes } => plan::run(api, &group, changes),
        Command::Delete { group, force, yes } => delete(api, &group, force, yes),
        Command::Repair { group } => {
            api.send(Method::POST, &path(&group, "/repair"))?;
            let history = suggest("group history", &[&group]);
            let text = format!("{group} is active again; {history} has the cause");
            done(api, &json!({"group": group, "repaired": true}), &text)
        }
    }
}

fn describe(api: &Api, group: &str) -> Result<Exit, Failure> {
    if api.json {
        return api.print_json(&path(group, ""));
    }
    let g: GroupView = api.get(&path(group, ""))?;
    let all: AssignmentResponse = api.get(&path(group, "/assignment"))?;
    let silent = why::silent_members(&g);
    let works = |p: &&OwnerView| {
        p.state == OwnerState::Assigned && !p.owner.as_deref().is_some_and(|o| silent.contains(o))
    };
    let owned = all.partitions.iter().filter(works).count();
    print(&summary(&g, owned, all.partitions.len()));
    if !g.members.is_empty() {
        let rows: Vec<Vec<String>> = g.members.iter().map(member_row).collect();
        let header = [
            "MEMBER",
            "INSTANCE",
            "CLIENT",
            "HOST",
            "JOINED",
            "LAST HEARTBEAT",
            "SUBSCRIBES",
            if g.streams.is_some() { "TASKS" } else { "PARTITIONS" },
            "STANDBY",
            "REVOKING",
        ];
        print(&table(&header, &rows));
    }
    if let Some(s) = &g.streams {
        let rows: Vec<Vec<String>> = s.subtopologies.iter().map(subtopology_row).collect();
        print(&format!("\n{}", table(&["SUBTOPOLOGY", "TASKS", "READS", "STATE IN"], &rows)));
    }
    let reason = why::explain(&g);
    if let Some(reason) = &reason {
        print(&format!("\n{reason}"));
    }
    if let Some(text) = given_up::describe(group, &given_up::read(api, &g)?, now_ms()) {
        print(&format!("\n{text}"));
    }
    Ok(Exit::Success)
}

fn subtopology_row(s: &SubtopologyView) -> Vec<String> {
    let reads = [&s.source_topics[..], &s.repartition_source_topics].concat();
    vec![
        s.subtopology_id.clone(),
        s.tasks.to_string(),
        reads.join(", "),
        s.state_changelog_topics.join(", "),
    ]
}

fn summary(g: &GroupView, owned: usize, total: usize) -> String {
    let epoch = match g.kind {
        GroupType::Consumer => format!("epoch {}", g.group_epoch),
        GroupType::Classic => format!("generation {}", g.generation.unwrap_or_default()),
    };
    [
        g.group.clone(),
        word(g.state),
        count(g.members.len(), "member"),
        format!(
            "{owned} of {} owned",
            count(total, if g.streams.is_some() { "task" } else { "partition" })
        ),
        epoch,
        printable(g.protocol.as_ref().unwrap_or(&g.assignor)),
    ]
    .join("   ")
}

fn member_row(m: &MemberView) -> Vec<String> {
    let unless_empty = |all: &[TopicPartitions]| match all.is_empty() {
        true => String::new(),
        false => partitions(all),
    };
    let regex = m.subscribed_regex.iter().map(|regex| format!("/{regex}/"));
    let all: Vec<String> = m.subscribed_topics.iter().cloned().chain(regex).collect();
    let subscribes = match all.len() {
        0..=3 => all.join(", "),
        more => format!("{} and {} more", all[..2].join(", "), more - 2),
    };
    vec![
        m.member_id.clone(),
        m.instance_id.clone().unwrap_or_default(),
        m.client_id.clone().unwrap_or_default(),
        m.host.clone().unwrap_or_default(),
        m.joined_at_ms.map(time_of_day).unwrap_or_default(),
        format!("{} ago", duration(m.since_heartbeat_ms)),
        subscribes,
        partitions(&m.assigned),
        unless_empty(&m.standby),
        unless_empty(&m.pending_revocation),
    ]
}

fn history(api: &Api, group: &str, filter: &str) -> Result<Exit, Failure> {
    let path = path(group, &format!("/history?since=0{filter}"));
    if api.json {
        return api.print_json(&path);
    }
    let found: HistoryResponse = api.get(&path)?;
    found.records.iter().for_each(|r| print(&history_line(r)));
    Ok(Exit::Success)
}

fn history_line(r: &HistoryRecord) -> String {
    let took = r.took_ms.map(|ms| format!(" after {}", duration(ms)));
    let noun = partition_noun(r.moved.iter().map(|m| m.topic.as_str()));
    let moved = (!r.moved.is_empty()).then(|| format!(" ({})", count(r.moved.len(), noun)));
    format!(
        "{}  {:<12} {}{}{}",
        time(r.at_ms),
        r.kind,
        printable(&r.cause),
        moved.unwrap_or_default(),
        took.unwrap_or_default()
    )
}

fn past(api: &Api, group: &str, period_ms: u64) -> Result<Exit, Failure> {
    let found: HistoryResponse = api.get(&path(group, "/history"))?;
    let from_ms = now_ms().saturating_sub(period_ms);
    let mut all = rebalances::of(&found.records);
    all.extend(found.outages.iter().map(rebalances::outage));
    all.retain(|r| r.at_ms + r.took_ms.unwrap_or(u64::MAX / 2) >= from_ms);
    all.sort_by_key(|r| r.since_ms);
    if api.json {
        crate::api::print_json(&all);
        return Ok(Exit::Success);
    }
    // What the group waits for now is not in its history yet.
    if let Some(reason) = why::explain(&api.get(&path(group, ""))?) {
        print(&format!("Now: {reason}\n"));
    }
    if all.is_empty() {
        print(&format!("{group} had no rebalance and no outage in this period"));
    }
    all.iter().rev().for_each(|r| print(&printable(&r.to_string())));
    Ok(Exit::Success)
}

/// Prints new history records until the process is stopped.
fn watch(api: &Api, group: &str) -> Result<Exit, Failure> {
    let read = |since: u64| -> Result<HistoryResponse, Failure> {
        api.get(&path(group, &format!("/history?since={since}")))
    };
    let mut found = read(0)?;
    // Begin with the last changes, so that the user sees what the lines look like.
    let shown = found.records.len().saturating_sub(5);
    found.records.drain(..shown);
    loop {
        for r in &found.records {
            let printed =
                if api.json { print_json_line(r) } else { print_raw(&printable(&history_line(r))) };
            if printed.is_err() {
                return Ok(Exit::Success);
            }
        }
        std::thread::sleep(WATCH_INTERVAL);
        found = read(found.next)?;
    }
}

fn config(api: &Api, group: &str, set: &[String], unset: &[String]) -> Result<Exit, Failure> {
    let path = path(group, "/config");
    let mut patch = Map::new();
    for text in set {
        let (name, value) = text
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("--set {text}: expected NAME=VALUE")))?;
        let value: u64 = value
            .parse()
            .map_err(|_| Failure::usage(format!("--set {text}: the value must be a number")))?;
        patch.insert(name.into(), value.into());
    }
    patch.extend(unset.iter().map(|name| (name.clone(), Value::Null)));
    let settings: Map<String, Value> = if patch.is_empty() {
        api.get(&path)?
    } else {
        parse(&api.call(Method::PATCH, &path, Some(&patch))?)?
    };
    if api.json {
        crate::api::print_json(&settings);
    } else {
        let rows: Vec<Vec<String>> =
            settings.into_iter().map(|(name, value)| vec![name, value.to_string()]).collect();
        print(&table(&["SETTING", "VALUE"], &rows));
    }
    Ok(Exit::Success)
}

fn delete(api: &Api, group: &str, force: bool, yes: bool) -> Result<Exit, Failure> {
    let g: GroupView = api.get(&path(group, ""))?;
    let question = format!("Delete {group} ({}) and its offsets?", word(g.state));
    if g.state == GroupState::Empty && !yes && !confirm(&question)? {
        return declined(api);
    }
    api.send(Method::DELETE, &path(group, if force { "?force=true" } else { "" }))?;
    done(api, &json!({"group": group, "deleted": true}), &format!("deleted {group}"))
}

/// Parses `90s`, `30m`, `24h` or `7d` into milliseconds.
fn period(text: &str) -> Result<u64, String> {
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let ms = match unit {
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err("expected a number with a unit: 90s, 30m, 24h or 7d".into()),
    };
    let number: u64 = number.parse().map_err(|_| "expected a number before the unit")?;
    number.checked_mul(ms).ok_or_else(|| "the period is too long".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_need_a_number_and_a_unit() {
        assert_eq!((period("90s"), period("24h")), (Ok(90_000), Ok(86_400_000)));
        for wrong in ["", "5", "h", "5w", "99999999999999999999d"] {
            assert!(period(wrong).is_err(), "{wrong}");
        }
    }
}
