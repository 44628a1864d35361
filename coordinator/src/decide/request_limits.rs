//! The limits of every request, of all protocols: names, and the size of each text and list.
//!
//! A shard checks them before it queues a request. So nothing that is stored, sent to other nodes
//! or repeated in an error is larger than this, and a refused request changes nothing.

use super::{errors::check_assignor, regexes};
use crate::{
    command::{classic::*, *},
    consumer_protocol::{CONSUMER_PROTOCOL_TYPE, ConsumerProtocolSubscription},
    types::{
        classic::Opaque,
        config::Limits,
        ids::*,
        keys::{KEYS_MAX, VALUE_MAX},
        names::{NAME_MAX, check_id, check_topic_name},
        pools::MEMBER_POOLS_MAX,
        streams::Topology,
        topics::WEIGHT_MAX,
    },
};
use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Unbounded},
};

/// Maximum number of offsets in one commit over HTTP.
const OFFSETS_MAX: usize = 10_000;
/// Maximum number of offsets in one commit or fetch of a Kafka client, which cannot split them.
const KAFKA_OFFSETS_MAX: usize = 100_000;
/// Maximum number of partitions that a member reports to own.
const OWNED_MAX: usize = 1_000_000;
/// Maximum number of partitions that a member gives up at once.
const GIVE_UP_MAX: usize = 1_000;
/// The preparations that one heartbeat reports.
const PREPARED_MAX: usize = 1_000;
/// Maximum length of the reason for a join or leave, or for giving a partition up, bytes. Kafka
/// clients send up to 255 characters.
const REASON_MAX: usize = 1_024;
/// Maximum number of strategies that a classic member supports.
const STRATEGIES_MAX: usize = 100;
/// Maximum number of members that one request names. A higher limit for groups counts instead.
const MEMBERS_MAX: usize = 100_000;
/// Maximum size of a classic member's metadata for all its strategies, or of its assignment, bytes.
const OPAQUE_MAX: usize = 512 << 10;
/// Maximum size of the assignments of a generation, bytes.
const ASSIGNMENTS_MAX: usize = 16 << 20;
/// Maximum number of tasks that a Streams member reports.
const TASKS_MAX: usize = 100_000;
/// Maximum size of all texts of a topology, and of the tags of a member, bytes.
const TEXTS_MAX: usize = 1 << 20;

type Check = Result<(), GroupError>;

/// Checks the names and the sizes of a request.
pub fn check_request(group: &GroupId, command: &Command, limits: &Limits) -> Check {
    id("group", group.as_str())?;
    match command {
        Command::Heartbeat(h) => heartbeat(h, limits),
        Command::Leave(Leave { member, .. })
        | Command::RemoveMember { member }
        | Command::DeclareDead { member, .. } => id("member_id", member.as_str()),
        Command::ConsumerGroupHeartbeat(h) => consumer_heartbeat(h, limits),
        Command::StreamsHeartbeat(h) => streams_heartbeat(h, limits),
        Command::KafkaCommit(c) => {
            member_ids(&c.member, c.instance_id.as_ref())?;
            count("offsets", c.offsets.len(), KAFKA_OFFSETS_MAX)
        }
        Command::KafkaFetch(f) => {
            f.member.iter().try_for_each(|m| member_ids(m, None))?;
            count("partitions", f.partitions.as_ref().map_or(0, BTreeSet::len), KAFKA_OFFSETS_MAX)
        }
        Command::Commit(c) => commit(c),
        Command::FetchOffsets { topic: name, .. } => {
            name.iter().try_for_each(|t| topic("topic", t))
        }
        Command::DeleteOffsets { topic: name } => topic("topic", name),
        Command::Classic(c) => classic(c, limits),
        Command::Keys(c) => keys(c),
        Command::Plan(changes) => {
            selection(("without", &changes.without), ("without_racks", &changes.without_racks))?;
            plan(changes, limits)
        }
        Command::Drain(d) => selection(("members", &d.members), ("racks", &d.racks)),
        Command::Load { per_member: Some(load), .. } if !(load.is_finite() && *load > 0.0) => {
            Err(invalid("per_member", format!("{load} is not a number above 0")))
        }
        Command::Load { pool: name, .. } => name.iter().try_for_each(|name| pool("pool", name)),
        Command::DeleteGroup { .. }
        | Command::Repair
        | Command::Rebalance
        | Command::Pause { .. }
        | Command::Resume
        | Command::Describe
        | Command::DescribeStreams
        | Command::InheritEpoch { .. }
        | Command::IssueTicket(_)
        | Command::History { .. } => Ok(()),
    }
}

