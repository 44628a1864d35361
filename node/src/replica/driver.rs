//! The driver of a shard: one task that passes requests to the shard and executes its actions.
//!
//! The driver never waits for a proposal, because only replay reveals its outcome (`safety.md` 4).
//! A response leaves only after a lease check in the term in which it was decided (`safety.md` 3).

mod actions;
mod callers;
mod decided;
mod leadership;
mod lease_check;
mod proposal_check;
mod proposals;
mod reconnection;

use crate::{
    admission::Admission,
    clock::Clock,
    config::NodeConfig,
    replica::{
        budget::NodeBudget,
        queue::{Outcome, QUEUE_CAPACITY, ShardMessage, ShardRequest},
        rounds::Rounds,
        state_machine::{SharedMetadata, SharedShard},
    },
};
use baton_coordinator::{
    command::{Command, GroupError, Response},
    shard::{Now, Ticket},
    types::{
        ids::{Millis, Term},
        topics::Metadata,
    },
};
use baton_raft::{
    GroupHandle,
    tick::{self, TICK_MS},
};
use callers::Caller;
use decided::Decided;
use proposal_check::ProposalCheck;
use proposals::Proposals;
use reconnection::Reconnection;
use std::{
    collections::BTreeMap,
    future::Future,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};

/// How soon a failed catch-up or lease check is retried.
const RETRY_MS: Millis = 50;
const CALLER_SWEEP_INTERVAL_MS: Millis = 1_000;

/// A response that waits for its lease check.
struct DecidedResponse {
    ticket: Ticket,
    term: Term,
    result: Result<Response, GroupError>,
}

/// What the loop of the driver reacts to.
enum Event {
    LeaseChecked(Result<Term, String>),
    CaughtUp(Result<(), String>),
    Requested(ShardMessage),
    /// The shard, the leadership or the metadata may have changed, or a timer may be due.
    Woken,
}

/// An operation of the driver that runs while its loop continues.
type Pending<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

/// Waits for the operation and clears it. Never returns if there is none.
async fn finish<T>(operation: &mut Pending<T>) -> T {
    match operation {
        Some(running) => {
            let result = running.as_mut().await;
            *operation = None;
            result
        }
        None => std::future::pending().await,
    }
}

pub struct ShardDriver {
    node: u64,
    shared: Arc<SharedShard>,
    meta: Arc<SharedMetadata>,
    budget: Arc<NodeBudget>,
    /// The revision of the metadata that the shard has.
    metadata_revision: u64,
    /// The cluster exists. Before that the shard accepts only keys and offsets from a backup.
    cluster_exists: bool,
    group: GroupHandle,
    clock: Clock,
    admission: Admission,
    rounds: Arc<Rounds>,
    /// The round that waits for the end of this step.
    round: Option<u64>,

    requests: mpsc::Receiver<ShardMessage>,
    /// Requests that arrived while this node prepares to serve a new term.
    early_requests: Vec<ShardMessage>,
    callers: BTreeMap<Ticket, Caller>,
    /// Long polls of a term that has ended, which have no response yet.
    ended_polls: Decided<Caller>,
    next_refusals: Millis,
    last_ticket: u64,
    callers_swept: Millis,

    proposals: Arc<Proposals>,
    /// The lease check that went with the last proposal of offsets.
    proposal_check: Option<ProposalCheck>,
    /// Responses for the next lease check.
    decided: Decided<DecidedResponse>,

    lease_check: Pending<Result<Term, String>>,
    /// Responses that wait for the running lease check.
    checked_responses: Vec<DecidedResponse>,
    /// Timers were due when the lease check began.
    check_timers: bool,
    /// When the last lease check began.
    check_began: Millis,
    /// When the last successful lease check ended.
    check_succeeded: Millis,
    /// When the lease lapsed in this term. No request is served until the timers have been moved.
    lapsed_at: Option<Millis>,
    reconnection: Reconnection,

    /// The wait until everything of a new term is applied.
    catch_up: Pending<Result<(), String>>,
    catch_up_term: Term,
    /// When the first catch-up of the term began.
    catch_up_began: Millis,
    /// No catch-up starts before this time.
    catch_up_retry: Millis,
    /// The last term in which this node served the shard.
    last_led: Term,
    /// The number of leadership transfers when this node began to serve that term. Once it grows,
    /// the node takes no more requests in the term, and lease checks do not cover the fast path.
    transfers_before: u64,
}

