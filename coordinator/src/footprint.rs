//! Estimates the memory that replicated state takes, for the state budget (`safety.md` 39).
//!
//! The estimate of a group is a sum of parts, and each record changes few of them. So replay and
//! drafts follow it at a cost that does not depend on the size of the group. It is never stored, and
//! replay decides nothing by it.

use crate::{
    command::classic::ClassicCommand,
    records::{ClassicRecord, Record, only_offsets},
    types::{
        classic::Opaque,
        ids::*,
        keys::keys_topic,
        shared::Shared,
        sizes::{ENTRY_BYTES, of_offset, of_text},
        state::{Group, Member},
        streams::Topology,
        topics::{Layout, MetaCommand, Metadata},
    },
};
use std::collections::BTreeSet;

/// A partition in the target, in the owner map and with its member.
pub const PARTITION_BYTES: u64 = 512;
/// A member with its timers, without its texts.
pub const MEMBER_BYTES: u64 = 1_024;
const GROUP_BYTES: u64 = 2_048;
/// A set of names that is not empty.
const SET_BYTES: u64 = 256;

/// The estimated size of a group in bytes. Its removed keys do not count, because they give way.
pub fn of_group(group: &Group) -> u64 {
    let offsets: u64 = group.offsets.values().map(|o| of_offset(o.metadata.as_str())).sum();
    let regexes: u64 = group.regexes.keys().map(|r| Part::Regex(r).bytes(group)).sum();
    let suspended: u64 = group.suspensions().map(|(n, _)| Part::Suspension(n).bytes(group)).sum();
    let keys = Part::Keys.bytes(group) + suspended;
    counted(group) + of_members(group) + offsets + regexes + keys + Part::Topics.bytes(group)
}

/// The part of [`of_group`] that the members take.
pub fn of_members(group: &Group) -> u64 {
    let classic = group.as_classic().into_iter().flat_map(|c| c.members.keys());
    group.members.keys().chain(classic).map(|id| Part::Member(id).bytes(group)).sum()
}

/// The part of [`of_group`] that tombstones and fingerprints take.
pub fn of_former_members(group: &Group) -> u64 {
    let fingerprints = group.claimants.as_ref().map_or(0, |all| size_of_val(&all[..]));
    (group.fenced.len() + group.departed.len()) as u64 * 2 * ENTRY_BYTES + fingerprints as u64
}

/// The number of partitions that take memory: those in the target, or those with an owner.
pub fn partitions(group: &Group) -> u64 {
    group.target.values().map(|set| set.len()).sum::<usize>().max(group.owners.len()) as u64
}

/// The number of partitions of the subscribed topics.
pub fn subscribed_partitions(group: &Group) -> u64 {
    group.topics.values().map(|t| t.partitions as u64).sum()
}

/// By how many bytes the group has grown through these records.
pub fn change(before: Option<&Group>, after: Option<&Group>, records: &[Record]) -> i64 {
    let mut parts: BTreeSet<Part> = records.iter().flat_map(Part::changed_by).collect();
    let only_offsets = only_offsets(records);
    // A record that releases a removed key frees it, with its offset.
    if let Some((old, new)) =
        before.zip(after).filter(|(old, _)| old.keys.is_some() && !only_offsets)
    {
        let freed = old.offsets.differences(&new.offsets, |_, _| true);
        parts.extend(freed.map(|(p, _)| Part::offset(p)).chain([Part::Keys, Part::Topics]));
    }
    let is_all = parts.contains(&Part::All);
    let size = |g: &Group| match is_all {
        true => of_group(g),
        false => {
            let counted = if only_offsets { 0 } else { counted(g) };
            counted + parts.iter().map(|part| part.bytes(g)).sum::<u64>()
        }
    };
    after.map_or(0, size) as i64 - before.map_or(0, size) as i64
}

/// The size of what a record changes in a group, without partitions.
pub fn of_changed(group: Option<&Group>, record: &Record) -> u64 {
    group.map_or(0, |g| Part::changed_by(record).map(|part| part.bytes(g)).sum())
}

/// By how many bytes a request grows a classic group. Such a request cannot be tried on a draft.
pub fn classic_growth(group: Option<&Group>, command: &ClassicCommand) -> u64 {
    let classic = group.and_then(|g| g.as_classic());
    match command {
        ClassicCommand::Join(j) => {
            let holder = j.instance_id.as_ref().and_then(|i| classic?.static_members.get(i));
            let known = classic.and_then(|c| c.members.get(holder.unwrap_or(&j.member)));
            let before = known.map_or(0, |m| MEMBER_BYTES + of_protocols(&m.protocols));
            let new_group = if group.is_none() { GROUP_BYTES } else { 0 };
            (new_group + MEMBER_BYTES + of_protocols(&j.protocols)).saturating_sub(before)
        }
        ClassicCommand::Sync(s) if !s.assignments.is_empty() => {
            let members = classic.iter().flat_map(|c| c.members.values());
            let before: usize = members.map(|m| m.assignment.0.len()).sum();
            let after: usize = s.assignments.values().map(|a| a.0.len()).sum();
            after.saturating_sub(before) as u64
        }
        _ => 0,
    }
}

