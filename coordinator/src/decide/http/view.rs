//! The response to a heartbeat.

use crate::{
    command::*,
    decide::{sessions::next_interval_ms, topics::missing_topics},
    types::{config::lease_ms, ids::*, keys::keys_topic, state::*, upcoming::Preparation},
};
use std::collections::{BTreeMap, BTreeSet};

/// The response to an accepted heartbeat.
pub fn heartbeat_view(g: &Group, m: &Member, h: &Heartbeat) -> HeartbeatView {
    let current = h.epoch > 0 && h.assignment_revision == m.assignment_revision;
    let assignment: Option<BTreeMap<Partition, FencingToken>> =
        (!current).then(|| m.assigned.iter().map(|(p, x)| (p.clone(), x.token)).collect());
    let upcoming = if current { BTreeMap::new() } else { upcoming(g, m) };
    let partitions: Vec<&Partition> =
        assignment.iter().flat_map(BTreeMap::keys).chain(upcoming.keys()).collect();
    let topic_ids = partitions
        .chunk_by(|a, b| a.topic == b.topic)
        .filter_map(|part| g.topics.get(&part[0].topic).map(|t| (part[0].topic.clone(), t.id)))
        .collect();
    let (taken, revoking): (Vec<_>, Vec<_>) = m.pending.keys().partition(|p| m.taken(p).is_some());
    let (taken, revoking) = (taken.into_iter(), revoking.into_iter());
    HeartbeatView {
        keys: g.key_names(partitions.into_iter()),
        assignment,
        pending_revocation: revoking.cloned().collect(),
        taken: taken.cloned().collect(),
        topic_ids,
        upcoming,
        ..brief_heartbeat_view(g, m, h)
    }
}

fn upcoming(g: &Group, m: &Member) -> BTreeMap<Partition, UpcomingView> {
    let view = |(p, x, is_standby): (&Partition, &Preparation, bool)| {
        let from = g.serving_member(p).and_then(|(_, owner)| owner.client.address.clone());
        (p.clone(), UpcomingView { id: x.id, is_standby, from })
    };
    m.upcoming.iter().filter(|(p, ..)| g.preparation(m, p).is_some()).map(view).collect()
}

/// The response without partitions.
pub fn brief_heartbeat_view(g: &Group, m: &Member, h: &Heartbeat) -> HeartbeatView {
    HeartbeatView {
        member: h.member.clone(),
        member_epoch: m.epoch,
        group_epoch: g.epoch,
        member_state: m.state,
        heartbeat_interval_ms: next_interval_ms(g, m),
        session_timeout_ms: m.session_advertised_ms,
        lease_ms: lease_ms(m.session_advertised_ms),
        assignment_revision: m.assignment_revision,
        assignment: None,
        pending_revocation: BTreeSet::new(),
        taken: BTreeSet::new(),
        topic_ids: BTreeMap::new(),
        keys: BTreeMap::new(),
        upcoming: BTreeMap::new(),
        accepts_load: g.balances_by_load(),
        waited_at_most_ms: h.wait_ms.min(wait_max_ms(m.session_advertised_ms)),
        notices: notices(g, m, h),
        accepts_stalled: true,
        // The caller knows these.
        accepts_statements: false,
        withheld: None,
    }
}

/// Why the heartbeat did not achieve what its sender may expect.
fn notices(g: &Group, m: &Member, h: &Heartbeat) -> Vec<Notice> {
    let revision = m.assignment_revision;
    let mut notices = Vec::new();
    if !has_metadata(m, h) {
        notices.push(Notice::MetadataIgnored { epoch: m.epoch, revision });
    }
    let unconfirmed = |(p, x): &(&Partition, &Pending)| match &h.owned {
        // A member that still uses a partition names it, and confirms later.
        Some(owned) => !owned.contains(*p),
        // A member may omit `owned` until it learns of the revocation.
        None => h.assignment_revision.0 == 0 || h.assignment_revision >= x.revoked_at,
    };
    let partitions = m.pending.iter().filter(unconfirmed).count() as u64;
    if partitions > 0 {
        notices.push(Notice::RevocationUnconfirmed { partitions, revision });
    }
    let missing: Vec<&TopicName> = missing_topics(g, &m.subscribed).collect();
    if !missing.is_empty() {
        let count = missing.len() as u64;
        let first = missing.into_iter().take(NAMED_MAX).cloned().collect();
        notices.push(Notice::MissingTopics { count, first });
    }
    if let Some(regex) = &m.regex
        && g.regexes.get(regex).is_some_and(|resolved| resolved.topics.is_empty())
    {
        notices.push(Notice::RegexMatchesNothing { regex: regex.clone() });
    }
    if g.keys_count() == 0 && m.subscribed.contains(keys_topic()) {
        notices.push(Notice::NoKeys);
    }
    if h.load.as_ref().is_some_and(|report| !report.is_valid()) {
        notices.push(Notice::LoadIgnored);
    }
    notices
}

/// Whether the member has the metadata that the heartbeat contains.
fn has_metadata(m: &Member, h: &Heartbeat) -> bool {
    let regex = h.subscribed_regex.as_ref().map(|r| Some(r).filter(|r| !r.is_empty()));
    h.subscribed_topics.as_ref().is_none_or(|t| *t == *m.subscribed)
        && regex.is_none_or(|r| r == m.regex.as_ref())
        && (h.assignor.is_none() || h.assignor == m.assignor)
        && (h.rack.is_none() || h.rack == m.rack)
        && (h.capacity.is_none() || h.capacity == m.capacity)
        && h.rebalance_timeout_ms.is_none_or(|t| t == m.rebalance_timeout_ms)
        && (h.instance_id.is_none() || h.instance_id == m.instance_id)
}

/// The upper bound of `wait_ms`: a third of the lease, at most 10 s.
fn wait_max_ms(session_advertised_ms: u64) -> u64 {
    (lease_ms(session_advertised_ms) / 3).min(10_000)
}

/// In a large group, a new epoch alone does not end a long poll. While members join, every response
/// would bring one, and be followed by the next heartbeat at once.
pub fn longest_wait_ms(h: &Heartbeat, v: &HeartbeatView, is_large: bool) -> Option<Millis> {
    let is_current = (h.epoch == v.member_epoch || is_large)
        && h.assignment_revision == v.assignment_revision
        && v.assignment.is_none();
    is_current.then_some(v.waited_at_most_ms)
}