fn commit(commit: &Commit) -> Check {
    commit.member.iter().try_for_each(|m| id("member_id", m.member.as_str()))?;
    count("offsets", commit.offsets.len(), OFFSETS_MAX)?;
    commit.offsets.iter().try_for_each(|o| topic("offsets", &o.partition.topic))
}

fn keys(command: &KeysCommand) -> Check {
    match command {
        KeysCommand::Change(c) => keys_change(c),
        KeysCommand::DeleteGroup => Ok(()),
        KeysCommand::List { prefix, first, .. }
        | KeysCommand::ListRemoved { prefix, first, .. } => {
            text("prefix", prefix, NAME_MAX)?;
            text("page", first.as_str(), NAME_MAX)
        }
        KeysCommand::Commit { keys, commit: c } => {
            commit(c)?;
            keys.iter().try_for_each(|key| id("key", key.as_str()))
        }
        KeysCommand::FetchOffset { key } | KeysCommand::DeleteOffset { key } => {
            id("key", key.as_str())
        }
    }
}

fn keys_change(change: &KeysChange) -> Check {
    let field = if change.replaces { "keys" } else { "add" };
    count(field, change.add.len(), KEYS_MAX)?;
    count("remove", change.remove.len(), KEYS_MAX)?;
    change.remove.iter().try_for_each(|key| id("remove", key.as_str()))?;
    count("suspend", change.suspend.len(), NAMED_KEYS_MAX)?;
    count("resume", change.resume.len(), KEYS_MAX)?;
    change.suspend.iter().try_for_each(|key| id("suspend", key.as_str()))?;
    change.resume.iter().try_for_each(|key| id("resume", key.as_str()))?;
    text("reason", &change.reason, NAME_MAX)?;
    if let Some(key) = change.suspend.intersection(&change.resume).next() {
        return Err(invalid("suspend", format!("\"{key}\" is also being resumed")));
    }
    change.pools.values().try_for_each(|name| pool("pool", name))?;
    change.values.iter().try_for_each(|(key, text)| value(key, text.as_str()))?;
    change.add.iter().try_for_each(|(key, weight)| {
        id(field, key.as_str())?;
        let detail = match weight.filter(|w| !(1..=WEIGHT_MAX).contains(w)) {
            Some(w) => format!("the weight {w} of \"{key}\" is not in 1 to {WEIGHT_MAX}"),
            None if change.remove.contains(key) => format!("\"{key}\" is also being removed"),
            None => return Ok(()),
        };
        Err(invalid(field, detail))
    })
}

/// A value can become an environment variable, which cannot hold every character.
fn value(key: &KeyName, value: &str) -> Check {
    let problem = if value.len() > VALUE_MAX {
        format!("has {} bytes, and at most {VALUE_MAX} are allowed", value.len())
    } else if value.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r')) {
        "contains a control character other than a tab or a line end".into()
    } else {
        return Ok(());
    };
    id("key", key.as_str())?;
    Err(invalid("value", format!("the value of \"{key}\" {problem}")))
}

fn pool(field: &str, name: &PoolName) -> Check {
    check_topic_name(name.as_str()).map_err(|detail| invalid(field, detail))
}

/// Members that are selected by id and by rack.
fn selection(
    (ids_field, ids): (&str, &BTreeSet<MemberId>),
    (racks_field, racks): (&str, &BTreeSet<String>),
) -> Check {
    count(ids_field, ids.len(), MEMBERS_MAX)?;
    count(racks_field, racks.len(), MEMBERS_MAX)?;
    ids.iter().try_for_each(|m| id(ids_field, m.as_str()))?;
    racks.iter().try_for_each(|r| id(racks_field, r))
}

fn plan(changes: &PlanChanges, limits: &Limits) -> Check {
    count("partitions", changes.partitions.len(), limits.subscription_max)?;
    changes.partitions.keys().try_for_each(|t| topic("partitions", t))?;
    check_assignor(limits, changes.assignor.as_ref())
}

