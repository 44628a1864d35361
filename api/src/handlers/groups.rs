//! Handlers of `/v1/groups`: list, describe, delete, repair, rebalance, pause, resume, drain, plan,
//! assignment, settings.

use crate::{
    backend::Backend,
    caller::Caller,
    convert,
    error::ApiError,
    extract::{InBody, InPath, InQuery},
    group_request::{request_group, request_group_as, request_group_at},
    json::Json,
    limits::PAGE_MAX,
    metadata::{WithRevision, change_metadata, with_revision},
    outdated::{OutdatedMark, mark_if_outdated},
    page::paginate,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::{extract::State, http::StatusCode};
use baton_api_types::*;
use baton_coordinator::types::pause::PAUSE_MAX_MS;
use baton_coordinator::{
    command::{Command, Drain, GroupView as View, KeysCommand, Listing, Response},
    types::ids::{GroupId, MemberId},
    types::{
        config::Setting,
        topics::{MetaCommand, Metadata},
    },
};
use baton_node::{GroupPage, GroupRead, ITEM_BYTES, Replicas};

pub async fn list<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    reader: Reader,
    InQuery(q): InQuery<ListQuery>,
) -> (OutdatedMark, ReadResult) {
    let mark = mark_if_outdated(&node, Replicas::AllShards);
    let page = GroupPage {
        after: q.page.map(GroupId::from),
        prefixes: caller.visible_prefixes(q.prefix.unwrap_or_default()),
        state: q.state.map(convert::core_group_state),
        classic: q.kind.map(|kind| kind == GroupType::Classic),
        limit: PAGE_MAX + 1,
    };
    let size = node.estimated_groups().min(PAGE_MAX) * ITEM_BYTES;
    let read = async move {
        let found = node.list_groups(page).await?;
        let groups = found.groups.into_iter().map(convert::group_summary);
        Payload::json(&paginate(groups, |g| &g.group, found.as_of_index))
    };
    (mark, reader.respond(size, read).await)
}

/// The topology of a Kafka Streams application. None if the group has ended meanwhile.
async fn topology<B: Backend>(node: &B, view: &View) -> Result<Option<StreamsView>, ApiError> {
    let group = view.group.to_string();
    match request_group(node, group, Command::DescribeStreams, None).await {
        Ok(Response::StreamsGroup(v)) => Ok(Some(convert::streams::topology(*v, &view.partitions))),
        Ok(_) => Err(ApiError::unexpected_response()),
        Err(e) if e.has_code(code::UNKNOWN_GROUP) => Ok(None),
        Err(e) => Err(e),
    }
}

async fn view<B: Backend>(node: &B, group: String, q: DescribeQuery) -> Result<View, ApiError> {
    let command = q.key.map_or(Command::Describe, |key| {
        let (prefix, listing) = (String::new(), Listing::Description);
        Command::Keys(KeysCommand::List { prefix, first: key.into(), limit: 1, listing })
    });
    let at = MetaQuery { min_meta_revision: q.min_meta_revision };
    match request_group_at(node, group, command, at, None).await? {
        Response::Group(view) => Ok(*view),
        _ => Err(ApiError::unexpected_response()),
    }
}

pub async fn describe<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<DescribeQuery>,
) -> ReadResult {
    let size = node.read_size(&group, GroupRead::Partitions).await;
    reader.respond(size, description(node, group, q)).await
}

async fn description<B: Backend>(
    node: B,
    group: String,
    q: DescribeQuery,
) -> Result<Payload, ApiError> {
    let view = match view(&node, group.clone(), q).await {
        Err(e)
            if e.has_code(code::UNKNOWN_GROUP)
                && node.upstream_has_group(group.as_str().into()).await =>
        {
            let detail = format!(
                "Kafka has group {group}, but Baton does not coordinate it: its consumers call \
                 assign(), or it has yet to migrate. `kafka-consumer-groups --describe` shows it"
            );
            return Err(ApiError::new(code::UNKNOWN_GROUP, detail));
        }
        view => view?,
    };
    let streams = if view.is_streams { topology(&node, &view).await? } else { None };
    Payload::json(&GroupView { streams, ..convert::group(view) })
}

pub async fn assignment<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<DescribeQuery>,
) -> ReadResult {
    let size = node.read_size(&group, GroupRead::Partitions).await;
    let read = async move {
        let View { partitions, keys, .. } = view(&node, group, q).await?;
        let partitions = partitions.into_iter().map(|o| convert::owner(o, &keys)).collect();
        Payload::json(&AssignmentResponse { partitions })
    };
    reader.respond(size, read).await
}

pub async fn delete<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<DeleteGroupQuery>,
) -> Result<StatusCode, ApiError> {
    let force = q.force.unwrap_or(false);
    let command = if q.keys == Some(true) && !force {
        Command::Keys(KeysCommand::DeleteGroup)
    } else {
        Command::DeleteGroup { force }
    };
    match request_group(&node, group, command, None).await? {
        Response::Deleted => Ok(StatusCode::NO_CONTENT),
        _ => Err(ApiError::unexpected_response()),
    }
}

