//! The response to a heartbeat.

use crate::{
    command::*,
    decide::{sessions::next_interval_ms, topics::missing_topics},
    types::{config::lease_ms, ids::*, keys::keys_topic, state::*, upcoming::Preparation},
};
use std::collections::{BTreeMap, BTreeSet};

/// The response to an accepted heartbeat.
pub fn heartbeat_view(group: &Group, member: &Member, heartbeat: &Heartbeat) -> HeartbeatView {
    let current =
        heartbeat.epoch > 0 && heartbeat.assignment_revision == member.assignment_revision;
    // A join replaces the member's grants without revoking them all (`safety.md` 55).
    let is_difference = heartbeat.differences && heartbeat.assignment_revision >= member.joined_at;
    let grants: Option<BTreeMap<Partition, FencingToken>> =
        (!current).then(|| match is_difference {
            true => member.granted_since(heartbeat.assignment_revision),
            false => member.assigned.iter().map(|(p, x)| (p.clone(), x.token)).collect(),
        });
    let upcoming = if current { BTreeMap::new() } else { upcoming(group, member) };
    let partitions: Vec<&Partition> =
        grants.iter().flat_map(BTreeMap::keys).chain(upcoming.keys()).collect();
    let topic_ids = partitions
        .chunk_by(|a, b| a.topic == b.topic)
        .filter_map(|part| group.topics.get(&part[0].topic).map(|t| (part[0].topic.clone(), t.id)))
        .collect();
    let (taken, revoking): (Vec<_>, Vec<_>) =
        member.pending.keys().partition(|p| member.taken(p).is_some());
    let (taken, revoking) = (taken.into_iter(), revoking.into_iter());
    let keys = group.key_names(partitions.into_iter());
    let values = grants.as_ref().map(|grants| new_values(group, member, grants, heartbeat));
    let (assignment, granted) = if is_difference { (None, grants) } else { (grants, None) };
    HeartbeatView {
        assignment_count: granted.as_ref().map(|_| member.assigned.len() as u64),
        assignment,
        granted,
        pending_revocation: revoking.cloned().collect(),
        taken: taken.cloned().collect(),
        topic_ids,
        keys,
        values: values.unwrap_or_default(),
        upcoming,
        ..brief_heartbeat_view(group, member, heartbeat)
    }
}

/// A value is fixed for a grant or a preparation, so the member needs it only until it has applied
/// the revision that brought it.
fn new_values(
    group: &Group,
    member: &Member,
    grants: &BTreeMap<Partition, FencingToken>,
    heartbeat: &Heartbeat,
) -> BTreeMap<i32, KeyValue> {
    let Some(table) = group.keys.as_ref().filter(|table| table.value_bytes() > 0) else {
        return BTreeMap::new();
    };
    let granted = grants.keys().map(|p| (p, member.assigned[p].granted_at));
    let asked = member.upcoming.iter().map(|(p, preparation, _)| (p, preparation.id));
    granted
        .chain(asked)
        .filter(|(p, since)| p.topic.is_keys() && *since > heartbeat.assignment_revision)
        .filter_map(|(p, _)| Some((p.partition, table.value(p.partition)?.clone())))
        .collect()
}

fn upcoming(group: &Group, member: &Member) -> BTreeMap<Partition, UpcomingView> {
    let view = |(p, x, is_standby): (&Partition, &Preparation, bool)| {
        let from = group.serving_member(p).and_then(|(_, owner)| owner.client.address.clone());
        (p.clone(), UpcomingView { id: x.id, is_standby, from })
    };
    member
        .upcoming
        .iter()
        .filter(|(p, ..)| group.preparation(member, p).is_some())
        .map(view)
        .collect()
}