fn heartbeat(heartbeat: &Heartbeat, limits: &Limits) -> Check {
    id("member_id", heartbeat.member.as_str())?;
    heartbeat.instance_id.iter().try_for_each(|i| id("instance_id", i.as_str()))?;
    heartbeat.rack.iter().try_for_each(|r| id("rack", r))?;
    heartbeat.client.address.iter().try_for_each(|a| id("address", a))?;
    heartbeat.assignor.iter().try_for_each(|a| id("assignor", a))?;
    subscription(
        heartbeat.subscribed_topics.as_ref(),
        heartbeat.subscribed_regex.as_deref(),
        limits,
    )?;
    count("pools", heartbeat.profile.pools.len(), MEMBER_POOLS_MAX)?;
    heartbeat.profile.pools.iter().try_for_each(|name| pool("pools", name))?;
    count("give_up", heartbeat.give_up.len(), GIVE_UP_MAX)?;
    for (p, reason) in &heartbeat.give_up {
        topic("give_up", &p.topic)?;
        text("give_up", reason, REASON_MAX)?;
    }
    count("prepared", heartbeat.prepared.len(), PREPARED_MAX)?;
    for (p, report) in &heartbeat.prepared {
        topic("prepared", &p.topic)?;
        text("prepared", report.error.as_deref().unwrap_or_default(), REASON_MAX)?;
    }
    heartbeat.stalled.iter().try_for_each(|report| topic("stalled", &report.topic))?;
    let Some(owned) = &heartbeat.owned else { return Ok(()) };
    count("owned", owned.len(), OWNED_MAX)?;
    // Looks at one partition of each topic.
    let mut next = owned.first();
    while let Some(p) = next {
        topic("owned", &p.topic)?;
        let last = Partition::new(p.topic.clone(), i32::MAX);
        next = owned.range((Excluded(last), Unbounded)).next();
    }
    Ok(())
}

fn consumer_heartbeat(heartbeat: &ConsumerHeartbeat, limits: &Limits) -> Check {
    member_ids(&heartbeat.member, heartbeat.instance_id.as_ref())?;
    member_ids(&heartbeat.made_id, None)?;
    heartbeat.rack.iter().try_for_each(|r| id("rack_id", r))?;
    heartbeat.assignor.iter().try_for_each(|a| text("server_assignor", a, NAME_MAX))?;
    text("client_id", &heartbeat.client.id, NAME_MAX)?;
    text("client_host", &heartbeat.client.host, NAME_MAX)?;
    let owned = heartbeat.owned.iter().flat_map(|o| o.values()).map(BTreeSet::len).sum();
    count("topic_partitions", owned, OWNED_MAX)?;
    subscription(
        heartbeat.subscribed_topics.as_ref(),
        heartbeat.subscribed_regex.as_deref(),
        limits,
    )
}

fn streams_heartbeat(heartbeat: &StreamsHeartbeat, limits: &Limits) -> Check {
    member_ids(&heartbeat.member, heartbeat.instance_id.as_ref())?;
    heartbeat.rack.iter().try_for_each(|r| id("rack_id", r))?;
    text("client_id", &heartbeat.client.id, NAME_MAX)?;
    text("client_host", &heartbeat.client.host, NAME_MAX)?;
    let reported = [&heartbeat.active, &heartbeat.standby, &heartbeat.warmup]
        .into_iter()
        .flatten()
        .map(|l| l.len());
    let offsets = [&heartbeat.offsets, &heartbeat.end_offsets].into_iter().flatten().map(Vec::len);
    count("tasks", reported.chain(offsets).sum(), TASKS_MAX)?;
    let texts = heartbeat.process.iter().chain(heartbeat.endpoint.iter().map(|e| &e.host));
    texts.into_iter().try_for_each(|t| count("process_id", t.len(), NAME_MAX))?;
    let tags = heartbeat.tags.iter().flatten().map(|(k, v)| k.len() + v.len());
    count("client_tags", tags.sum(), TEXTS_MAX)?;
    heartbeat.topology.as_ref().map_or(Ok(()), |t| check_topology(t, limits))
}

fn check_topology(topology: &Topology, limits: &Limits) -> Check {
    let all = || topology.subtopologies.values();
    let topics = topology.topics();
    count("topics", topics.len(), limits.subscription_max)?;
    let sinks = all().flat_map(|s| &s.repartition_sinks);
    topics.iter().chain(sinks).try_for_each(|t| topic("topics", t))?;
    let internal = all().flat_map(|s| s.repartition_sources.values().chain(s.changelogs.values()));
    let configs = internal.flat_map(|t| &t.configs).map(|(k, v)| k.len() + v.len());
    let ids = topology.subtopologies.keys().map(String::len);
    let regexes = all().flat_map(|s| &s.source_regexes).map(String::len);
    count("topology", configs.chain(ids).chain(regexes).sum(), TEXTS_MAX)
}

fn subscription(
    topics: Option<&BTreeSet<TopicName>>,
    regex: Option<&str>,
    limits: &Limits,
) -> Check {
    regexes::check_length(regex.unwrap_or_default())
        .map_err(|detail| GroupError::InvalidRegex { detail })?;
    let Some(topics) = topics else { return Ok(()) };
    count("subscribed_topics", topics.len(), limits.subscription_max)?;
    topics.iter().try_for_each(|t| topic("subscribed_topics", t))
}