/// By how many bytes the metadata has grown from one image to another. Empty metadata takes none.
pub fn metadata_change(before: &Metadata, after: &Metadata) -> i64 {
    let of_own_parts = |image: &Metadata, other: &Metadata| {
        let topics = image.topics.differences(&other.topics, |_, _| true);
        let settings = image.group_configs.differences(&other.group_configs, |_, _| true);
        let layouts = image.layouts.differences(&other.layouts, Shared::is_same);
        topics.map(|(name, _)| of_topic(name)).sum::<u64>()
            + settings.map(|(group, _)| of_settings(group)).sum::<u64>()
            + layouts.map(|(_, layout)| of_layout(layout)).sum::<u64>()
    };
    of_own_parts(after, before) as i64 - of_own_parts(before, after) as i64
}

/// By how many bytes a command grows the metadata.
pub fn metadata_growth(image: &Metadata, command: &MetaCommand) -> u64 {
    let topic = |name: &TopicName| if image.topics.contains_key(name) { 0 } else { of_topic(name) };
    let layout = |name: &TopicName, new: &Layout| {
        of_layout(new).saturating_sub(image.layouts.get(name).map_or(0, |old| of_layout(old)))
    };
    match command {
        MetaCommand::DeclareTopic { name, .. } => topic(name),
        MetaCommand::SetLayout { name, layout: new } => layout(name, new),
        MetaCommand::FollowTopic { name, others, .. } => {
            let each = others.iter().map(|t| topic(&t.name) + layout(&t.name, &t.layout));
            topic(name) + each.sum::<u64>()
        }
        MetaCommand::SetGroupConfig { group, settings } => {
            let is_new = !image.group_configs.contains_key(group);
            if is_new && settings.values().any(Option::is_some) { of_settings(group) } else { 0 }
        }
        MetaCommand::CreateCluster { .. }
        | MetaCommand::RegisterDirectory { .. }
        | MetaCommand::DeleteTopic { .. }
        | MetaCommand::RaiseFeatureLevel { .. } => 0,
    }
}