impl ShardDriver {
    /// Takes over the shard's queue from an earlier driver.
    pub fn new(
        config: &NodeConfig,
        shared: Arc<SharedShard>,
        meta: Arc<SharedMetadata>,
        budget: Arc<NodeBudget>,
        group: GroupHandle,
        admission: Admission,
        rounds: Arc<Rounds>,
    ) -> ShardDriver {
        let requests = shared.queue.open();
        let now = config.clock.now().mono_ms;
        let batch = shared.shard().limits().step_responses;
        ShardDriver {
            node: config.node,
            shared,
            meta,
            budget,
            metadata_revision: 0,
            cluster_exists: false,
            group,
            clock: config.clock.clone(),
            admission,
            rounds,
            round: None,
            requests,
            early_requests: Vec::new(),
            callers: BTreeMap::new(),
            ended_polls: Decided::new(batch),
            next_refusals: now,
            last_ticket: 0,
            callers_swept: now,
            proposals: Arc::default(),
            proposal_check: None,
            decided: Decided::new(batch),
            lease_check: None,
            checked_responses: Vec::new(),
            check_timers: false,
            check_began: now,
            check_succeeded: now,
            lapsed_at: None,
            reconnection: Reconnection::default(),
            catch_up: None,
            catch_up_term: 0,
            catch_up_began: 0,
            catch_up_retry: 0,
            last_led: 0,
            transfers_before: 0,
        }
    }

    /// Runs until the request queue is closed.
    pub async fn run(mut self) {
        let mut now = self.clock.now();
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        let mut alarm_at = now.mono_ms;
        let mut event = Event::Woken;
        let shared = self.shared.clone();
        loop {
            if shared.longest_step.measure(shared.id, || self.handle_event(event, now)) {
                shared.wake.notify_one();
                tokio::task::yield_now().await;
            }
            // Resetting the alarm is expensive. An alarm that is too early only costs one iteration.
            let sleep = self.sleep_duration(now.mono_ms);
            if now.mono_ms >= alarm_at || now.mono_ms + sleep < alarm_at {
                // Whole milliseconds would miss the wake-up that the other loops share.
                let exact = Duration::from_millis(sleep).min(tick::until_next());
                alarm.as_mut().reset(Instant::now() + exact);
                alarm_at = now.mono_ms + sleep;
            }
            event = tokio::select! {
                biased;
                result = finish(&mut self.lease_check) => Event::LeaseChecked(result),
                result = finish(&mut self.catch_up) => Event::CaughtUp(result),
                request = self.requests.recv() => {
                    let Some(request) = request else { return };
                    // Requests that arrive at the same time share one lease check, which costs more
                    // than a request. A round has gathered its requests already.
                    if !matches!(request, ShardMessage::Round(_)) {
                        tokio::task::yield_now().await;
                    }
                    Event::Requested(request)
                }
                () = self.shared.wake.notified() => Event::Woken,
                () = self.group.changed() => Event::Woken,
                () = alarm.as_mut() => {
                    alarm_at = 0;
                    Event::Woken
                }
            };
            now = self.clock.now();
        }
    }

    /// One step of the loop. Returns whether the shard has more to do.
    fn handle_event(&mut self, event: Event, now: Now) -> bool {
        // Let the tasks that receive these responses run before more responses are sent.
        let must_yield = matches!(event, Event::LeaseChecked(_)) && self.decided.has_backlog();
        match event {
            Event::LeaseChecked(result) => self.finish_lease_check(result, now),
            Event::CaughtUp(result) => self.start_leading(result, now),
            Event::Requested(message) => {
                self.handle_message(message, now);
                while let Ok(message) = self.requests.try_recv() {
                    self.handle_message(message, now);
                }
            }
            Event::Woken => {}
        }
        self.follow_leadership(now);
        if self.catch_up.is_none() {
            for message in std::mem::take(&mut self.early_requests) {
                self.handle_message(message, now);
            }
        }
        let has_more = self.run_shard(now);
        if let Some(round) = self.round.take() {
            self.rounds.end_step(round);
        }
        has_more || must_yield
    }

    /// How long the loop may sleep.
    fn sleep_duration(&self, now: Millis) -> Millis {
        let tick = if !self.ended_polls.is_empty() {
            self.next_refusals.saturating_sub(now)
        } else if self.lapsed_at.is_some() || now < self.catch_up_retry {
            RETRY_MS
        } else {
            TICK_MS - now % TICK_MS
        };
        let timer = self.shared.shard().poll_timeout();
        let until_timer = timer.map_or(tick, |due| due.saturating_sub(now).min(tick));
        // A due timer may have to wait for a lease check. The loop must not spin during that time.
        let shortest = if self.lease_check.is_some() || self.lapsed_at.is_some() { 20 } else { 1 };
        until_timer.clamp(shortest, TICK_MS)
    }