fn classic(command: &ClassicCommand, limits: &Limits) -> Check {
    let members_max = limits.classic.members_max.max(MEMBERS_MAX);
    match command {
        ClassicCommand::Join(j) => {
            member_ids(&j.member, j.instance_id.as_ref())?;
            text("client_id", &j.client_id, NAME_MAX)?;
            text("client_host", &j.client_host, NAME_MAX)?;
            text("protocol_type", &j.protocol_type, NAME_MAX)?;
            text("reason", j.reason.as_deref().unwrap_or_default(), REASON_MAX)?;
            count("protocols", j.protocols.len(), STRATEGIES_MAX)?;
            j.protocols.iter().try_for_each(|(name, _)| text("protocols", name, NAME_MAX))?;
            bytes("protocols", j.protocols.iter().map(|(_, metadata)| metadata), OPAQUE_MAX)?;
            let consumer = j.protocol_type == CONSUMER_PROTOCOL_TYPE;
            let embedded = j.protocols.iter().filter(|_| consumer);
            embedded.map(|(_, metadata)| metadata).try_for_each(embedded_subscription)
        }
        ClassicCommand::Sync(s) => {
            member_ids(&s.member, s.instance_id.as_ref())?;
            text("protocol_type", s.protocol_type.as_deref().unwrap_or_default(), NAME_MAX)?;
            text("protocol_name", s.protocol.as_deref().unwrap_or_default(), NAME_MAX)?;
            count("assignments", s.assignments.len(), members_max)?;
            s.assignments.iter().try_for_each(|(member, assignment)| {
                member_ids(member, None)?;
                bytes("assignments", [assignment], OPAQUE_MAX)
            })?;
            bytes("assignments", s.assignments.values(), ASSIGNMENTS_MAX)
        }
        ClassicCommand::Heartbeat(b) => member_ids(&b.member, b.instance_id.as_ref()),
        ClassicCommand::Leave(leavers) => {
            count("members", leavers.len(), members_max)?;
            leavers.iter().try_for_each(|l| {
                member_ids(&l.member, l.instance_id.as_ref())?;
                text("reason", l.reason.as_deref().unwrap_or_default(), REASON_MAX)
            })
        }
        ClassicCommand::Commit(c) => {
            member_ids(&c.member, c.instance_id.as_ref())?;
            count("offsets", c.offsets.len(), KAFKA_OFFSETS_MAX)
        }
    }
}

/// Checks the subscription in the metadata of a classic consumer. Other metadata is passed on
/// unread.
fn embedded_subscription(metadata: &Opaque) -> Check {
    let Ok(s) = ConsumerProtocolSubscription::decode(&metadata.0) else { return Ok(()) };
    text("rack", s.rack.as_deref().unwrap_or_default(), NAME_MAX)?;
    s.topics.iter().try_for_each(|t| text("topics", t.as_str(), NAME_MAX))
}

/// The ids of a Kafka member. A member that has no id yet sends an empty one.
fn member_ids(member: &MemberId, instance: Option<&InstanceId>) -> Check {
    if !member.as_str().is_empty() {
        id("member_id", member.as_str())?;
    }
    instance.map_or(Ok(()), |i| id("instance_id", i.as_str()))
}

fn id(field: &str, name: &str) -> Check {
    check_id(name).map_err(|detail| invalid(field, detail))
}

fn topic(field: &str, name: &TopicName) -> Check {
    if name.is_keys() {
        return Ok(());
    }
    check_topic_name(name.as_str()).map_err(|detail| invalid(field, detail))
}

fn text(field: &str, text: &str, max: usize) -> Check {
    if text.len() <= max {
        return Ok(());
    }
    Err(invalid(field, format!("at most {max} bytes are allowed, not {}", text.len())))
}

fn bytes<'a>(field: &str, parts: impl IntoIterator<Item = &'a Opaque>, max: usize) -> Check {
    let size: usize = parts.into_iter().map(|part| part.0.len()).sum();
    if size <= max {
        return Ok(());
    }
    Err(invalid(field, format!("at most {max} bytes are allowed, not {size}")))
}

fn count(field: &str, items: usize, max: usize) -> Check {
    if items <= max {
        return Ok(());
    }
    Err(GroupError::LimitReached { limit: field.into(), max: max as u64 })
}

fn invalid(field: &str, detail: String) -> GroupError {
    GroupError::Invalid { field: field.into(), detail }
}
