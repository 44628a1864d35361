//! The requests that run under one grant. A release first turns new requests away, then waits for
//! the running ones, and only then asks the handler to stop.

use super::{Cell, Guard};
use std::{
    any::Any,
    sync::{Arc, MutexGuard, PoisonError},
};

pub(crate) type State = Arc<dyn Any + Send + Sync>;

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The lease thread never drops it, because its `Drop` is the program's code.
    state: Option<State>,
    /// The handler is running, or has returned without an error.
    may_publish: bool,
    pub is_releasing: bool,
    running: usize,
}

impl Cell {
    pub(super) fn requests(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
    /// Turns new requests away. The handler is asked to stop once no request is running.
    pub(super) fn begin_release(&self) {
        let mut requests = self.requests();
        requests.is_releasing = true;
        if requests.running == 0 {
            self.ask_to_end();
        }
    }
}

/// Counts as a running request until it is dropped.
#[derive(Debug)]
pub(crate) struct Admission(pub Guard);

impl Drop for Admission {
    fn drop(&mut self) {
        let cell = &self.0.cell;
        let mut requests = cell.requests();
        requests.running -= 1;
        if requests.running == 0 {
            cell.idle_notify.notify_waiters();
            if requests.is_releasing {
                cell.ask_to_end();
            }
        }
    }
}

impl Guard {
    /// Whether the grant is valid, and its release has not begun.
    pub(crate) fn is_kept(&self) -> bool {
        !self.cell.requests().is_releasing && self.is_active()
    }
    pub(super) fn allow_publishing(&self) {
        self.cell.requests().may_publish = true;
    }
    /// Returns false if the grant takes no requests now.
    pub(crate) fn publish(&self, state: State) -> bool {
        let mut requests = self.cell.requests();
        if !requests.may_publish || requests.is_releasing {
            return false;
        }
        let previous = requests.state.replace(state);
        drop(requests);
        drop(previous);
        true
    }
    /// Turns requests away until the handler's next call publishes again.
    pub(crate) fn withdraw_state(&self) {
        let mut requests = self.cell.requests();
        requests.may_publish = false;
        if let Some(state) = requests.state.take() {
            // In a task of its own, because its `Drop` may panic.
            tokio::spawn(async move { drop(state) });
        }
    }
    pub(crate) fn admit(&self) -> Option<(State, Admission)> {
        let mut requests = self.cell.requests();
        if requests.is_releasing || self.check().is_err() {
            return None;
        }
        let state = requests.state.clone()?;
        requests.running += 1;
        Some((state, Admission(self.clone())))
    }
    pub(crate) fn has_requests(&self) -> bool {
        self.cell.requests().running > 0
    }
    /// Returns when no request is running.
    pub(crate) async fn drained(&self) {
        self.wait_while(|| self.has_requests()).await
    }
}