    fn handle_message(&mut self, message: ShardMessage, now: Now) {
        match message {
            ShardMessage::Round(round) => self.round = Some(round),
            _ if self.catch_up.is_some() && self.early_requests.len() < QUEUE_CAPACITY => {
                self.early_requests.push(message)
            }
            ShardMessage::Request(request) => self.handle_request(request, now),
            ShardMessage::Release { group, member } => {
                self.shared.shard().release(&group, &member, now)
            }
            ShardMessage::ConnectionEnded { group, member, heard_at } => {
                self.shared.shard().connection_ended(&group, &member, heard_at, now)
            }
            ShardMessage::HeartbeatDelayed { group, member, heard_at } => {
                self.shared.shard().heartbeat_delayed(&group, &member, heard_at)
            }
            ShardMessage::PollAborted(aborted) => self.shared.shard().poll_aborted(&aborted, now),
        }
    }

    fn handle_request(&mut self, queued: ShardRequest, now: Now) {
        let ShardRequest { mut request, arrived, wait_ms, reply } = queued;
        // The request can be newer than `now`. Its deadlines count from its arrival.
        let now = Now { mono_ms: now.mono_ms.max(arrived), ..now };
        let waited = now.mono_ms.saturating_sub(arrived);
        let refusal = if request.budget_ms.is_some_and(|b| b < waited) {
            Some(Outcome::unknown(
                "the request's timeout_ms expired while it was queued: nothing was changed",
            ))
        } else if !self.cluster_exists && !request.command.restores_backup() {
            Some(Outcome::NotExecuted("the cluster is forming".into()))
        } else if self.lapsed_at.is_some() {
            Some(Outcome::NotExecuted("the shard's leader cannot reach a majority".into()))
        } else if self.shared.shard().leading_term().is_none() {
            Some(Outcome::NotExecuted("this node does not serve the shard".into()))
        } else if self.group.transfer_count() != self.transfers_before {
            // The lease check of every response would fail. The next leader can serve the request.
            Some(Outcome::NotExecuted("the shard's leadership is being transferred".into()))
        } else {
            self.refuse_without_space(&request.command)
        };
        if let Some(refusal) = refusal {
            // The caller may have stopped waiting.
            let _ = reply.send(refusal.into());
            return;
        }
        request.budget_ms = request.budget_ms.map(|b| b - waited);
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.shared.latency.queue.record(Duration::from_millis(waited));
        let group = request.group.clone();
        self.callers.insert(ticket, Caller { reply, group, arrived, wait_ms });
        self.shared.shard().handle_long_poll(ticket, *request, wait_ms, now);
    }

    /// Refuses a change that nobody could store. Whatever is in the log of a full disk blocks its
    /// groups until there is space, so the rest of the log is kept for heartbeats and timers.
    fn refuse_without_space(&self, command: &Command) -> Option<Outcome> {
        let no_quorum = self.group.no_quorum_has_space();
        if !(no_quorum || self.group.has_full_disk()) || !command.needs_space() {
            return None;
        }
        let reason = format!("{}. Nothing was changed", self.group.describe_full_disks());
        // If only this disk is full, another node takes over soon.
        Some(if no_quorum { Outcome::unknown(reason) } else { Outcome::NotExecuted(reason) })
    }

    /// Executes the actions of the shard and starts a lease check if one is needed. Returns whether
    /// actions are left.
    fn run_shard(&mut self, now: Now) -> bool {
        let image = self.meta.image();
        if image.revision > self.metadata_revision {
            self.update_metadata(image, now);
        }
        let is_unfinished = self.run_actions(now);
        if now.mono_ms >= self.callers_swept + CALLER_SWEEP_INTERVAL_MS {
            self.callers_swept = now.mono_ms;
            self.drop_closed_callers();
        }
        self.start_lease_check(now);
        self.refuse_ended_polls(now.mono_ms);
        is_unfinished
    }

    fn update_metadata(&mut self, image: Arc<Metadata>, now: Now) {
        self.metadata_revision = image.revision;
        self.cluster_exists = image.cluster_id != 0;
        self.shared.shard().update_metadata(image, now);
    }
}

/// The result of a request whose response has no valid lease.
fn lease_lost() -> Result<Response, GroupError> {
    Err(GroupError::Unavailable {
        reason: "the shard's leader lost its leadership or its lease".into(),
    })
}
