//! Handlers of `/v1/groups/{group}/members/{member}`: heartbeat, leave, removal.

use crate::{
    backend::Backend,
    caller::{Caller, Connection},
    convert,
    error::ApiError,
    extract::{InBody, InPath, InQuery},
    group_request::request_group_as,
    json::Json,
    limits::{LARGE_BODY_MAX, time_limits},
};
use axum::{Extension, extract::State, http::StatusCode};
use baton_api_types::{HeartbeatRequest, HeartbeatResponse, LeaveQuery, MetaQuery};
use baton_coordinator::{
    command::{Command, Heartbeat, Leave, Request, Response},
    types::ids::{
        AssignmentRevision, GroupId, Incarnation, InstanceId, MemberId, PoolName, TopicName,
    },
    types::keys::keys_topic,
    types::state::ClientInfo,
    types::upcoming::Profile,
};
use baton_security::Claim;
use std::collections::BTreeSet;

pub async fn heartbeat<B: Backend>(
    State(node): State<B>,
    connection: Option<Extension<Connection>>,
    caller: Caller,
    InPath((group, member)): InPath<(String, String)>,
    InQuery(q): InQuery<MetaQuery>,
    InBody(b, claim): InBody<HeartbeatRequest, LARGE_BODY_MAX>,
) -> Result<Json<HeartbeatResponse>, ApiError> {
    let capacity = b.capacity.map(check_capacity).transpose()?;
    let pools = pools(b.pools, b.keys)?;
    let (budget_ms, deadline) = time_limits(b.timeout_ms, b.wait_ms);
    let (group, member) = (GroupId::from(group), MemberId::from(member));
    let connection = connection.map(|Extension(c)| c);
    let watched = connection.as_ref().filter(|_| b.wait_ms > 0);
    let poll = watched.and_then(|c| {
        let (poll, on_abort) = node.watch_poll(&group, &member)?;
        c.on_abort.set(on_abort);
        Some(poll)
    });
    let host = connection.filter(|_| b.member_epoch == 0).and_then(|c| c.address);
    let host = host.map(|address| address.ip().to_canonical().to_string()).unwrap_or_default();
    let command = Heartbeat {
        member,
        incarnation: caller.bind(convert::incarnation(&b.incarnation)?),
        epoch: b.member_epoch,
        predecessor_dead: b.predecessor_dead,
        authenticated: caller.is_authenticated(),
        instance_id: b.instance_id.map(InstanceId::from),
        rack: b.rack,
        capacity,
        rebalance_timeout_ms: b.rebalance_timeout_ms,
        subscribed_topics: subscription(b.subscribed_topics, b.keys || b.singleton)?,
        subscribed_regex: b.subscribed_regex,
        assignor: b.assignor,
        owned: b.owned.map(convert::owned),
        assignment_revision: AssignmentRevision(b.assignment_revision.unwrap_or(0)),
        wait_ms: b.wait_ms,
        client: ClientInfo { id: String::new(), host, address: b.address },
        obeys_taken: b.obeys_taken,
        differences: b.differences,
        leaving_ms: b.leaving_ms,
        give_up: convert::give_up(b.give_up),
        singleton: b.singleton,
        profile: Profile { prepares: b.prepares, max_partitions: b.max_partitions, pools },
        hands_over: b.handing_over,
        prepared: convert::upcoming::reports(b.prepared),
        poll,
        stalled: convert::health::reports(b.stalled),
        load: b.load.map(|report| convert::load::report(report).into()),
    };
    let request = Request {
        group,
        command: Command::Heartbeat(command),
        budget_ms: Some(budget_ms),
        min_meta_revision: q.min_meta_revision.unwrap_or(0),
        principal: None,
        change_ticket: None,
    };
    let mut claim = Some(claim);
    let response = tokio::select! { biased;
        response = node.request(request, deadline) => response?,
        never = Claim::release_when_parked(&mut claim), if b.wait_ms > 0 => match never {},
    };
    match response {
        Response::Heartbeat(view) => Ok(Json(convert::heartbeat(view))),
        _ => Err(ApiError::unexpected_response()),
    }
}

