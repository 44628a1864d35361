//! `baton group`.

use crate::{
    api::{Api, Exit, Failure, print_json},
    clock::now_ms,
    drain,
    focus::Focus,
    given_up,
    group_config::{self, period},
    group_delete,
    group_list::{Filter, list, path, word},
    history::read_listed,
    key_details, lag, load,
    member_table::member_table,
    offsets,
    output::{
        add_partition, count, duration, key_names, list_names, partition_names, partition_noun,
        print, print_json_line, print_note, print_raw, table, time,
    },
    plan, rebalances,
    report::done,
    stalls,
    text::{printable, suggest},
    warm, why,
};
use baton_api_types::{
    AssignmentResponse, ClusterView, GroupLagView, GroupType, GroupView, HistoryRecord,
    HistoryResponse, OffsetsResponse, OwnerState, OwnerView, PauseRequest, SubtopologyView,
};
use baton_client::http::Method;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};

const BEYOND_LIMIT: &str = "the history is incomplete: older changes are beyond its limit";
/// Time between two reads of `baton group watch`.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List groups
    List(Filter),
    /// Show members, their partitions and load, committed offsets and lag
    Describe {
        /// The group id
        group: String,
    },
    /// Explain what a group is waiting for, why its load is uneven, or its past rebalances
    Why {
        /// The group id
        group: String,
        /// Explain all rebalances in this period instead, for example 30m, 24h or 7d
        #[arg(long, value_name = "PERIOD", value_parser = period)]
        since: Option<u64>,
        #[command(flatten)]
        focus: Focus,
    },
    /// Print changes as they happen
    Watch {
        /// The group id
        group: String,
    },
    /// Show the recorded changes and their causes
    History {
        /// The group id
        group: String,
        #[command(flatten)]
        focus: Focus,
        /// List the moves of all records, not only the newest 100,000
        #[arg(long)]
        full: bool,
    },
    /// Show or change settings
    ///
    /// With --set consumer.assignor=load, the group is balanced by measured load. The other
    /// assignors are uniform, range, rack-aware and weighted. If it is not set, members vote.
    Config {
        /// The group id
        group: String,
        /// Change a setting, with a unit if it is a duration (30s); can be repeated
        #[arg(long, value_name = "NAME=VALUE")]
        set: Vec<String>,
        /// Reset a setting to its default; can be repeated
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// Compute a new assignment now
    Rebalance {
        /// The group id
        group: String,
    },
    /// Keep partitions where they are, for example during a deployment
    ///
    /// A joining member replaces a member that left. Nothing else moves until the pause ends; then
    /// one rebalance follows.
    Pause {
        /// The group id
        group: String,
        /// Length of the pause, for example 90s, 10m or 2h
        #[arg(long = "for", value_name = "PERIOD", value_parser = period)]
        for_ms: u64,
    },
    /// Resume rebalancing now
    Resume {
        /// The group id
        group: String,
    },
    /// Move all partitions off the members in a rack, without stopping the members
    Drain {
        /// The group id
        group: String,
        /// The rack whose members are drained
        #[arg(long)]
        rack: String,
        /// Wait until they own no partitions
        #[arg(long)]
        wait: bool,
    },
    /// Show which partitions would move if the group changed
    Plan {
        /// The group id
        group: String,
        #[command(flatten)]
        changes: plan::Changes,
    },
    /// Delete groups with their settings and the offsets that Baton stores for them
    ///
    /// The groups must have no members. If only a group's settings remain, the command deletes
    /// those. If --force skips the wait for a removed member's lease, the session timeout stays.
    Delete {
        /// The group ids
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        /// Delete the group even if it has keys; their offsets cannot be restored
        #[arg(long)]
        keys: bool,
        /// Delete the group even if it has keys, or if removed members may still use partitions
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Lift a group's quarantine after a fault
    Repair {
        /// The group id
        group: String,
    },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::List(filter) => list(api, &filter),
        Command::Describe { group } => describe(api, &group),
        Command::Why { group, since: None, focus } => why::now(api, &group, &focus),
        Command::Why { group, since: Some(ms), focus } => past(api, &group, ms, &focus),
        Command::Watch { group } => watch(api, &group),
        Command::History { group, focus, full } => history(api, &group, &focus, full),
        Command::Config { group, set, unset } => group_config::run(api, &group, &set, &unset),
        Command::Rebalance { group } => {
            api.send(Method::POST, &path(&group, "/rebalance"))?;
            let watch = suggest("group watch", &[&group]);
            let text = format!("{group} is getting a new assignment; {watch} shows it");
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
            let text = format!("{group} has resumed rebalancing; {watch} shows it");
            done(api, &json!({"group": group, "paused_for_ms": null}), &text)
        }
        Command::Plan { group, changes } => plan::run(api, &group, changes),
        Command::Delete { groups, keys, force, yes } => {
            group_delete::run(api, &groups, keys, force, yes)
        }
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
        let mut view: Value = api.get(&path(group, ""))?;
        let (lag, stored) = read_offsets(api, group)?;
        (view["lag"], view["offsets"]) = (json!(lag), json!(stored.map(|found| found.offsets)));
        let g = serde_json::from_value(view.clone()).ok();
        view["load"] = json!(g.and_then(|g| load::read(api, &g)));
        print_json(&view);
        return Ok(Exit::Success);
    }
    let g: GroupView = api.get(&path(group, ""))?;
    let (lag, stored) = read_offsets(api, group)?;
    let all: AssignmentResponse = api.get(&path(group, "/assignment"))?;
    let load = load::read(api, &g);
    let silent = why::silent_members(&g);
    let is_owned =
        |p: &&OwnerView| matches!(p.state, OwnerState::Assigned | OwnerState::PendingRevocation);
    let owners = || all.partitions.iter().filter(is_owned).filter_map(|p| p.owner.as_deref());
    let stalled = match owners().filter(|owner| silent.contains(*owner)).count() {
        0 => String::new(),
        stalled => format!(", {stalled} stalled"),
    };
    let total = lag.iter().flat_map(|l| &l.total).map(|t| format!("   lag: {}", lag::total(t)));
    let noun = partition_noun(all.partitions.iter().map(|p| p.topic.as_str()));
    let noun = if g.streams.is_some() { "task" } else { noun };
    let owned =
        format!("{} of {} owned{stalled}", owners().count(), count(all.partitions.len(), noun));
    print(&(summary(&g, owned) + &total.collect::<String>()));
    if !g.members.is_empty() {
        print(&member_table(&g, noun, lag.as_ref(), load.as_ref()));
    }
    if let Some(s) = &g.streams {
        let rows: Vec<Vec<String>> = s.subtopologies.iter().map(subtopology_row).collect();
        print(&format!("\n{}", table(&["SUBTOPOLOGY", "TASKS", "READS", "STATE IN"], &rows)));
    }
    let stored = stored.map(|found| offsets::describe(group, found.offsets));
    if let Some(text) = lag.as_ref().map(lag::describe).or(stored) {
        print(&format!("\n{text}"));
    }
    let HistoryResponse { records, .. } = api.get_slowly(&path(group, "/history"))?;
    let notes = [
        why::explain(&g),
        stalls::explain(&g),
        warm::moves(&g),
        load.and_then(|load| load::explain(group, &load, &Focus::default())),
        warm::describe_incidents(group, &warm::incidents(&records, now_ms()), now_ms()),
        given_up::describe(group, &given_up::recent(&records, &g), now_ms()),
    ];
    notes.iter().flatten().for_each(|text| print(&format!("\n{text}")));
    Ok(Exit::Success)
}