/// The response without partitions.
pub fn brief_heartbeat_view(
    group: &Group,
    member: &Member,
    heartbeat: &Heartbeat,
) -> HeartbeatView {
    HeartbeatView {
        member: heartbeat.member.clone(),
        member_epoch: member.epoch,
        group_epoch: group.epoch,
        member_state: member.state,
        heartbeat_interval_ms: next_interval_ms(group, member),
        session_timeout_ms: member.session_advertised_ms,
        lease_ms: lease_ms(member.session_advertised_ms),
        assignment_revision: member.assignment_revision,
        assignment: None,
        granted: None,
        assignment_count: None,
        pending_revocation: BTreeSet::new(),
        taken: BTreeSet::new(),
        topic_ids: BTreeMap::new(),
        keys: BTreeMap::new(),
        values: BTreeMap::new(),
        upcoming: BTreeMap::new(),
        accepts_load: group.balances_by_load(),
        waited_at_most_ms: heartbeat.wait_ms.min(wait_max_ms(member.session_advertised_ms)),
        notices: notices(group, member, heartbeat),
        accepts_stalled: true,
        // The caller knows these.
        accepts_statements: false,
        accepts_differences: false,
        withheld: None,
    }
}

/// Why the heartbeat did not achieve what its sender may expect.
fn notices(group: &Group, member: &Member, heartbeat: &Heartbeat) -> Vec<Notice> {
    let revision = member.assignment_revision;
    let mut notices = Vec::new();
    if !has_metadata(member, heartbeat) {
        notices.push(Notice::MetadataIgnored { epoch: member.epoch, revision });
    }
    let unconfirmed = |(p, x): &(&Partition, &Pending)| match &heartbeat.owned {
        // A member that still uses a revoked partition lists it in `owned`, and confirms the
        // revocation later. With `obeys_taken`, it need not list one that it believes to keep.
        Some(owned) => {
            !owned.contains(*p)
                && (!heartbeat.obeys_taken || heartbeat.assignment_revision >= x.revoked_at)
        }
        // A member may omit `owned` until it learns of the revocation.
        None => {
            heartbeat.assignment_revision.0 == 0 || heartbeat.assignment_revision >= x.revoked_at
        }
    };
    let partitions = member.pending.iter().filter(unconfirmed).count() as u64;
    if partitions > 0 {
        notices.push(Notice::RevocationUnconfirmed { partitions, revision });
    }
    let missing: Vec<&TopicName> = missing_topics(group, &member.subscribed).collect();
    if !missing.is_empty() {
        let count = missing.len() as u64;
        let first = missing.into_iter().take(NAMED_MAX).cloned().collect();
        notices.push(Notice::MissingTopics { count, first });
    }
    if let Some(regex) = &member.regex
        && group.regexes.get(regex).is_some_and(|resolved| resolved.topics.is_empty())
    {
        notices.push(Notice::RegexMatchesNothing { regex: regex.clone() });
    }
    if group.keys_count() == 0 && member.subscribed.contains(keys_topic()) {
        notices.push(Notice::NoKeys);
    }
    if heartbeat.load.as_ref().is_some_and(|report| !report.is_valid()) {
        notices.push(Notice::LoadIgnored);
    }
    notices
}

/// Whether the member has the metadata that the heartbeat contains.
fn has_metadata(member: &Member, heartbeat: &Heartbeat) -> bool {
    let regex = heartbeat.subscribed_regex.as_ref().map(|r| Some(r).filter(|r| !r.is_empty()));
    heartbeat.subscribed_topics.as_ref().is_none_or(|t| *t == *member.subscribed)
        && regex.is_none_or(|r| r == member.regex.as_ref())
        && (heartbeat.assignor.is_none() || heartbeat.assignor == member.assignor)
        && (heartbeat.rack.is_none() || heartbeat.rack == member.rack)
        && (heartbeat.capacity.is_none() || heartbeat.capacity == member.capacity)
        && heartbeat.rebalance_timeout_ms.is_none_or(|t| t == member.rebalance_timeout_ms)
        && (heartbeat.instance_id.is_none() || heartbeat.instance_id == member.instance_id)
}

/// The upper bound of `wait_ms`: a third of the lease, at most 10 s.
fn wait_max_ms(session_advertised_ms: u64) -> u64 {
    (lease_ms(session_advertised_ms) / 3).min(10_000)
}

/// In a large group, a new epoch alone does not end a long poll. While members join, every response
/// would bring one, and be followed by the next heartbeat at once.
pub fn longest_wait_ms(
    heartbeat: &Heartbeat,
    view: &HeartbeatView,
    is_large: bool,
) -> Option<Millis> {
    let is_current = (heartbeat.epoch == view.member_epoch || is_large)
        && heartbeat.assignment_revision == view.assignment_revision
        && view.assignment.is_none();
    is_current.then_some(view.waited_at_most_ms)
}