fn check_capacity(capacity: u64) -> Result<u32, ApiError> {
    u32::try_from(capacity).map_err(|_| {
        ApiError::invalid_field("capacity", format!("{capacity} is not in the range 0 to 1000000"))
    })
}

fn pools(names: Option<Vec<String>>, keys: bool) -> Result<BTreeSet<PoolName>, ApiError> {
    let Some(names) = names else { return Ok(BTreeSet::new()) };
    if names.is_empty() || !keys {
        return Err(ApiError::invalid_field("pools", "it requires `keys`, and at least one name"));
    }
    Ok(names.into_iter().map(PoolName::from).collect())
}

/// Only a member that sets `keys` gets keys. Any other member would not know their names, and would
/// fence them by number.
fn subscription(
    topics: Option<Vec<String>>,
    keys: bool,
) -> Result<Option<BTreeSet<TopicName>>, ApiError> {
    if topics.is_none() && !keys {
        return Ok(None);
    }
    let mut topics: BTreeSet<_> = topics.into_iter().flatten().map(TopicName::from).collect();
    if keys {
        topics.insert(keys_topic().clone());
    } else if topics.contains(keys_topic()) {
        let detail = "@keys is not a topic: set the `keys` option (client libraries 0.3 and later)";
        return Err(ApiError::invalid_field("subscribed_topics", detail));
    }
    Ok(Some(topics))
}

/// Leave (`incarnation` and `assignment_revision`) or removal by an administrator (`force` or
/// `dead`). Other combinations are errors.
pub async fn delete<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath((group, member)): InPath<(String, String)>,
    InQuery(q): InQuery<LeaveQuery>,
) -> Result<StatusCode, ApiError> {
    let member = MemberId::from(member);
    let is_static = q.static_member == Some(true);
    let command = match (q.force.unwrap_or(false), &q.incarnation, q.assignment_revision) {
        _ if q.dead == Some(true) => {
            let incarnation = dead_incarnation(&q)?;
            let action = format!("declare member {member} dead (incarnation {incarnation})");
            caller.require_admin(&action, &group)?;
            Command::DeclareDead { member, incarnation }
        }
        (true, ..) if is_static => {
            return Err(ApiError::invalid_field(
                "static",
                "it applies only to a leaving member; it cannot be combined with force=true",
            ));
        }
        (true, None, None) => {
            caller.require_admin(&format!("remove member {member}"), &group)?;
            Command::RemoveMember { member }
        }
        (true, ..) => {
            return Err(ApiError::invalid_field(
                "force",
                "it cannot be combined with incarnation or assignment_revision",
            ));
        }
        (false, Some(i), Some(r)) => Command::Leave(Leave {
            member,
            incarnation: caller.bind(convert::incarnation(i)?),
            assignment_revision: AssignmentRevision(r),
            is_static,
        }),
        (false, Some(_), None) => {
            return Err(ApiError::invalid_field(
                "assignment_revision",
                "it is required together with incarnation",
            ));
        }
        (false, None, _) => {
            return Err(ApiError::invalid_field(
                "incarnation",
                "a leave requires incarnation and assignment_revision; to remove a member as an \
                 administrator, set force=true",
            ));
        }
    };
    match request_group_as(&caller, &node, group, command).await? {
        Response::Left | Response::Removed => Ok(StatusCode::NO_CONTENT),
        _ => Err(ApiError::unexpected_response()),
    }
}

/// The caller has read the incarnation from a description, so it is already bound to its principal.
fn dead_incarnation(q: &LeaveQuery) -> Result<Incarnation, ApiError> {
    if q.assignment_revision.is_some() || q.static_member == Some(true) {
        let detail = "it cannot be combined with assignment_revision or static";
        return Err(ApiError::invalid_field("dead", detail));
    }
    let Some(incarnation) = &q.incarnation else {
        let detail = "it is required with dead=true; GET /v1/groups/{group} shows it";
        return Err(ApiError::invalid_field("incarnation", detail));
    };
    convert::incarnation(incarnation)
}
