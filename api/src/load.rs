//! The handler for the measured load of a group.

use crate::{
    backend::Backend,
    convert,
    error::ApiError,
    extract::{InPath, InQuery},
    group_request::{request_group, require_level},
    json::Json,
};
use axum::extract::State;
use baton_api_types::{GroupLoad, LoadQuery, Problem, code};
use baton_coordinator::{
    command::{Command, Response},
    load::SLOT_MS,
    types::encoding::FeatureLevel,
};

pub async fn of_group<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InQuery(LoadQuery { per_member, key }): InQuery<LoadQuery>,
) -> Result<Json<GroupLoad>, ApiError> {
    require_level(&node, FeatureLevel::V0_3)?;
    let command = Command::Load { per_member, key: key.map(Into::into) };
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
    Ok(Json(convert::load::group(*view)))
}
