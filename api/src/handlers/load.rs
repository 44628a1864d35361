//! The handler for the measured load of a group.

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
use baton_api_types::{LoadQuery, Problem, code};
use baton_coordinator::{
    command::{Command, Response},
    load::SLOT_MS,
};
use baton_node::GroupRead;

pub async fn of_group<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<LoadQuery>,
) -> ReadResult {
    let size = node.read_size(&group, GroupRead::Partitions).await;
    reader.respond(size, read(node, group, q)).await
}

async fn read<B: Backend>(node: B, group: String, q: LoadQuery) -> Result<Payload, ApiError> {
    let LoadQuery { per_member, key, pool } = q;
    let command =
        Command::Load { per_member, key: key.map(Into::into), pool: pool.map(Into::into) };
    let Response::Load(view) = request_group(&node, group, command, None).await? else {
        return Err(ApiError::unexpected_response());
    };
    // An autoscaler keeps its workers after an error, and would stop them after a 0.
    if per_member.is_some() && view.members_needed.is_none() {
        let why =
            view.problems.first().map_or("a minute of measurements is required", |p| &p.detail);
        let detail = format!("the group's load is unknown: {why}");
        return Err(Problem::new(code::UNAVAILABLE, detail).after(SLOT_MS).into());
    }
    Payload::json(&convert::load::group(*view))
}
