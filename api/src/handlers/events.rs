//! Handler of `GET /v1/events`: a stream of server-sent events.

use crate::{
    backend::{Backend, Event},
    caller::{Caller, Connection},
    convert,
    error::ApiError,
    extract::InQuery,
    outdated::mark_if_outdated,
    stopping::Stopping,
};
use axum::{
    Extension,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse, Sse, sse},
};
use baton_api_types::{ChangeEvent, EventsQuery, GroupDeletedEvent, Problem, code};
use baton_coordinator::types::ids::GroupId;
use baton_node::{Pool, Replicas};
use baton_security::Role;
use futures_util::StreamExt;
use std::{
    future::pending,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Maximum number of open streams of a node.
const STREAMS_MAX: usize = 256;

/// Limits the open streams, by principal or else by address.
#[derive(Clone, Default)]
pub struct Slots(Arc<OnceLock<Arc<Pool<String>>>>);
impl Slots {
    /// A stream is never idle, so streams get at most a quarter of the node's connections.
    fn pool(&self, connections: Option<&Pool>) -> &Arc<Pool<String>> {
        let max = connections.map_or(STREAMS_MAX, |pool| (pool.max / 4).clamp(1, STREAMS_MAX));
        self.0.get_or_init(|| Pool::new(max, Duration::ZERO))
    }
}

/// Each event is read when the connection can take it, so a slow client needs no buffer. It misses
/// what the node does not keep any more, and gets the event `reset`.
pub async fn stream<B: Backend>(
    State(node): State<B>,
    Extension(slots): Extension<Slots>,
    stopping: Option<Extension<Stopping>>,
    connection: Option<Extension<Connection>>,
    caller: Caller,
    headers: HeaderMap,
    InQuery(q): InQuery<EventsQuery>,
) -> Result<impl IntoResponse, ApiError> {
    if let Some(group) = &q.group {
        caller.require(Role::Read, group)?;
    }
    let Extension(connection) = connection.unwrap_or_default();
    let pool = slots.pool(connection.pool.as_deref());
    // A stream that is closed for another client continues elsewhere, at its last event.
    let address = connection.address.map(|address| address.ip().to_string());
    let client = caller.authenticated_name().map(String::from).or(address);
    let slot = pool.take(client.clone(), pool.count(client) + 2).await.ok_or_else(|| {
        let detail = format!("the node has reached its limit of {} event streams", pool.max);
        Problem::new(code::TOO_MANY_CONNECTIONS, detail).at_limit("event streams").after(5_000)
    })?;
    let last_id = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let since = last_id.map(String::from).or(q.since).filter(|id| !id.is_empty());
    let group = q.group.map(GroupId::from);
    let mark =
        mark_if_outdated(&node, group.clone().map_or(Replicas::AllShards, Replicas::ShardOf));
    let events = node.events(group, since).map(move |(event, position)| {
        to_sse(visible_to(&caller, event)).map(|event| event.id(position))
    });
    let stopped = async move {
        match stopping {
            Some(Extension(stopping)) => stopping.wait().await,
            None => pending().await,
        }
    };
    let evicted = Box::pin(async move { slot.evicted().await });
    // Proxies that know this header do not collect the events.
    Ok((
        [("x-accel-buffering", "no")],
        mark,
        Sse::new(events.take_until(Box::pin(stopped)).take_until(evicted)),
    ))
}

/// A hidden event still advances the position and keeps the connection open.
fn visible_to(caller: &Caller, event: Event) -> Event {
    let group = match event {
        Event::Change(ref group, _) | Event::GroupDeleted(ref group) => group,
        Event::Group(ref item) => &item.group,
        Event::Cluster(view) => return Event::Cluster(Box::new(caller.filter_cluster(*view))),
        Event::Reset | Event::Idle => return event,
    };
    if caller.visible_groups().contains(group.as_str()) { event } else { Event::Idle }
}

fn to_sse(event: Event) -> Result<sse::Event, axum::Error> {
    let named = |name: &str| sse::Event::default().event(name);
    match event {
        Event::Change(group, record) => {
            let (group, record) = (group.to_string(), convert::history(record));
            named("change").json_data(ChangeEvent { group, record })
        }
        Event::Group(item) => named("group").json_data(convert::group_summary(item)),
        Event::GroupDeleted(group) => {
            named("group").json_data(GroupDeletedEvent { group: group.to_string(), deleted: true })
        }
        Event::Cluster(cluster) => named("cluster").json_data(cluster),
        Event::Reset => Ok(named("reset").data("{}")),
        Event::Idle => Ok(sse::Event::default().comment("keep-alive")),
    }
}
