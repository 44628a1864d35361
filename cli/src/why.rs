//! `baton group why`: what a group waits for, since when, and until when at most.

mod blocked;
mod delay;

use crate::{
    api::{Api, Exit, Failure},
    clock::now_ms,
    focus::Focus,
    given_up,
    group_list::{self, Filter, path},
    key_details, load,
    output::{count, duration, key_names, list_names, partition_noun, print},
    stalls,
    text::{printable, suggest},
    warm,
};
use baton_api_types::{
    ClusterProblem, ClusterView, GroupProblemCode, GroupState, GroupView, HistoryResponse,
    KEYS_TOPIC, KeyDetails, MemberType, MemberView, StuckView, TopicPartitions,
};
use baton_client::http::escape;
use delay::{Delay, delays};
use std::collections::{BTreeMap, BTreeSet};

/// A member may take this long to release a partition before it needs attention.
const RELEASE_MS: u64 = 10_000;
/// Only a longer wait is worth the risk of declaring a process dead.
const LONG_WAIT_MS: u64 = 60_000;
/// The epoch of a static member that has left, and whose place is kept.
const STATIC_LEAVE_EPOCH: i32 = -2;

pub fn now(api: &Api, group: &str, focus: &Focus) -> Result<Exit, Failure> {
    require_quorum(api, group)?;
    let cluster: ClusterView = api.get("/v1/cluster")?;
    let outside = Outside::of(group, cluster.problems);
    let key = focus.key.as_deref();
    let mut g: GroupView = match key_details::read_about(api, &path(group, ""), key) {
        Ok(g) => g,
        // The group does not exist, because it is migrating or every join has failed.
        Err(e) if e.exit == Exit::NotFound && !outside.of_group.is_empty() => {
            return Err(Failure::with_exit(Exit::Unhealthy, outside.of_group.join("\n")));
        }
        Err(e) => return Err(e),
    };
    outside.remove_explained(&mut g);
    let subject = focus.introduce(api, &g)?;
    let keys = read_keys(api, &g, focus)?;
    let whole = g.clone();
    if subject.is_some() {
        focus.narrow(&mut g);
        blocked::narrow(&mut g, &whole, focus);
        focus.narrow_health(&mut g, keys.first());
        let pool = keys.first().map(|key| key.pool.as_deref().unwrap_or("default"));
        g.unserved_pools.retain(|name, _| Some(name.as_str()) == pool);
    }
    let verdict = Verdict::of(&whole, subject.as_ref().map(|_| &g), &keys);
    let is_stuck = verdict.needs_attention || !outside.of_group.is_empty();
    let exit = if is_stuck { Exit::Unhealthy } else { Exit::Success };
    let defect = verdict.problem.filter(|_| outside.of_group.is_empty());
    let reasons = explain(&g).or(defect).into_iter().chain(verdict.unowned);
    let reason = outside.add_to(&g, reasons.reduce(|a, b| format!("{a}\n{b}")));
    let query = key.map(|key| format!("?key={}", escape(key))).unwrap_or_default();
    let history: HistoryResponse = api.get_slowly(&path(group, &format!("/history{query}")))?;
    let records = focus.select(&history.records);
    let (given_up, incidents) =
        (given_up::recent(&records, &g), warm::incidents(&records, now_ms()));
    let (load, load_moves) = (load::read(api, &g), warm::recent(&records, &["load"], now_ms()));
    if api.json {
        crate::api::print_json(&serde_json::json!({
            "group": g.group,
            "state": g.state,
            "reason": reason,
            "stuck_because": g.stuck_because,
            "paused_for_ms": g.paused_for_ms,
            "holds": g.holds,
            "health": g.health,
            "given_up": given_up,
            "unplaced": g.unplaced,
            "unserved_pools": g.unserved_pools,
            "upcoming": g.members.iter().filter(|m| !m.upcoming.is_empty()).map(|m| (&m.member_id, &m.upcoming)).collect::<BTreeMap<_, _>>(),
            "incidents": incidents,
            "load": load,
            "load_moves": load_moves,
        }));
    } else {
        let mut texts: Vec<String> =
            [subject, reason, stalls::explain(&g), warm::moves(&g)].into_iter().flatten().collect();
        if texts.is_empty() {
            texts.push(settled(&g));
        }
        texts.extend(load.and_then(|load| load::explain(group, &load, focus)));
        texts.extend(warm::describe_recent("Moves by load", group, &load_moves, now_ms()));
        texts.extend(warm::standbys(&g));
        texts.extend(warm::describe_incidents(group, &incidents, now_ms()));
        texts.extend(given_up::describe(group, &given_up, now_ms()));
        texts.extend(given_up::describe_departed(&records, &g, now_ms()));
        print(&texts.join("\n"));
    }
    Ok(exit)
}