/// The offsets of a Kafka group with its lag, or else those that Baton stores.
fn read_offsets(
    api: &Api,
    group: &str,
) -> Result<(Option<GroupLagView>, Option<OffsetsResponse>), Failure> {
    let view: GroupLagView = api.get(&path(group, "/lag"))?;
    match view.total {
        Some(_) => Ok((Some(view), None)),
        None => Ok((None, Some(api.get(&path(group, "/offsets"))?))),
    }
}

fn subtopology_row(s: &SubtopologyView) -> Vec<String> {
    let reads = [&s.source_topics[..], &s.repartition_source_topics].concat();
    vec![
        s.subtopology_id.clone(),
        s.tasks.to_string(),
        list_names(&reads),
        list_names(&s.state_changelog_topics),
    ]
}

fn summary(g: &GroupView, owned: String) -> String {
    let epoch = match g.kind {
        GroupType::Consumer => format!("epoch {}", g.group_epoch),
        GroupType::Classic => format!("generation {}", g.generation.unwrap_or_default()),
    };
    [
        g.group.clone(),
        word(g.state),
        count(g.members.len(), "member"),
        owned,
        epoch,
        printable(g.protocol.as_ref().unwrap_or(&g.assignor)),
    ]
    .join("   ")
}

fn history(api: &Api, group: &str, focus: &Focus, full: bool) -> Result<Exit, Failure> {
    let path = path(group, &format!("/history?since=0{}", focus.query()));
    let key = focus.key.as_deref();
    if api.json && !full {
        print_json(&api.get_slowly::<serde_json::Value>(&path)?);
        return Ok(Exit::Success);
    }
    let found = if full { read_listed(api, &path, 0)? } else { api.get_slowly(&path)? };
    if api.json {
        print_json(&found);
        return Ok(Exit::Success);
    }
    if found.shortened_until.is_some() {
        print_note("the history is incomplete: add --full for the moves of older changes");
    } else if found.truncated {
        print_note(BEYOND_LIMIT);
    }
    if let Some(key) = key.filter(|_| found.records.is_empty()) {
        print_note(&printable(&format!("the history of {group} does not mention the key {key}")));
    }
    found.records.iter().for_each(|r| print(&history_line(r, key)));
    Ok(Exit::Success)
}

