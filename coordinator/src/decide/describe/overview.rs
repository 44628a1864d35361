//! What a list shows of one group. Computed from the replicated state alone, so that every node can
//! answer, and cheap enough for a list of 1,000 groups.

use super::silence::Silence;
use crate::{
    command::{Stalls, describe_missing, list_names},
    consumer_protocol::ConsumerProtocolAssignment,
    decide::{
        streams,
        topics::{classic_subscriptions, missing_topics},
        withheld::find_withheld,
    },
    health::{ABANDONED_MS, age_ms},
    types::{classic::ClassicGroup, ids::*, keys::keys_topic, state::*, topics::Metadata},
};
use std::collections::{BTreeMap, BTreeSet};

/// A rebalance needs attention after this time.
const REBALANCE_MS: u64 = 10_000;
/// A group that has offsets but no members needs attention after this time.
const EMPTY_MS: u64 = 600_000;

/// What a list shows of one group, besides its state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupOverview {
    /// The number of partitions of the subscribed topics. None: the members use a protocol whose
    /// subscriptions Baton cannot read.
    pub partitions: Option<u64>,
    /// The number of these partitions that stand still, because no member has them or their member
    /// is silent. None: unknown, as above.
    pub unowned: Option<u64>,
    pub problem: Option<GroupProblem>,
    /// The partitions are tasks of a Kafka Streams application.
    pub is_streams: bool,
}

/// Why a group needs attention.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupProblem {
    pub text: String,
    /// How long it has lasted. None: unknown.
    pub for_ms: Option<u64>,
}

impl GroupOverview {
    /// Adds what the leader knows of silent members.
    pub fn with_silence(mut self, silence: Option<&Silence>) -> GroupOverview {
        let Some(s) = silence else { return self };
        self.unowned = self.unowned.map(|n| (n + s.partitions).min(self.partitions.unwrap_or(n)));
        let who = match s.members {
            1 => format!("{} has", s.member),
            n => format!("{} and {} have", s.member, count(n as usize - 1, "other")),
        };
        let verb = if s.partitions == 1 { "is" } else { "are" };
        let partitions = count(s.partitions as usize, noun(self.is_streams));
        let text = format!("{who} stopped sending heartbeats: {partitions} {verb} stalled");
        self.with_problem(text, s.for_ms)
    }

    /// Adds what the leader knows of loading and failing partitions.
    pub fn with_stalls(self, stalls: Option<&Stalls>) -> GroupOverview {
        match stalls.and_then(|s| s.problem.clone()) {
            Some((text, for_ms)) => self.with_problem(text, for_ms),
            None => self,
        }
    }

    fn with_problem(mut self, text: String, for_ms: u64) -> GroupOverview {
        let other = self.problem.take();
        let for_ms = other.as_ref().and_then(|p| p.for_ms).max(Some(for_ms));
        let text = other.map_or(text.clone(), |p| format!("{text}; {}", p.text));
        self.problem = Some(GroupProblem { text, for_ms });
        self
    }
}

/// The current time in ms.
#[derive(Clone, Copy, Debug)]
pub struct OverviewTimes {
    pub wall_ms: u64,
    /// The time of the shard, see [`ShardState::time_ms`].
    pub shard_ms: u64,
}

pub fn group_overview(group: &Group, image: &Metadata, times: OverviewTimes) -> GroupOverview {
    let counts = match group.kind() {
        GroupKind::Classic(classic) => classic_partitions(classic, image),
        GroupKind::Consumer | GroupKind::Streams(_) => Some(consumer_partitions(group)),
    };
    let (partitions, owned) = counts.unzip();
    let unowned = partitions.zip(owned).map(|(all, owned)| all.saturating_sub(owned));
    let problem = find_problem(group, image, unowned.unwrap_or(0), times);
    GroupOverview { partitions, unowned, problem, is_streams: group.is_streams() }
}