/// Lifts the quarantine of a group.
pub async fn repair<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
) -> Result<StatusCode, ApiError> {
    match request_group_as(&caller, &node, group, Command::Repair).await? {
        Response::Repaired => Ok(StatusCode::NO_CONTENT),
        _ => Err(ApiError::unexpected_response()),
    }
}

/// Starts a rebalance although nothing has changed.
pub async fn rebalance<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
) -> Result<Json<RebalanceResponse>, ApiError> {
    match request_group_as(&caller, &node, group, Command::Rebalance).await? {
        Response::RebalanceStarted { epoch } => Ok(Json(RebalanceResponse { group_epoch: epoch })),
        _ => Err(ApiError::unexpected_response()),
    }
}

/// Pauses rebalancing. New members then wait, and members that return get their partitions back.
pub async fn pause<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InBody(PauseRequest { for_ms }, _claim): InBody<PauseRequest>,
) -> Result<Json<PauseResponse>, ApiError> {
    let response = request_group_as(&caller, &node, group, Command::Pause { for_ms }).await;
    let range = OutOfRange { value: for_ms, min: 1, max: PAUSE_MAX_MS };
    match response.map_err(|e| e.with_range("for_ms", range))? {
        Response::Paused { remaining_ms } => {
            Ok(Json(PauseResponse { paused_for_ms: remaining_ms }))
        }
        _ => Err(ApiError::unexpected_response()),
    }
}

pub async fn resume<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
) -> Result<StatusCode, ApiError> {
    match request_group_as(&caller, &node, group, Command::Resume).await? {
        Response::Paused { .. } => Ok(StatusCode::NO_CONTENT),
        _ => Err(ApiError::unexpected_response()),
    }
}

/// Lets members hand their partitions over while they run.
pub async fn drain<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InBody(r, _claim): InBody<DrainRequest>,
) -> Result<Json<DrainResponse>, ApiError> {
    let members = r.members.into_iter().map(MemberId::from).collect();
    let racks = r.racks.into_iter().collect();
    set_draining(&caller, &node, group, Drain { members, racks, draining: true }).await
}

pub async fn drain_member<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath((group, member)): InPath<(String, String)>,
) -> Result<Json<DrainResponse>, ApiError> {
    let members = [MemberId::from(member)].into();
    set_draining(&caller, &node, group, Drain { members, draining: true, ..Drain::default() }).await
}

pub async fn end_drain<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath((group, member)): InPath<(String, String)>,
) -> Result<Json<DrainResponse>, ApiError> {
    let members = [MemberId::from(member)].into();
    set_draining(&caller, &node, group, Drain { members, draining: false, ..Drain::default() })
        .await
}

async fn set_draining<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    drain: Drain,
) -> Result<Json<DrainResponse>, ApiError> {
    match request_group_as(caller, node, group, Command::Drain(drain)).await? {
        Response::Drained { members } => {
            Ok(Json(DrainResponse { members: members.into_iter().map(String::from).collect() }))
        }
        _ => Err(ApiError::unexpected_response()),
    }
}

/// Computes what would move if the group changed.
pub async fn plan<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
    InBody(changes, _claim): InBody<PlanRequest>,
) -> ReadResult {
    let added: usize = changes.partitions.values().map(|count| *count.max(&0) as usize).sum();
    let size = node.read_size(&group, GroupRead::Partitions).await + added * ITEM_BYTES;
    let command = Command::Plan(convert::plan_changes(changes));
    let read = async move {
        match request_group(&node, group, command, None).await? {
            Response::Plan(plan) => Payload::json(&convert::plan(*plan)),
            _ => Err(ApiError::unexpected_response()),
        }
    };
    reader.respond(size, read).await
}

pub async fn config<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
) -> Result<Json<GroupConfig>, ApiError> {
    Ok(Json(convert::config(&node.fresh_metadata().await?.effective_config(&GroupId::from(group)))))
}

/// Each setting with its default and its range, and whether the group overrides it.
pub async fn settings<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
) -> Result<Json<SettingList>, ApiError> {
    let (image, group) = (node.fresh_metadata().await?, GroupId::from(group));
    let defaults = Metadata::default();
    let view = |setting: Setting| SettingView {
        name: setting.name().into(),
        value: image.sets(&group, setting).then(|| image.effective_config(&group).get(setting)),
        default: defaults.effective_config(&group).get(setting),
        kafka_default: (setting == Setting::SessionTimeout)
            .then(|| defaults.kafka_session_ms(&group)),
        min: *setting.range().start(),
        max: *setting.range().end(),
        choices: setting.choices().iter().map(|name| name.to_string()).collect(),
    };
    Ok(Json(SettingList { settings: Setting::all().map(view).collect() }))
}

/// Writes only the settings in the patch, so that concurrent patches do not undo each other.
pub async fn patch_config<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InBody(patch, _claim): InBody<GroupConfigPatch>,
) -> Result<WithRevision<Json<GroupConfig>>, ApiError> {
    let group = GroupId::from(group);
    let image = change_metadata(
        &node,
        MetaCommand::SetGroupConfig { group: group.clone(), settings: convert::patch(&patch)? },
    )
    .await?;
    Ok(with_revision(&image, Json(convert::config(&image.effective_config(&group)))))
}