/// Fails if the group's shard has no quorum. No node can describe the group then, but the list of
/// groups says why.
fn require_quorum(api: &Api, group: &str) -> Result<(), Failure> {
    let summary = group_list::read(api, &Filter::by_prefix(group))
        .ok()
        .and_then(|all| all.into_iter().find(|g| g.group == group))
        .filter(|g| g.problem_code == Some(GroupProblemCode::NoQuorum));
    let Some(problem) = summary.and_then(|g| g.problem) else { return Ok(()) };
    let message = format!("{}. `baton cluster` says which nodes to start", printable(&problem));
    Err(Failure::with_exit(Exit::NoQuorum, message))
}

/// The key in focus. Without a focus, all keys if some may be without an owner for long.
fn read_keys(api: &Api, g: &GroupView, focus: &Focus) -> Result<Vec<KeyDetails>, Failure> {
    if let Some(name) = &focus.key {
        return Ok(key_details::find(api, &g.group, name)?.into_iter().collect());
    }
    let is_whole = focus.member.is_none() && focus.partition.is_none();
    match is_whole && g.keys.is_some() && leaves_keys_unowned(g) {
        true => key_details::read_all(api, &g.group, None),
        false => Ok(Vec::new()),
    }
}

/// Whether a free key stays free, rather than being on its way to a member.
fn leaves_keys_unowned(g: &GroupView) -> bool {
    let has_workers = g.members.iter().any(|m| m.subscribed_topics.iter().any(|t| t == KEYS_TOPIC));
    !has_workers
        || g.paused_for_ms.is_some()
        || g.unplaced.is_some()
        || !g.unserved_pools.is_empty()
        || !silent_members(g).is_empty()
}

/// Whether a group, or the part of it that is in focus, needs attention.
struct Verdict {
    needs_attention: bool,
    /// The group's problem, unless it is about something else.
    problem: Option<String>,
    /// Names the keys that have no owner and are not suspended.
    unowned: Option<String>,
}

impl Verdict {
    fn of(whole: &GroupView, part: Option<&GroupView>, keys: &[KeyDetails]) -> Verdict {
        let g = part.unwrap_or(whole);
        let is_settled = whole.state == GroupState::Stable && explain(whole).is_none();
        let problem = whole.health.as_ref().and_then(|h| h.problem.as_deref()).map(printable);
        let counts = |g: &GroupView| g.health.as_ref().map_or((0, 0), |h| (h.failing, h.loading));
        let ((failing, loading), all) = (counts(g), counts(whole));
        let is_stalled = problem.is_some() && (failing > 0 || loading > 0 && all.0 == 0);
        let problem = problem.filter(|_| match part {
            Some(_) => is_settled && all == (0, 0),
            // A pause delays the rebalance on purpose.
            None => g.paused_for_ms.is_none() || g.members.is_empty(),
        });
        let unowned = describe_unowned(g, keys).filter(|_| leaves_keys_unowned(whole));
        let needs_attention = is_stuck(g) || is_stalled || problem.is_some() || unowned.is_some();
        Verdict { needs_attention, problem, unowned }
    }
}

/// Leaves out the keys of members that left during a pause, which [`pause`] names.
fn describe_unowned(g: &GroupView, keys: &[KeyDetails]) -> Option<String> {
    let named: BTreeSet<&str> = g.stuck_because.iter().filter_map(|s| s.key.as_deref()).collect();
    let free = keys.iter().filter(|k| k.view.member_id.is_none() && k.suspended.is_none());
    let names: Vec<&str> = free.map(|k| &*k.view.key).filter(|key| !named.contains(key)).collect();
    let total = names.len();
    let advice = match g.members.is_empty() {
        true => format!("\n  {} has no members: start its workers.", g.group),
        false => String::new(),
    };
    (total > 0).then(|| {
        format!("Without an owner: {} ({}).{advice}", count(total, "key"), key_names(names, total))
    })
}

