//! Handlers of `/v1/groups/{group}/offsets`: commit, fetch, delete.

use crate::{
    backend::Backend,
    caller::Caller,
    convert,
    error::ApiError,
    extract::{InBody, InPath, InQuery},
    group_request::{request_group, request_group_at},
    json::Json,
    metadata::current_revision,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::extract::State;
use baton_api_types::*;
use baton_coordinator::{
    command::{self as core, Command, CommitMember, KeysCommand, Response},
    types::ids::{FencingToken, KeyName, MemberId, Partition, TopicName},
    types::keys::key_partition,
};
use baton_node::GroupRead;

pub async fn commit<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InQuery(query): InQuery<MetaQuery>,
    InBody(b, _claim): InBody<CommitRequest>,
) -> Result<Json<CommitResponse>, ApiError> {
    let mut member = commit_member(b.member_id, b.incarnation, b.commit_seq)?;
    match &mut member {
        Some(member) => member.incarnation = caller.bind(member.incarnation),
        None => caller.require_admin("set offsets", &group)?,
    }
    let keys: Vec<KeyName> =
        b.offsets.iter().flat_map(|o| o.key.as_deref()).map(Into::into).collect();
    let offsets = b
        .offsets
        .into_iter()
        .enumerate()
        .map(|(i, o)| commit_offset(i, o, member.is_some(), !keys.is_empty()))
        .collect::<Result<_, _>>()?;
    let mut timeout_ms = b.timeout_ms;
    let query = match &member {
        // A member's fencing token already ties its commit to the topic that it was granted.
        Some(_) => MetaQuery::default(),
        None if !keys.is_empty() => query,
        // A leader that has not learned of a topic's recreation would store the offsets for the old
        // topic, and drop them afterwards (`safety.md` 23).
        None => {
            let (current, left_ms) = current_revision(&node, timeout_ms).await?;
            timeout_ms = Some(left_ms);
            MetaQuery { min_meta_revision: query.min_meta_revision.max(Some(current)) }
        }
    };
    let commit = core::Commit { member, offsets };
    let command = match keys.is_empty() {
        true => Command::Commit(commit),
        false => Command::Keys(KeysCommand::Commit { keys: keys.clone(), commit }),
    };
    match request_group_at(&node, group, command, query, timeout_ms).await? {
        Response::Committed(results) => {
            let mut keys = keys.into_iter().map(String::from);
            let one = |(p, r): (Partition, Result<(), core::CommitError>)| CommitResult {
                topic: p.topic.to_string(),
                partition: p.partition,
                key: keys.next(),
                code: r.err().map(|e| convert::commit_code(e).to_string()),
            };
            Ok(Json(CommitResponse { results: results.into_iter().map(one).collect() }))
        }
        _ => Err(ApiError::unexpected_response()),
    }
}

/// The member that commits; None for an administrator, who sets none of the three fields.
fn commit_member(
    member_id: Option<String>,
    incarnation: Option<String>,
    commit_seq: Option<u64>,
) -> Result<Option<CommitMember>, ApiError> {
    let missing = match (member_id, incarnation, commit_seq) {
        (None, None, None) => return Ok(None),
        (Some(member), Some(incarnation), Some(commit_seq)) => {
            return Ok(Some(CommitMember {
                member: MemberId::from(member),
                incarnation: convert::incarnation(&incarnation)?,
                commit_seq,
            }));
        }
        (None, ..) => "member_id",
        (_, None, _) => "incarnation",
        (_, _, None) => "commit_seq",
    };
    Err(ApiError::invalid_field(
        missing,
        "a member sets member_id, incarnation and commit_seq; an administrator sets none of them",
    ))
}

fn commit_offset(
    index: usize,
    o: CommitOffset,
    by_member: bool,
    by_key: bool,
) -> Result<core::CommitOffset, ApiError> {
    let partition = match (o.topic, o.partition, &o.key) {
        (Some(topic), Some(number), None) if !by_key => Partition::new(topic, number),
        (None, None, Some(_)) => key_partition(0),
        (topic, ..) => {
            let field = if by_key { "key" } else { topic.map_or("topic", |_| "partition") };
            let detail = "each offset needs topic and partition, or each one needs only a key";
            return Err(ApiError::invalid_field(&format!("offsets[{index}].{field}"), detail));
        }
    };
    let token = match (o.token, by_member) {
        (Some(token), true) => FencingToken(token),
        (None, false) => FencingToken(0),
        (None, true) => {
            return Err(ApiError::invalid_field(
                &format!("offsets[{index}].token"),
                "a member must send the partition's fencing token",
            ));
        }
        (Some(_), false) => {
            return Err(ApiError::invalid_field(
                &format!("offsets[{index}].token"),
                "it requires member_id, incarnation and commit_seq",
            ));
        }
    };
    Ok(core::CommitOffset {
        partition,
        token,
        offset: o.offset,
        metadata: o.metadata.unwrap_or_default(),
        leader_epoch: o.leader_epoch,
    })
}

pub async fn fetch<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<OffsetsQuery>,
) -> ReadResult {
    if q.partition.is_some() && q.topic.is_none() {
        return Err(ApiError::invalid_field("topic", "it is required together with partition"));
    }
    let command = match (q.key, q.topic.map(TopicName::from)) {
        (None, topic) => Command::FetchOffsets { topic, partition: q.partition },
        (Some(key), None) => Command::Keys(KeysCommand::FetchOffset { key: key.into() }),
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid_field("key", "it cannot be combined with topic"));
        }
    };
    let size = match command {
        Command::FetchOffsets { partition: None, .. } => {
            node.read_size(&group, GroupRead::Offsets).await
        }
        _ => 0,
    };
    let read = async move {
        match request_group(&node, group, command, None).await? {
            // An `OffsetsResponse`. Escapes can make the metadata six times as long.
            Response::Offsets(found) => Payload::json_list("offsets", found, convert::offset),
            _ => Err(ApiError::unexpected_response()),
        }
    };
    reader.respond(size, read).await
}

pub async fn delete<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<DeleteOffsetsQuery>,
) -> Result<Json<DeleteOffsetsResponse>, ApiError> {
    let command = match (q.topic, q.key) {
        (Some(topic), None) => Command::DeleteOffsets { topic: topic.into() },
        (None, Some(key)) => Command::Keys(KeysCommand::DeleteOffset { key: key.into() }),
        _ => return Err(ApiError::invalid_field("topic", "set either topic or key")),
    };
    match request_group(&node, group, command, None).await? {
        Response::OffsetsDeleted { count } => Ok(Json(DeleteOffsetsResponse { count })),
        _ => Err(ApiError::unexpected_response()),
    }
}
