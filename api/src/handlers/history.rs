//! Handler of `GET /v1/groups/{group}/history`.

use crate::{
    backend::Backend,
    convert,
    error::ApiError,
    extract::{InPath, InQuery},
    group_request::request_group,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::extract::State;
use baton_api_types::{HistoryQuery, HistoryRecord, HistoryResponse, Moved};
use baton_coordinator::{
    command::{Command, Response},
    types::{config::Limits, history::READ_MAX, ids::GroupId},
};
use baton_node::GroupRead;

pub async fn get<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<HistoryQuery>,
) -> ReadResult {
    let size = node.read_size(&group, GroupRead::History).await;
    reader.respond(size, read(node, group, q)).await
}

async fn read<B: Backend>(node: B, group: String, q: HistoryQuery) -> Result<Payload, ApiError> {
    let partition = q.partition.as_deref().map(topic_and_number).transpose()?;
    let since = q.since.unwrap_or(0);
    let id = GroupId::from(group.as_str());
    // Only earlier records tell whether a member that is removed has owned the partition.
    let first = if partition.is_some() || q.key.is_some() { 0 } else { since };
    let key = q.key.as_deref().map(Into::into);
    let command = Command::History { since: first, key, until: q.until };
    let (records, has_gap) = match request_group(&node, group, command, None).await? {
        Response::History(records) => (records, false),
        Response::TruncatedHistory(records) => (records, true),
        _ => return Err(ApiError::unexpected_response()),
    };
    let (earlier, wanted) = records.split_at(records.partition_point(|r| r.revision < since));
    // Below feature level 7, only the number of records shows a gap.
    let truncated = has_gap && earlier.is_empty()
        || wanted.len() >= Limits::default().history_max
        || wanted.iter().map(|r| r.count_listed()).sum::<usize>() >= READ_MAX;
    let shortened_until = wanted.iter().rfind(|r| r.is_shortened).map(|r| r.revision);
    // `next` is based on the unfiltered records. Otherwise a client with a filter would get the
    // same records again.
    let next = wanted.last().map_or(since, |r| r.revision.saturating_add(1));
    let mut records: Vec<HistoryRecord> = records.into_iter().map(convert::history).collect();
    if let Some((topic, number)) = partition {
        keep_partition(&mut records, None, |m| m.topic == topic && m.partition == number);
    }
    if let Some(key) = &q.key {
        keep_partition(&mut records, Some(key), |m| m.key == q.key);
    }
    records.retain(|r| r.revision >= since);
    if q.member.is_some() {
        let names = |m: &Moved| m.from == q.member || m.to == q.member;
        records.retain(|r| r.member_id == q.member || r.moved.iter().chain(&r.planned).any(names));
    }
    Payload::json(&HistoryResponse {
        records,
        next,
        truncated,
        shortened_until,
        outages: node.outages(&id),
    })
}

/// Keeps the records that concern one partition, or may do so. That includes the removal of its
/// owner, which lists no move if the partition is held, or if the stored record is from 0.3.
fn keep_partition(
    records: &mut Vec<HistoryRecord>,
    key: Option<&String>,
    is_selected: impl Fn(&Moved) -> bool,
) {
    let mut owner: Option<String> = None;
    records.retain(|r| {
        let loses_owner = owner.take_if(|owner| r.removed_member() == Some(owner)).is_some();
        if let Some(last) = r.moved.iter().rfind(|m| is_selected(m)) {
            owner = last.to.clone();
            return true;
        }
        let is_named = key.is_some_and(|key| r.keys.contains(key));
        loses_owner || is_named || r.incomplete || r.planned.iter().any(&is_selected)
    });
}

fn topic_and_number(text: &str) -> Result<(&str, i32), ApiError> {
    let parts = text.rsplit_once(':').and_then(|(topic, n)| Some((topic, n.parse().ok()?)));
    parts.ok_or_else(|| ApiError::invalid_field("partition", "expected topic:number"))
}