/// With `key`, the line says what happened to that key, instead of listing all that moved.
fn history_line(r: &HistoryRecord, key: Option<&str>) -> String {
    let took = r.took_ms.filter(|_| r.kind != "keys").map(|ms| format!(" after {}", duration(ms)));
    let noun = partition_noun(r.moved.iter().map(|m| m.topic.as_str()));
    let keys = || r.moved.iter().filter_map(|m| m.key.as_deref());
    let names = keys().next().map(|_| format!(": {}", key_names(keys(), r.moved.len())));
    let moved = match r.moved.iter().find(|m| key.is_some() && m.key.as_deref() == key) {
        Some(m) => {
            let [from, to] = [&m.from, &m.to].map(|member| member.as_deref().unwrap_or("nobody"));
            Some(printable(&format!(" (owner: from {from} to {to})")))
        }
        None if r.incomplete => Some(" (incomplete: some owners are unknown)".into()),
        None => (key.is_none() && !r.moved.is_empty())
            .then(|| format!(" ({}{})", count(r.moved.len(), noun), names.unwrap_or_default())),
    };
    // The causes of cold moves and of single moves by load name their partitions.
    let is_unnamed = r.kind == "preparing" || (r.kind == "load" && r.member_id.is_none());
    let planned = (is_unnamed && !r.planned.is_empty()).then(|| {
        let mut all = Vec::new();
        r.planned
            .iter()
            .for_each(|m| add_partition(&mut all, &m.topic, m.partition, m.key.as_deref()));
        format!(" ({})", partition_names(&all))
    });
    format!(
        "{}  {:<12} {}{}{}",
        time(r.at_ms),
        r.kind,
        printable(&r.cause),
        moved.or(planned).unwrap_or_default(),
        took.unwrap_or_default()
    )
}

fn past(api: &Api, group: &str, period_ms: u64, focus: &Focus) -> Result<Exit, Failure> {
    let from_ms = now_ms().saturating_sub(period_ms);
    let read =
        |query: &str| read_listed(api, &path(group, &format!("/history?since=0{query}")), from_ms);
    let found = read("")?;
    if found.truncated && found.records.first().is_none_or(|r| r.at_ms > from_ms) {
        print_note(BEYOND_LIMIT);
    }
    // No outage has affected the group before it existed.
    let created_ms = found.records.first().filter(|_| !found.truncated).map_or(0, |r| r.at_ms);
    // The history is useful even if this read fails.
    let nodes = api.get::<ClusterView>("/v1/cluster").map(|c| c.nodes).unwrap_or_default();
    if let Some(note) = rebalances::unknown_outages(&nodes, from_ms.max(created_ms), now_ms()) {
        print_note(&note);
    }
    let mut all = rebalances::of(&found.records);
    let subject = focus.partition_name().or(focus.member.as_ref());
    if subject.is_some() {
        let own = read(&focus.query())?;
        // A record belongs to the last rebalance that began before it.
        let position =
            |r: &HistoryRecord| all.partition_point(|b| b.at_ms <= r.at_ms).checked_sub(1);
        let positions: BTreeSet<usize> = own.records.iter().filter_map(position).collect();
        all = positions.into_iter().map(|i| all[i].clone()).collect();
    }
    all.extend(found.outages.iter().map(rebalances::outage));
    all.retain(|r| r.at_ms + r.took_ms.unwrap_or(u64::MAX / 2) >= from_ms);
    all.sort_by_key(|r| r.since_ms);
    if api.json {
        print_json(&all);
        return Ok(Exit::Success);
    }
    // What the group waits for now is not in its history yet.
    let mut g: GroupView = api.get(&path(group, ""))?;
    if subject.is_some() {
        // A key that has been removed still has a past.
        let key = focus.key.as_ref().and_then(|key| key_details::find(api, group, key).ok()?);
        focus.narrow(&mut g);
        focus.narrow_health(&mut g, key.as_ref());
    }
    for reason in [why::explain(&g), stalls::explain(&g), warm::moves(&g)].iter().flatten() {
        print(&format!("Now: {reason}\n"));
    }
    if all.is_empty() {
        let about =
            subject.map(|name| format!(" that mentions {}", printable(name))).unwrap_or_default();
        print(&format!("{group} had no rebalance{about} and no known outage in this period"));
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
            let printed = if api.json {
                print_json_line(r)
            } else {
                print_raw(&printable(&history_line(r, None)))
            };
            if printed.is_err() {
                return Ok(Exit::Success);
            }
        }
        std::thread::sleep(WATCH_INTERVAL);
        found = read(found.next)?;
        if found.truncated && !found.records.is_empty() {
            print_note("some changes may be missing here, because the group changes too quickly");
        }
    }
}