/// What keeps groups from working outside Baton.
struct Outside {
    of_group: Vec<String>,
    /// Concerns several groups.
    of_all: Vec<String>,
    /// The group's missing topics that exist at the upstream, which `of_group` explains.
    explained_topics: Vec<String>,
}

impl Outside {
    fn of(group: &str, problems: Vec<ClusterProblem>) -> Outside {
        let (all, other): (Vec<_>, Vec<_>) = problems.into_iter().partition(|p| p.group.is_none());
        let own: Vec<_> = other.into_iter().filter(|p| p.group.as_deref() == Some(group)).collect();
        let explained_topics = own.iter().flat_map(|p| p.topics.clone()).collect();
        let texts = |problems: Vec<ClusterProblem>| {
            problems.into_iter().map(|p| printable(&p.text)).collect()
        };
        Outside { of_group: texts(own), of_all: texts(all), explained_topics }
    }

    /// Removes missing topics that exist at the upstream, which a problem explains.
    fn remove_explained(&self, g: &mut GroupView) {
        g.missing_topics.retain(|t| !self.explained_topics.contains(t));
    }

    /// Adds the problems to the reason that the group has itself. HTTP members do not depend on the
    /// upstream.
    fn add_to(&self, g: &GroupView, reason: Option<String>) -> Option<String> {
        let mut all = self.of_group.clone();
        all.extend(reason);
        if has_kafka_members(g) {
            all.extend(self.of_all.iter().map(|text| format!("The Kafka cluster: {text}")));
        }
        (!all.is_empty()).then(|| all.join("\n"))
    }
}

fn has_kafka_members(g: &GroupView) -> bool {
    g.members.iter().any(|m| m.kind != MemberType::Http)
}

fn settled(g: &GroupView) -> String {
    match g.state {
        GroupState::Empty => format!("{} has no members.", g.group),
        _ if g.keys.is_some() => {
            format!("{} is not waiting for anything: every member has its keys.", g.group)
        }
        _ if g.streams.is_some() => {
            format!("{} is not waiting for anything: every member has its tasks.", g.group)
        }
        _ => format!("{} is not waiting for anything: every member has its partitions.", g.group),
    }
}

/// Whether the group needs attention. A pause is what an operator asked for, unless partitions have
/// no owner meanwhile. A recent revocation is part of every move.
fn is_stuck(g: &GroupView) -> bool {
    let is_recent = |s: &StuckView| s.since_ms < RELEASE_MS && !has_left(g, s);
    let is_expected = (g.paused_for_ms.is_some() || !g.stuck_because.is_empty())
        && g.quarantined.is_none()
        && g.stuck_because.iter().all(is_recent)
        && silent_members(g).is_empty()
        && g.holds.is_empty()
        && g.unplaced.is_none()
        && g.unserved_pools.is_empty()
        && g.missing_topics.is_empty();
    !is_expected && explain(g).is_some()
}

/// The reasons why the group is not settled; None if it is.
pub fn explain(g: &GroupView) -> Option<String> {
    if let Some(reason) = &g.quarantined {
        return Some(format!(
            "The group is quarantined, so nothing moves: {}\n  Run {}.",
            printable(reason),
            suggest("group repair", &[&g.group])
        ));
    }
    let mut reasons: Vec<String> = pause(g).into_iter().collect();
    reasons.extend(silences(g));
    reasons.extend(revocations(g));
    reasons.extend(holds(g));
    if reasons.is_empty() {
        reasons.extend(waiting_phase(g));
    }
    reasons.extend(warm::unplaced(g));
    reasons.extend(unserved_pools(g));
    let problem = g.streams.as_ref().and_then(|s| s.problem.as_deref()).map(printable);
    reasons.extend(match problem {
        Some(problem) => Some(format!("The Kafka Streams application cannot work: {problem}.")),
        None => missing_topics(g),
    });
    (!reasons.is_empty()).then(|| reasons.join("\n"))
}

