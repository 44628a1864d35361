//! Free partitions that wait because their next owner is releasing others. A Kafka member revokes
//! before it is assigned anything (KIP-848). An HTTP member waits only for room under its maximum.

use super::{delay::Delay, held};
use crate::{focus::Focus, output::add_partition, warm};
use baton_api_types::{GroupView, MemberState, MemberType, MemberView, TopicPartitions};
use std::collections::BTreeMap;

/// The partitions that each member's release blocks.
pub fn by_member(g: &GroupView) -> BTreeMap<&str, Delay<'_>> {
    let owners = warm::owners(g);
    let held = held(g);
    let mut blocked: BTreeMap<&str, Delay> = BTreeMap::new();
    for member in g.members.iter().filter(|member| must_release_first(member)) {
        for (topic, number, key) in each_partition(&member.target) {
            if !owners.contains_key(&(topic, number)) && !held.contains(&(topic, number)) {
                blocked.entry(&member.member_id).or_default().add(topic, number, key);
            }
        }
    }
    blocked
}

/// Follows [`Focus::narrow`]. Drops the blocked partitions that are out of focus, and restores the
/// releases that block the others.
pub fn narrow(part: &mut GroupView, whole: &GroupView, focus: &Focus) {
    let owners = warm::owners(whole);
    for member in part.members.iter_mut().filter(|member| must_release_first(member)) {
        let target = std::mem::take(&mut member.target);
        for (topic, number, key) in each_partition(&target) {
            let is_in_focus =
                focus.has_member(&member.member_id) && focus.has_partition(topic, number, key);
            if is_in_focus || owners.contains_key(&(topic, number)) {
                add_partition(&mut member.target, topic, number, key);
            }
        }
    }
    let blockers: Vec<String> = by_member(part).into_keys().map(String::from).collect();
    part.stuck_because.retain(|stuck| !blockers.contains(&stuck.member_id));
    let releases = whole.stuck_because.iter().filter(|stuck| blockers.contains(&stuck.member_id));
    part.stuck_because.extend(releases.cloned());
}

fn must_release_first(member: &MemberView) -> bool {
    match member.kind {
        MemberType::Http => {
            let is_stable = member.member_state == MemberState::Stable;
            member.max_partitions.is_some() && !(is_stable && member.pending_revocation.is_empty())
        }
        _ => member.member_state == MemberState::UnrevokedPartitions,
    }
}

/// The topic, number and key of each partition.
fn each_partition(all: &[TopicPartitions]) -> impl Iterator<Item = (&str, i32, Option<&str>)> {
    all.iter().flat_map(|topic| {
        topic.partitions.iter().enumerate().map(|(index, number)| {
            (topic.topic.as_str(), *number, topic.keys.get(index).map(String::as_str))
        })
    })
}
