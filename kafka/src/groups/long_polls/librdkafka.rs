//! Long polls of librdkafka with the consumer protocol.
//!
//! Its interval is also its timeout, so it is never short. It acknowledges only a changed assignment,
//! and hears nothing after any other response until the interval ends. So its long poll continues
//! through new epochs, and through an occasional commit.

use super::locked;
use crate::{
    error_codes::COORDINATOR_LOAD_IN_PROGRESS,
    groups::{
        lane::LaneError,
        service::{Caller, NodeGroups},
    },
};
use baton_coordinator::{
    command::{Command, ConsumerHeartbeat, ConsumerView, Response},
    types::ids::{Epoch, Millis},
};
use baton_node::{LongPoll, RequestError};
use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

/// How often the client repeats a heartbeat after a retriable error. It keeps the first deadline.
const RETRIES_MAX: u32 = 2;
/// With less time left, resuming a long poll is not worth the client's back-off.
const REST_MIN_MS: Millis = 400;

/// A long poll, which may span several requests.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    until: Instant,
    /// The member's epoch, which the client learns when the wait ends.
    epoch: Epoch,
    retries: u32,
}

impl Wait {
    fn rest_ms(&self) -> Millis {
        self.until.saturating_duration_since(Instant::now()).as_millis() as Millis
    }
}

impl NodeGroups {
    /// Sends a heartbeat, and waits until the member's partitions change.
    pub(super) async fn wait_for_change(
        &self,
        caller: &Caller,
        group: &str,
        mut h: Box<ConsumerHeartbeat>,
        for_ms: Millis,
    ) -> Result<Result<Response, RequestError>, LaneError> {
        let heartbeats = &caller.heartbeats;
        let paused = locked(&heartbeats.paused).take().filter(|w| h.epoch > 0 && w.rest_ms() > 0);
        if let Some(wait) = paused {
            (h.epoch, h.is_after_loss) = (wait.epoch, false);
        }
        let until = Instant::now() + Duration::from_millis(for_ms);
        let wait = paused.unwrap_or(Wait { until, epoch: h.epoch, retries: 0 });
        let result = self.poll_while_unchanged(caller, group, &h, wait).await;
        let Ok(Response::ConsumerGroupHeartbeat(view)) = &result else { return Ok(result) };
        if h.epoch == 0 && for_ms > 0 && heartbeats.has_ended.load(Relaxed) {
            self.withdraw_join(caller, group, &h, &view.member).await;
        }
        // Responses leave in order, so a commit can pass only if the heartbeat is sent again. That
        // would time out behind the first commit of a group, which waits for the lock.
        let can_pause = h.epoch > 0
            && heartbeats.was_held()
            && *heartbeats.interrupted.borrow()
            && wait.retries < RETRIES_MAX
            && wait.rest_ms() >= REST_MIN_MS
            && !heartbeats.is_busy()
            && !self.lanes.find(group).is_some_and(|lane| lane.awaits_first_lock());
        if !(can_pause && is_unchanged(&h, view)) {
            // A commit that passes an acknowledgement makes the client send another heartbeat.
            let is_hurried = h.epoch > 0 && h.owned.is_some() && is_unchanged(&h, view);
            heartbeats.is_hurried.store(is_hurried, Relaxed);
            return Ok(result);
        }
        // This heartbeat has renewed the session too, and the client may never repeat it.
        heartbeats.note(group, &view.member, Some(Instant::now()));
        *locked(&heartbeats.paused) =
            Some(Wait { epoch: view.epoch, retries: wait.retries + 1, ..wait });
        let message = "another request is waiting behind the heartbeat: send it again".into();
        Err(LaneError::Rejected { code: COORDINATOR_LOAD_IN_PROGRESS, message })
    }

    async fn poll_while_unchanged(
        &self,
        caller: &Caller,
        group: &str,
        h: &ConsumerHeartbeat,
        wait: Wait,
    ) -> Result<Response, RequestError> {
        let rest =
            || -> Option<LongPoll> { caller.heartbeats.long_poll(wait.rest_ms(), Instant::now()) };
        let command = |h| Command::ConsumerGroupHeartbeat(Box::new(h));
        let result = match h.epoch {
            0 => self.lanes.request_as_leader(group, command(h.clone())).await,
            _ => self.send_heartbeat(caller, group, command(h.clone()), rest()).await,
        };
        let Ok(Response::ConsumerGroupHeartbeat(mut view)) = result else { return result };
        let mut is_early = view.has_news(h.epoch);
        while is_early && is_unchanged(h, &view) && rest().is_some() {
            let (member, epoch) = (view.member.clone(), view.epoch);
            let again = command(ConsumerHeartbeat { member, epoch, ..h.without_changes() });
            let result = self.send_heartbeat(caller, group, again, rest()).await;
            let Ok(Response::ConsumerGroupHeartbeat(next)) = result else { return result };
            is_early = next.epoch != epoch;
            view = ConsumerView { assignment: next.assignment.or(view.assignment), ..next };
        }
        Ok(Response::ConsumerGroupHeartbeat(view))
    }
}

fn is_unchanged(h: &ConsumerHeartbeat, view: &ConsumerView) -> bool {
    view.assignment.is_none() || view.assignment == h.owned
}