/// A pause, and the partitions without an owner that wait for its end.
fn pause(g: &GroupView) -> Option<String> {
    let remaining = duration(g.paused_for_ms?);
    let mut text = format!(
        "Rebalancing is paused for {remaining} more. Until then a joining member replaces a member \
         that left, and nothing else moves.\n  {} ends the pause.",
        suggest("group resume", &[&g.group])
    );
    let mut free = Delay::default();
    let (mut left, held) = (BTreeSet::new(), held(g));
    for s in g.stuck_because.iter().filter(|s| !is_held(&held, s) && has_left(g, s)) {
        free.add(&s.topic, s.partition, s.key.as_deref());
        left.insert(s.member_id.as_str());
    }
    if !left.is_empty() {
        let members = count(left.len(), "member");
        text += &format!("\n  Without an owner: {} of {members} that left.", free.describe());
    }
    Some(text)
}

/// Whether rebalancing is paused and the partition's member has left.
fn has_left(g: &GroupView, s: &StuckView) -> bool {
    g.paused_for_ms.is_some() && !g.members.iter().any(|m| m.member_id == s.member_id)
}

fn held(g: &GroupView) -> BTreeSet<(&str, i32)> {
    g.holds.iter().map(|h| (h.topic.as_str(), h.partition)).collect()
}

fn is_held(held: &BTreeSet<(&str, i32)>, s: &StuckView) -> bool {
    held.contains(&(s.topic.as_str(), s.partition))
}

/// The members that send no heartbeats, as the coordinator names them: nobody else waits for a
/// partition that its member is to keep.
pub fn silent_members(g: &GroupView) -> BTreeSet<&str> {
    let keeps = |s: &&StuckView| {
        let has = |all: &[TopicPartitions]| {
            all.iter().any(|t| t.topic == s.topic && t.partitions.contains(&s.partition))
        };
        let mut members = g.members.iter().filter(|m| m.member_id == s.member_id);
        members.any(|m| has(&m.assigned) && has(&m.target))
    };
    g.stuck_because.iter().filter(keeps).map(|s| s.member_id.as_str()).collect()
}

/// Partitions that stand still because their members send no heartbeats.
fn silences(g: &GroupView) -> Vec<String> {
    let silent = silent_members(g);
    let when = if g.paused_for_ms.is_some() { " after the pause" } else { "" };
    let delays = delays(g.stuck_because.iter().filter(|s| silent.contains(s.member_id.as_str())));
    delays
        .iter()
        .map(|(member, d)| {
            let has_exited =
                |m: &MemberView| m.member_id == *member && m.member_epoch == STATIC_LEAVE_EPOCH;
            if g.members.iter().any(has_exited) {
                return format!(
                    "{member} has shut down, and keeps its place as a static member: {}.\n  Unless \
                     it restarts, it is removed in {}, and other members get its {}s{when}.",
                    d.describe_stalled(),
                    duration(d.at_most_ms),
                    partition_noun(d.partitions.keys().copied()),
                );
            }
            format!(
                "{member} has stopped sending heartbeats: {}.\n  The last one arrived {} ago. If \
                 it stays silent, it is removed in {}, and other members get its {}s{when}.{}",
                d.describe_stalled(),
                duration(d.since_ms),
                duration(d.at_most_ms),
                partition_noun(d.partitions.keys().copied()),
                advise_dead(g, member, d.since_ms + d.at_most_ms),
            )
        })
        .collect()
}

/// A line about `--dead` if the wait for a worker is long, and otherwise nothing.
fn advise_dead(g: &GroupView, member: &str, wait_ms: u64) -> String {
    let is_kafka = g.members.iter().any(|m| m.member_id == member && m.kind != MemberType::Http);
    if is_kafka || wait_ms <= LONG_WAIT_MS {
        return String::new();
    }
    format!(
        "\n  If its process has exited, {} ends the wait. Confirm that first: a live worker that \
         is stuck or cut off looks exactly the same.",
        suggest("member remove --dead", &[&g.group, member])
    )
}