/// A part of a group. Only `All` overlaps with the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    All,
    Member(&'a MemberId),
    Offset(&'a TopicName, i32),
    /// The table without its suspensions.
    Keys,
    Suspension(i32),
    Regex(&'a str),
    Topics,
}

impl<'a> Part<'a> {
    fn offset(partition: &'a Partition) -> Self {
        Part::Offset(&partition.topic, partition.partition)
    }

    fn changed_by(record: &'a Record) -> impl Iterator<Item = Part<'a>> {
        let change = if let Record::Keys(change) = record { Some(change) } else { None };
        let put = change.iter().flat_map(|change| &change.put).map(|(number, ..)| number);
        let numbers = Vec::from_iter(put.chain(change.iter().flat_map(|c| &c.removed)).copied());
        let of_key = |number| [Part::Offset(keys_topic(), number), Part::Suspension(number)];
        Self::named_by(record).into_iter().flatten().chain(numbers.into_iter().flat_map(of_key))
    }

    /// The parts other than those of single keys.
    fn named_by(record: &'a Record) -> [Option<Part<'a>>; 2] {
        use ClassicRecord as C;
        let one = |part| [Some(part), None];
        let replaced =
            |old, new| [Some(Part::Member(old)), (old != new).then_some(Part::Member(new))];
        match record {
            Record::Created
            | Record::Deleted
            | Record::Suspended { .. }
            | Record::OffsetsRemoved { .. }
            | Record::OffsetsExpired { .. } => one(Part::All),
            Record::Keys(_) => [Some(Part::Keys), Some(Part::Topics)],
            Record::Joined(j) => one(Part::Member(&j.member)),
            Record::MemberUpdated { member, .. } | Record::Removed { member, .. } => {
                one(Part::Member(member))
            }
            Record::Replaced(r) => replaced(&r.old, &r.new),
            Record::Offset(o) => one(Part::offset(&o.partition)),
            Record::Regex { regex, .. } => one(Part::Regex(regex)),
            Record::Topics { .. } => one(Part::Topics),
            Record::Classic(c) => match &**c {
                C::Joined { member, .. }
                | C::Removed { member, .. }
                | C::MemberProtocolChanged { member, .. } => one(Part::Member(member)),
                C::Replaced { old, new } => replaced(old, new),
                C::Opened { .. }
                | C::Closed
                | C::Preparing
                | C::Generation { .. }
                | C::Upgraded { .. }
                | C::Downgraded(_)
                | C::Assigned { .. } => one(Part::All),
            },
            Record::RemovedKeysExpired { .. } | Record::KeyHistory(_) => [None, None],
            // These change only what `counted` covers.
            Record::Session { .. }
            | Record::Reconciled(_)
            | Record::StaticMemberLeft { .. }
            | Record::Instance { .. }
            | Record::Regranted { .. }
            | Record::HoldReleased { .. }
            | Record::Epoch { .. }
            | Record::EpochInherited { .. }
            | Record::RebalanceCompleted
            | Record::Target { .. }
            | Record::TargetChanged(_)
            | Record::Upcoming(_)
            | Record::Prepared(_)
            | Record::Unseen { .. }
            | Record::Seen { .. }
            | Record::Config { .. }
            | Record::History(_)
            | Record::Quarantined { .. }
            | Record::Repaired
            | Record::Paused(_)
            | Record::Resumed
            | Record::Claimants { .. }
            | Record::TombstonesExpired(_)
            | Record::DeclaredDead { .. }
            | Record::Abandoned { .. }
            | Record::PlaceTaken { .. }
            | Record::Draining { .. } => [None, None],
        }
    }

    fn bytes(self, group: &Group) -> u64 {
        match self {
            Part::All => of_group(group),
            Part::Member(id) => {
                let classic = group.as_classic().and_then(|c| c.members.get(id));
                let classic = classic.map_or(0, |m| {
                    MEMBER_BYTES + of_protocols(&m.protocols) + m.assignment.0.len() as u64
                });
                classic + group.members.get(id).map_or(0, |m| of_member(m))
            }
            Part::Offset(topic, number) => {
                let offset = group.offsets.get(&Partition::new(topic.clone(), number));
                offset.map_or(0, |o| of_offset(o.metadata.as_str()))
            }
            Part::Keys => group.keys.as_ref().map_or(0, |table| table.bytes()),
            Part::Suspension(number) => {
                let suspension = group.keys.as_ref().and_then(|table| table.suspended.get(&number));
                suspension.map_or(0, |s| ENTRY_BYTES + of_text(&s.reason))
            }
            Part::Regex(regex) => {
                group.regexes.get(regex).map_or(0, |r| of_text(regex) + of_names(&r.topics))
            }
            Part::Topics => {
                let streams = group.as_streams().map_or(0, |s| of_topology(&s.topology));
                streams + group.topics.keys().map(of_topic).sum::<u64>()
            }
        }
    }
}

/// What follows from the lengths of the group's maps.
fn counted(group: &Group) -> u64 {
    // At most one for each partition. The members are not searched, and moves end soon.
    let standbys = group.config.standby_replicas * ENTRY_BYTES;
    GROUP_BYTES + partitions(group) * (PARTITION_BYTES + standbys) + of_former_members(group)
}

fn of_member(member: &Member) -> u64 {
    let classic = member.as_classic().map_or(0, |c| of_protocols(&c.protocols));
    let tags = member.as_streams().into_iter().flat_map(|s| &s.metadata.tags);
    let tags: u64 = tags.map(|(key, value)| of_text(key) + of_text(value)).sum();
    MEMBER_BYTES
        + of_names(&member.subscribed)
        + member.regex.as_deref().map_or(0, of_text)
        + member.profile.pools.iter().map(|pool| of_text(pool.as_str())).sum::<u64>()
        + classic
        + tags
}

fn of_topology(topology: &Topology) -> u64 {
    let each = topology.subtopologies.iter().map(|(id, s)| {
        let internal = s.repartition_sources.iter().chain(&s.changelogs).map(|(name, t)| {
            let configs = t.configs.iter().map(|(key, value)| of_text(key) + of_text(value));
            of_topic(name) + configs.sum::<u64>()
        });
        let sets = [&s.sources, &s.repartition_sinks].into_iter().chain(&s.copartitioned);
        let sets = sets.map(|names| SET_BYTES + of_names(names));
        of_text(id) + internal.chain(sets).sum::<u64>()
    });
    each.sum()
}

fn of_layout(layout: &Layout) -> u64 {
    let zones =
        |set: &BTreeSet<String>| SET_BYTES + set.iter().map(|zone| of_text(zone)).sum::<u64>();
    layout.zones.iter().map(zones).sum::<u64>() + 4 * layout.weights.len() as u64
}

fn of_protocols(protocols: &[(String, Opaque)]) -> u64 {
    protocols.iter().map(|(name, metadata)| of_text(name) + metadata.0.len() as u64).sum()
}

/// Several maps have an entry for each topic.
fn of_topic(name: &TopicName) -> u64 {
    2 * of_text(name.as_str())
}

fn of_settings(group: &GroupId) -> u64 {
    SET_BYTES + of_text(group.as_str())
}

fn of_names(names: &BTreeSet<TopicName>) -> u64 {
    names.iter().map(|name| of_text(name.as_str())).sum()
}
