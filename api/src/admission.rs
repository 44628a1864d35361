//! Lets requests wait for their turns, as the table of operations says.

use crate::{
    backend::{Backend, BackendError},
    caller::Connection,
    operations::{self, Waits},
};
use axum::{
    extract::{MatchedPath, Request},
    http::{Method, StatusCode},
};
use baton_coordinator::types::ids::GroupId;
use baton_node::{Line, Permit, Work};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A connection repeats a probe or a rejected request if it sends the next one within this time.
const REPEATED_WITHIN: Duration = Duration::from_millis(500);

/// How one request waits.
pub struct Turn {
    waits: Waits,
    path: &'static str,
    /// When its connection last got the response to a probe or a rejected request.
    last_unpaced: Option<Arc<Mutex<Option<Instant>>>>,
}

impl Turn {
    pub fn of(request: &Request) -> Turn {
        let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let method = if is_read { "get" } else { request.method().as_str() };
        let (waits, path) = match route.map(|route| operations::find(method, route)) {
            Some(Some(operation)) => (operation.waits, operation.path),
            // The dashboard's files share a line.
            Some(None) if is_read => (Waits::AsStatus, "/"),
            Some(None) | None => (Waits::IfRepeated, ""),
        };
        let connection = request.extensions().get::<Connection>();
        Turn { waits, path, last_unpaced: connection.map(|c| c.last_unpaced.clone()) }
    }

    /// Waits for the turn of an authorized request.
    pub async fn admit<B: Backend>(
        &self,
        node: &B,
        group: Option<&GroupId>,
    ) -> Result<Permit, BackendError> {
        let (work, line) = match self.waits {
            Waits::AsRead => (Work::Read, group.cloned().map_or(Line::Named("reads"), Line::Group)),
            Waits::AsStatus => (Work::Status, Line::Named(self.path)),
            Waits::InNode | Waits::IfRepeated => return Ok(Permit::default()),
        };
        node.admit(work, line).await
    }

    /// Delays the response to a request that has had no turn, if its connection keeps sending such
    /// requests.
    pub async fn slow_down_repetition<B: Backend>(&self, node: &B, status: StatusCode) {
        let is_rejected = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let has_had_no_turn = is_rejected || self.waits == Waits::IfRepeated;
        let Some(last) = self.last_unpaced.as_ref().filter(|_| has_had_no_turn) else { return };
        let last = || last.lock().unwrap_or_else(PoisonError::into_inner);
        if last().is_some_and(|at| at.elapsed() < REPEATED_WITHIN) {
            // A repetition is never refused.
            let _ = node.admit(Work::Repetition, Line::Named("repetitions")).await;
        }
        *last() = Some(Instant::now());
    }
}