/// Members that were asked to release partitions and have not confirmed it.
fn revocations(g: &GroupView) -> Vec<String> {
    let (silent, held) = (silent_members(g), held(g));
    let waits = |s: &&StuckView| {
        !has_left(g, s) && !is_held(&held, s) && !silent.contains(s.member_id.as_str())
    };
    let blocked = blocked::by_member(g);
    delays(g.stuck_because.iter().filter(waits))
        .iter()
        .map(|(member, d)| {
            let is_starting = |m: &MemberView| {
                m.member_id == *member
                    && m.kind != MemberType::Http
                    && m.pending_revocation.is_empty()
            };
            let since = match g.members.iter().any(is_starting) {
                true => "It has yet to finish its assign callback or send a heartbeat. Last change",
                false => "Revocation requested",
            };
            let mut text = format!(
                "Waiting for {member}: it has not released {}{}.\n  {since} {} ago. \
                 Ends in at most {}, when {member} is removed.",
                d.describe(),
                d.next_owners(g, member),
                duration(d.since_ms),
                duration(d.at_most_ms),
            );
            if let Some(waiting) = blocked.get(member) {
                text += &format!(
                    "\n  Without an owner until then: {}. {member} is the next owner, and has to \
                     finish releasing first.",
                    waiting.describe()
                );
            }
            if d.since_ms >= RELEASE_MS {
                let remove = suggest("member remove", &[&g.group, member]);
                text += &format!("\n  To speed this up, stop that process or run {remove}.");
                let session = g.members.iter().find(|m| m.member_id == *member);
                text += &advise_dead(g, member, session.map_or(0, |m| m.session_remaining_ms));
            }
            text
        })
        .collect()
}

/// Partitions of removed members that may still use them.
fn holds(g: &GroupView) -> Vec<String> {
    let mut by_member: BTreeMap<&str, Delay> = BTreeMap::new();
    for h in &g.holds {
        let delay = by_member.entry(&h.member_id).or_default();
        delay.add(&h.topic, h.partition, h.key.as_deref());
        delay.at_most_ms = delay.at_most_ms.max(h.remaining_ms);
    }
    by_member
        .iter()
        .map(|(member, d)| {
            format!(
                "{member} was removed without leaving and may still use {}{}.\n  They will be free \
                 in at most {}, when its lease expires.{}",
                d.describe(),
                d.next_owners(g, member),
                duration(d.at_most_ms),
                advise_dead(g, member, d.at_most_ms),
            )
        })
        .collect()
}

/// Topics that members subscribe to, and that do not exist.
fn missing_topics(g: &GroupView) -> Option<String> {
    // A topic that is declared in Baton hides that of the Kafka cluster.
    let remedy = match has_kafka_members(g) {
        true => "create them in the Kafka cluster",
        false => "run `baton topic declare`",
    };
    (!g.missing_topics.is_empty()).then(|| {
        format!(
            "Members subscribe to topics that do not exist: {}.\n  Correct the subscription, or \
             {remedy}.",
            list_names(&g.missing_topics)
        )
    })
}

fn unserved_pools(g: &GroupView) -> Option<String> {
    let total = g.unserved_pools.len();
    let keys = count(g.unserved_pools.values().sum::<u64>() as usize, "key");
    (total > 0).then(|| {
        format!(
            "Pools without members: {} ({keys}).\n  Start workers with the `pools` option, or move \
             the keys with `baton keys add --pool`.",
            key_names(g.unserved_pools.keys().map(String::as_str), total)
        )
    })
}

fn waiting_phase(g: &GroupView) -> Option<String> {
    match g.state {
        GroupState::Assigning => Some("A new assignment is being computed.".into()),
        GroupState::PreparingRebalance => {
            Some("A rebalance has begun. It is waiting for every member to rejoin.".into())
        }
        GroupState::CompletingRebalance => {
            Some("The group is waiting for its leader to send the assignment.".into())
        }
        GroupState::Reconciling => {
            let behind = g.members.iter().filter(|m| m.member_epoch != g.target_epoch).count();
            Some(format!(
                "{} will learn of the new assignment at the next heartbeat.",
                count(behind.max(1), "member")
            ))
        }
        GroupState::Empty | GroupState::Stable | GroupState::Dead => None,
    }
}

#[cfg(test)]
mod tests;