/// The number of partitions of the subscribed topics, and how many of them members have.
fn consumer_partitions(group: &Group) -> (u64, u64) {
    let all = group.topics.values().map(|t| t.partitions as u64).sum();
    let is_owned =
        |(p, o): &(&Partition, &Owner)| o.state != OwnerState::Held && group.is_assignable(p);
    let owned = match group.state() {
        // A placed key counts for its member, which gets it with its next heartbeat.
        GroupState::Stable if group.keys.is_some() => {
            let targeted: usize = group.target.values().map(|target| target.len()).sum();
            targeted.saturating_sub(group.holds.keys().filter(|p| group.is_assignable(p)).count())
        }
        // Nobody waits for a pending partition, and the other owners all count.
        GroupState::Stable if group.holds.is_empty() => {
            group.members.values().map(|member| member.assigned.len()).sum()
        }
        _ => group.owners.iter().filter(is_owned).count(),
    };
    (all, owned as u64)
}

fn classic_partitions(classic: &ClassicGroup, image: &Metadata) -> Option<(u64, u64)> {
    let topics = classic_subscriptions(classic)?;
    let all = topics.iter().filter_map(|t| image.topics.get(t)).map(|t| t.partitions as u64).sum();
    let assignments = classic.members.values().map(|m| {
        ConsumerProtocolAssignment::decode(&m.assignment.0).map_or(0, |a| a.partitions.len() as u64)
    });
    Some((all, assignments.sum()))
}

fn find_problem(
    group: &Group,
    image: &Metadata,
    unowned: u64,
    times: OverviewTimes,
) -> Option<GroupProblem> {
    let last_change =
        group.history.named.values().max().map(|at| times.wall_ms.saturating_sub(*at));
    let abandoned = group.abandoned_at_ms.map(|at| times.wall_ms.saturating_sub(at));
    let (text, for_ms, tolerated_ms) = match group.state() {
        _ if group.quarantined.is_some() => {
            ("quarantined after a fault: run `baton group repair`".into(), None, 0)
        }
        GroupState::Empty if group.keys_count() > 0 && unowned == 0 => return None, // all are suspended
        GroupState::Empty if abandoned.is_some_and(|ms| ms < ABANDONED_MS) => {
            ("no members: the last one stopped without leaving".into(), abandoned, 0)
        }
        GroupState::Empty if group.keys_count() > 0 => {
            (format!("no members, but {}", count(group.keys_count(), "key")), last_change, EMPTY_MS)
        }
        GroupState::Empty if !group.is_blank() && !group.offsets.is_empty() => {
            let text =
                format!("no members, but {}", count(group.offsets.len(), "committed offset"));
            (text, last_change, EMPTY_MS)
        }
        GroupState::Empty | GroupState::Dead => return None,
        GroupState::Stable => match longest_key_wait(group, times.wall_ms) {
            Some(ms @ REBALANCE_MS..) => (delay(group, times).0, Some(ms), 0),
            _ => (permanent_defect(group, image, unowned)?, None, 0),
        },
        _ => {
            let (text, for_ms) = delay(group, times);
            (text, for_ms.or(last_change), REBALANCE_MS)
        }
    };
    let is_due = for_ms.map_or(tolerated_ms == 0, |passed| passed >= tolerated_ms);
    is_due.then_some(GroupProblem { text, for_ms })
}

/// The age of the oldest release that keeps a placed or restarting key from its member.
fn longest_key_wait(group: &Group, wall_ms: u64) -> Option<u64> {
    let oldest_at = |id: &MemberId| {
        let member = group.members.get(id)?;
        let missing = || group.unsettled_at(id).filter(|p| !member.assigned.contains_key(p));
        let release = |p| group.members.get(&group.owners.get(p)?.member)?.pending.get(p);
        let is_full = member.profile.room_beside(member.assigned.len() + member.pending.len()) == 0;
        let needs_room = is_full && missing().next().is_some();
        let releases =
            missing().filter_map(release).chain(member.pending.values().filter(|_| needs_room));
        releases.map(|pending| pending.revoked_at).min()
    };
    age_ms(group.unsettled.keys().filter_map(oldest_at).min()?, wall_ms)
}

