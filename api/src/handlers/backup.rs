//! `GET /v1/backup`: the records of a shard, or the topics and settings.
//!
//! The records of a shard come from one copy of its state, which shares the groups with the shard.
//! They are written while the client reads them, so a large response takes little memory.

use crate::{
    backend::Backend,
    error::ApiError,
    extract::InQuery,
    identity::not_created,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::{body::Bytes, extract::State};
use baton_api_types::{
    BackupCount, BackupKey, BackupOffset, BackupQuery, BackupRecord, BackupSuspension, TopicLayout,
    hex128,
};
use baton_coordinator::types::{
    ids::{GroupId, Partition},
    keys::key_partition,
    state::{CommittedOffset, Group, ShardState},
    topics::{Layout, Metadata},
};
use baton_node::ReadPurpose;
use std::sync::Arc;

/// Maximum number of offsets or keys in one record.
const OFFSETS_PER_RECORD: usize = 1_000;
/// The memory that a backup takes at most: its list of groups, and one record in two forms.
const HELD_MAX: usize = 16 << 20;

pub async fn get<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InQuery(q): InQuery<BackupQuery>,
) -> ReadResult {
    let size = node.state_bytes().min(HELD_MAX);
    reader.with_purpose(ReadPurpose::Backup).respond(size, read(node, q, size)).await
}

async fn read<B: Backend>(node: B, q: BackupQuery, held_bytes: usize) -> Result<Payload, ApiError> {
    let image = node.metadata();
    if image.cluster_id == 0 {
        return Err(not_created());
    }
    let mut records: Box<dyn Iterator<Item = BackupRecord> + Send> = match q.shard {
        Some(shard) if shard >= image.shards => {
            let detail = format!("{shard} is not in 0 to {}", image.shards - 1);
            return Err(ApiError::invalid_field("shard", detail));
        }
        Some(shard) => Box::new(shard_records(shard, node.shard_state(shard).await?)),
        None => Box::new(metadata_records(node.fresh_metadata().await?)),
    };
    let (mut count, mut owes_count) = (0, q.count);
    let lines = std::iter::from_fn(move || match records.next() {
        Some(record) => {
            count += 1;
            Some(line(&record))
        }
        None => std::mem::take(&mut owes_count).then(|| line(&BackupCount { count })),
    });
    let chunks = Box::new(lines);
    Ok(Payload { content_type: "application/x-ndjson", length: None, held_bytes, chunks })
}

fn line(record: &impl serde::Serialize) -> Bytes {
    let mut line = serde_json::to_vec(record).expect("a record can be written as JSON");
    line.push(b'\n');
    line.into()
}

/// The topics, ordered by name, and then the settings.
pub fn metadata_records(image: Arc<Metadata>) -> impl Iterator<Item = BackupRecord> + Send {
    let topics: Vec<_> = image.topics.keys().cloned().collect();
    let groups: Vec<_> = image.group_configs.keys().cloned().collect();
    let settings = image.clone();
    let topics = topics.into_iter().map(move |name| BackupRecord::Topic {
        topic_id: hex128(image.topics[&name].id),
        partitions: image.topics[&name].partitions,
        layout: image.layouts.get(&name).map(|layout| topic_layout(layout)),
        topic: name.into(),
    });
    topics.chain(groups.into_iter().map(move |group| {
        let overrides = settings.group_configs[&group].iter();
        BackupRecord::Settings {
            settings: overrides.map(|(s, v)| (s.name().to_string(), *v)).collect(),
            group: group.into(),
        }
    }))
}

fn topic_layout(l: &Layout) -> TopicLayout {
    TopicLayout {
        zones: l.zones.iter().map(|z| z.iter().cloned().collect()).collect(),
        weights: l.weights.clone(),
    }
}

/// The counters of a shard, and then the keys and offsets of its groups.
pub fn shard_records(shard: u16, state: ShardState) -> impl Iterator<Item = BackupRecord> + Send {
    let groups = || state.groups.values();
    let longest = state.groups.iter().map(|(id, g)| (longest_session(g), id)).max();
    let totals = BackupRecord::Shard {
        shard,
        last_token: state.last_token,
        group_epoch: groups().map(|g| g.epoch).max().unwrap_or(0),
        session_timeout_ms: longest.map_or(0, |(session_ms, _)| session_ms),
        session_group: longest.map(|(_, id)| id.to_string()),
    };
    let of_groups = state.groups.into_iter().flat_map(|(id, g)| {
        let offsets = offset_records(id.clone(), g.clone());
        key_records(id, g).chain(offsets)
    });
    std::iter::once(totals).chain(of_groups)
}

/// The longest session that a member of the group has, or that a new one gets.
fn longest_session(g: &Group) -> u64 {
    let members = g.members.values().map(|m| m.session_enforced_ms);
    let holds = g.holds.values().map(|h| h.enforced_session_ms);
    members.chain(holds).chain([g.config.session_timeout_ms]).max().unwrap_or(0)
}

/// The keys that are not removed, with their offsets and manual suspensions.
fn key_records(group: GroupId, g: Arc<Group>) -> impl Iterator<Item = BackupRecord> + Send {
    let numbers: Vec<i32> = g.keys.iter().flat_map(|table| table.live_numbers()).collect();
    let mut numbers = numbers.into_iter();
    std::iter::from_fn(move || {
        let key = |number| {
            let table = g.keys.as_ref()?;
            let (key, p) = (table.live(number)?, key_partition(number));
            let offset = g.offsets.get(&p).map(|o| backup_offset(&p, o));
            let manual = g.suspension(&p).filter(|s| s.until_ms.is_none()).cloned();
            let suspended =
                manual.map(|s| BackupSuspension { at_ms: s.at_ms, by: s.by, reason: s.reason });
            Some(BackupKey {
                key: key.name.to_string(),
                weight: key.weight,
                offset,
                suspended,
                value: table.value(number).map(ToString::to_string),
                pool: table.pools().get(&number).map(ToString::to_string),
            })
        };
        let keys: Vec<_> = numbers.by_ref().take(OFFSETS_PER_RECORD).filter_map(key).collect();
        (!keys.is_empty()).then(|| BackupRecord::Keys { group: group.to_string(), keys })
    })
}

/// The offsets of topics. A record has those of one topic with one id.
fn offset_records(group: GroupId, g: Arc<Group>) -> impl Iterator<Item = BackupRecord> + Send {
    let mut next = g.offsets.keys().next().cloned();
    std::iter::from_fn(move || {
        let rest = g.offsets.iter_from(&next.take()?).filter(|(p, _)| !p.topic.is_keys());
        let mut rest = rest.peekable();
        let (first, id) = rest.peek().map(|(p, o)| (*p, o.topic_id))?;
        let mut offsets = Vec::new();
        while offsets.len() < OFFSETS_PER_RECORD
            && let Some((p, o)) = rest.next_if(|(p, o)| p.topic == first.topic && o.topic_id == id)
        {
            offsets.push(backup_offset(p, o));
        }
        next = rest.next().map(|(p, _)| p.clone());
        let (group, topic) = (group.to_string(), first.topic.to_string());
        Some(BackupRecord::Offsets { group, topic, topic_id: hex128(id), offsets })
    })
}

fn backup_offset(p: &Partition, o: &CommittedOffset) -> BackupOffset {
    BackupOffset {
        partition: p.partition,
        offset: o.offset,
        metadata: o.metadata.to_string(),
        leader_epoch: o.leader_epoch,
    }
}