/// A defect of the group that will not go away by waiting.
fn permanent_defect(group: &Group, image: &Metadata, unowned: u64) -> Option<String> {
    if let Some(topic) = topic_without_records(group, image) {
        return Some(format!(
            "members receive no records from {topic}: a topic created over HTTP hides the Kafka \
             topic of the same name. Run `baton topic delete {topic}`"
        ));
    }
    if let Some(problem) = streams::problem(group) {
        return Some(problem);
    }
    if let Some(withheld) = find_withheld(group) {
        return Some(withheld.to_string());
    }
    let subscribed = group.subscribed_topics();
    let missing: Vec<&TopicName> = missing_topics(group, &subscribed).collect();
    if !missing.is_empty() {
        let number = missing.len() as u64;
        return Some(describe_missing(missing, number));
    }
    match (group.keys_count(), subscribed.contains(keys_topic())) {
        (0, true) => {
            return Some("members are waiting for keys: add some with `baton keys add`".into());
        }
        (keys @ 1.., false) => {
            let keys = count(keys, "key");
            return Some(format!("no member gets {keys}: start workers with the `keys` option"));
        }
        _ => {}
    }
    if group.target_inputs.unserved > 0 {
        let pools = group.unserved_pools();
        return Some(format!(
            "no member serves the {} {}, with {}: start workers with the `pools` option",
            if pools.len() == 1 { "pool" } else { "pools" },
            list_names(pools.keys().map(PoolName::as_str), pools.len() as u64),
            count(group.target_inputs.unserved as usize, "key")
        ));
    }
    if group.target_inputs.unplaced > 0 {
        let noun = if group.topics.keys().all(TopicName::is_keys) { "key" } else { "partition" };
        return Some(format!(
            "no member has room for {}: start more workers, or raise their `max_partitions`",
            count(group.target_inputs.unplaced as usize, noun)
        ));
    }
    (unowned > 0).then(|| format!("no member gets {}", count(unowned as usize, "partition")))
}

/// A topic that a member of Kafka's consumer protocol subscribes to, and that exists only in Baton.
/// The member cannot read it, because its records would be at the upstream.
fn topic_without_records<'a>(group: &'a Group, image: &Metadata) -> Option<&'a TopicName> {
    let of_kafka = group.members.values().filter(|m| match m.kind() {
        MemberKind::Consumer | MemberKind::Streams(_) => true,
        MemberKind::Http | MemberKind::Classic(_) => false,
    });
    let mut topics = of_kafka.flat_map(|m| m.subscribed.iter());
    topics.find(|t| image.topics.contains_key(*t) && !image.upstream_topics.contains(*t))
}

/// What a rebalance waits for, and for how long.
fn delay(group: &Group, times: OverviewTimes) -> (String, Option<u64>) {
    let rebalancing = group.rebalancing_since.map(|since| times.shard_ms.saturating_sub(since));
    let mut blockers: BTreeMap<(&MemberId, bool), usize> = BTreeMap::new();
    for (_, owner) in blocked_partitions(group) {
        *blockers.entry((&owner.member, owner.state == OwnerState::Held)).or_default() += 1;
    }
    let Some(((member, is_held), partitions)) = blockers.into_iter().max_by_key(|(_, n)| *n) else {
        return ("the rebalance is not complete".into(), rebalancing);
    };
    let partitions = count(partitions, noun(group.is_streams()));
    let text = if is_held {
        format!("{partitions} of {member}, which was removed, may still be in use")
    } else {
        format!("waiting for {member} to release {partitions}")
    };
    // The member's last change may be much older than the rebalance.
    let unchanged = group.history.named.get(member).map(|at| times.wall_ms.saturating_sub(*at));
    (text, rebalancing.into_iter().chain(unchanged).min())
}

/// What a user calls the partitions of a group.
fn noun(is_streams: bool) -> &'static str {
    if is_streams { "task" } else { "partition" }
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The partitions that keep members from reaching their targets, with their current owners.
pub fn blocked_partitions(group: &Group) -> impl Iterator<Item = (&Partition, &Owner)> {
    let missing_at = |id| group.unsettled_at(id).filter(move |p| group.targets(id, p));
    let mut missing: BTreeSet<&Partition> = group.unsettled.keys().flat_map(missing_at).collect();
    // No member waits for a removed or suspended key, but its owner has yet to release it.
    let pending =
        group.members.values().filter(|_| group.keys.is_some()).flat_map(|m| m.pending.keys());
    missing.extend(pending.filter(|p| p.topic.is_keys() && !group.is_assignable(p)));
    missing.into_iter().filter_map(|p| group.owners.get(p).map(|o| (p, o)))
}
