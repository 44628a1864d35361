//! Runs a member: carries out the effects of `machine`, sends its heartbeats, and reports responses
//! and finished callbacks to it.
//!
//! There are two tasks. The driver never waits for the listener, so it renews the lease while a
//! callback runs. It runs on the lease thread. The second task calls the listener (`callbacks.rs`)
//! on the program's runtime. Aborting the tasks is equivalent to a crash of the member.

mod leave;
mod stalls;

use crate::{
    callbacks::{ListenerCall, Report},
    clock::{self, MS, Nanos},
    context::{GiveUp, MemberContext},
    error::Error,
    event::{EndReason, Event},
    heartbeat::{follow_majority, send, stop_if_replaced},
    join_options::JoinOptions,
    load::Reporter,
    log::list,
    machine::{
        Callback, Config, Effect, HeartbeatOutcome, HeartbeatTicket, MemberStateMachine, StopReason,
    },
    offsets::Identity,
    random::entropy,
};
use baton_api_types::{Notice, NoticeCode, RequestField, code};
use std::{
    collections::VecDeque,
    future::Future,
    iter::successors,
    pin::Pin,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::{
    select,
    sync::{mpsc, oneshot},
    time::sleep,
};

/// A heartbeat lists all partitions that are stopping. So after reports the driver takes no further
/// ones for this time per such partition, and the next heartbeat confirms all that have accumulated.
const BATCH_PAUSE: Nanos = 20_000;
/// How often the driver looks whether a stalled runtime runs again.
const STALL_POLL: Nanos = 100 * MS;

/// A request to leave the group: the time that the process can still work, and the channel for the
/// result.
pub(crate) struct Leave {
    pub within: Duration,
    pub reply: oneshot::Sender<Result<(), Error>>,
}

/// Partitions that one heartbeat gives up. The server refuses more than 1,000, or a body above 1 MiB.
const GIVE_UP_MAX: usize = 400;

type InFlight = Pin<Box<dyn Future<Output = HeartbeatOutcome> + Send>>;

pub(crate) struct MemberDriver {
    pub machine: MemberStateMachine,
    pub context: Arc<MemberContext>,
    pub calls: mpsc::UnboundedSender<ListenerCall>,
    pub reports: mpsc::UnboundedReceiver<Report>,
    pub leaves: mpsc::Receiver<Leave>,
    pub give_ups: mpsc::UnboundedReceiver<GiveUp>,
    pub leave_timeout: Duration,
    /// Set if the member hands its partitions over when it leaves.
    pub finish_timeout: Option<Duration>,
    /// The notices of the last response, which were reported.
    pub notices: Vec<Notice>,
    /// For the next time that the member joins after it has stepped aside.
    pub config: Config,
    pub join_options: JoinOptions,
    /// Why the cluster refuses a singleton.
    pub refusal: Option<String>,
    pub stall_timeout: Option<Duration>,
    pub progress_timeout: Option<Duration>,
    /// The value of [`clock::jumps`] that the state machine has counted.
    pub counted_jumps: Nanos,
    /// Its value when the last heartbeat was sent.
    pub jumps_at_heartbeat: Nanos,
    /// When the state machine last decided on a lease or a grant. Events carry this time, because
    /// the process can be suspended beyond the lease before it reports them.
    pub decided_at: Nanos,
    pub pace: Pace,
    pub reporter: Reporter,
    pub stalls: stalls::StallReporter,
}

/// What decides when the driver acts, besides the state machine.
#[derive(Default)]
pub(crate) struct Pace {
    next_batch: Nanos,
    next_progress_check: Nanos,
    /// The program's runtime has not run for the stall timeout.
    is_stalled: bool,
    /// They wait for room in a heartbeat.
    give_ups: VecDeque<GiveUp>,
}

/// Why the member leaves the group.
enum Departure {
    Leave(Leave),
    Aside(Duration),
}

impl MemberDriver {
    /// Runs until the member has left for good. Returns why it has ended.
    pub async fn run(mut self) -> EndReason {
        loop {
            let departure = match self.run_until_departure().await {
                Ok(departure) => departure,
                Err(reason) => {
                    // Nobody can stop partitions any more.
                    self.context.stop_all_guards();
                    return reason;
                }
            };
            self.context.connected_until.store(0, SeqCst);
            let is_static = matches!(departure, Departure::Leave(_)) && self.is_static();
            let result = self.send_leave(is_static).await;
            match departure {
                Departure::Leave(leave) => {
                    let _ = leave.reply.send(result);
                    return EndReason::Left;
                }
                Departure::Aside(pause) => {
                    let text = format!(
                        "the listener cannot prepare any of this member's partitions; it has \
                         left the group and will rejoin in {} s",
                        pause.as_secs()
                    );
                    self.context.notice(text);
                    select! { biased;
                        Some(leave) = self.leaves.recv() => {
                            let _ = leave.reply.send(result);
                            return EndReason::Left;
                        }
                        _ = sleep(pause) => self.start_again(),
                    }
                }
            }
        }
    }

    /// Joins as a new process would.
    fn start_again(&mut self) {
        while self.reports.try_recv().is_ok() {}
        // The statement was about the processes before this one.
        self.config.predecessor_dead = false;
        self.config.member_id = self.machine.member_id().into();
        self.machine = MemberStateMachine::new(self.config.clone(), Box::new(entropy));
        let (member_id, incarnation) = (self.config.member_id.clone(), self.machine.incarnation());
        self.context.offsets.identity(|i| *i = Identity { member_id, incarnation, commit_seq: 0 });
    }

    fn is_static(&self) -> bool {
        self.config.instance_id.is_some()
    }

    /// Runs until the member leaves and has stopped all partitions. Fails if the task of the
    /// listener has ended.
    async fn run_until_departure(&mut self) -> Result<Departure, EndReason> {
        let mut in_flight: Option<(HeartbeatTicket, InFlight)> = None;
        // A replaced long poll stays open until it is answered. It can reach the leader after the
        // heartbeat that replaces it, and a closed connection would then look like a crash.
        let mut replaced = None;
        let mut departure: Option<Departure> = None;
        loop {
            self.machine.tick(clock::now());
            self.carry_out_effects();
            if self.context.table.take_lapse() {
                self.machine.lapse(clock::now());
            }
            self.check_progress();
            self.give_up_waiting();
            self.stalls.hurry_if_due(&mut self.machine);
            if !self.is_stalled()
                && let Some(mut heartbeat) = self.machine.next_heartbeat(clock::now())
            {
                self.join_options.add_to(&mut heartbeat.body);
                self.reporter.add_to(&mut heartbeat.body, &self.context.table, clock::now());
                self.stalls.add_to(&mut heartbeat.body, &self.machine, &self.context.table);
                let ticket = heartbeat.ticket;
                self.jumps_at_heartbeat = self.counted_jumps;
                let sent = Box::pin(send(self.context.clone(), heartbeat));
                replaced = in_flight.replace((ticket, sent)).or(replaced);
            }
            self.carry_out_effects();
            if let Some(text) = self.refusal.take() {
                return Err(EndReason::Refused(text));
            }
            if in_flight.as_ref().is_some_and(|(t, _)| self.machine.in_flight() != Some(*t)) {
                in_flight = None;
            }
            if let Some(departure) = departure.take_if(|_| self.machine.can_leave()) {
                return Ok(departure);
            }
            let now = clock::now();
            let (pause, takes_batch) = (self.pause(now), now >= self.pace.next_batch);
            let is_leaving = matches!(departure, Some(Departure::Leave(_)));
            select! { biased;
                () = clock::jumped_beyond(self.counted_jumps) => self.count_clock_jumps(),
                Some(leave) = self.leaves.recv(), if !is_leaving => {
                    self.begin_leave(leave.within);
                    departure = Some(Departure::Leave(leave));
                }
                report = self.reports.recv(), if takes_batch => {
                    let aside = self.handle_reports(report.ok_or(EndReason::Dropped)?)?;
                    if let Some(pause) = aside.filter(|_| departure.is_none()) {
                        departure = Some(Departure::Aside(pause));
                        self.machine.leave_within(self.config.rebalance_timeout_ms, clock::now());
                    }
                }
                Some(first) = self.give_ups.recv(), if takes_batch => self.queue_give_ups(first),
                _ = response(&mut replaced) => replaced = None,
                (ticket, outcome) = response(&mut in_flight) => {
                    in_flight = None;
                    self.handle_response(ticket, outcome);
                }
                () = self.context.table.stalls_changed(), if self.stalls.due.is_none() => {
                    self.stalls.note_change();
                }
                _ = sleep(pause) => {}
            }
        }
    }

    /// Earlier effects must have been carried out, because their times do not include the jumps.
    fn count_clock_jumps(&mut self) {
        let jumps = clock::jumps();
        let jump = jumps - std::mem::replace(&mut self.counted_jumps, jumps);
        self.decided_at = clock::now();
        self.machine.count_clock_jump(jump, self.decided_at);
        self.carry_out_effects();
    }

    fn handle_response(&mut self, ticket: HeartbeatTicket, outcome: HeartbeatOutcome) {
        self.report_notices(&outcome);
        if let HeartbeatOutcome::Accepted(response) = &outcome {
            self.reporter.follow(&response.accepts, &self.context.table, clock::now());
            self.stalls.is_accepted = response.accepts.contains(&RequestField::Stalled);
        }
        let deadline = self.machine.deadline();
        self.decided_at = clock::now();
        self.machine.handle_response(ticket, outcome, self.decided_at);
        match self.machine.deadline() {
            None if deadline.is_none() => follow_majority(&self.context, &mut self.machine),
            Some(new) if Some(new) != deadline => {
                self.context.table.note_renewal(self.jumps_at_heartbeat);
            }
            _ => {}
        }
        stop_if_replaced(&self.context, &mut self.machine);
    }

    /// The time until the driver has something to do.
    fn pause(&self, now: Nanos) -> Duration {
        let Pace { next_batch, next_progress_check, is_stalled, .. } = self.pace;
        let machine = if is_stalled { now + STALL_POLL } else { self.machine.next_wakeup() };
        let others = [
            Some(next_batch).filter(|at| *at > now),
            self.progress_timeout.map(|_| next_progress_check),
            self.stalls.due,
        ];
        let next = others.into_iter().flatten().fold(machine, Nanos::min);
        Duration::from_nanos(next.saturating_sub(now).min(60_000 * MS))
    }

    /// Handles all waiting reports. Returns the pause if the member has to step aside.
    fn handle_reports(&mut self, first: Report) -> Result<Option<Duration>, EndReason> {
        let (mut revoked, mut lost, mut aside) = (Vec::new(), Vec::new(), None);
        for report in successors(Some(first), |_| self.reports.try_recv().ok()) {
            match report {
                Report::Finished(Callback::Revoke, granted) => revoked.extend(granted),
                Report::Finished(Callback::Lost, granted) => lost.extend(granted),
                Report::Prepared(id, error) => {
                    self.machine.prepared(&id, error.as_deref(), clock::now());
                    self.stalls.note_prepared(id, error.is_none());
                }
                Report::StepAside(pause) => aside = aside.or(Some(pause)),
                Report::Failed(panic) => return Err(EndReason::Failed(panic)),
            }
        }
        self.decided_at = clock::now();
        for (callback, granted) in [(Callback::Revoke, revoked), (Callback::Lost, lost)] {
            if !granted.is_empty() {
                self.machine.callback_finished(callback, &granted, self.decided_at);
            }
        }
        self.delay_next_batch();
        Ok(aside)
    }

    fn queue_give_ups(&mut self, first: GiveUp) {
        self.pace.give_ups.extend(successors(Some(first), |_| self.give_ups.try_recv().ok()));
        self.delay_next_batch();
    }

    /// Gives up as many waiting partitions as one heartbeat can name.
    fn give_up_waiting(&mut self) {
        let mut replies = Vec::new();
        while self.machine.given_up_count() < GIVE_UP_MAX
            && let Some(GiveUp { granted, reason, ended, reply }) = self.pace.give_ups.pop_front()
        {
            let name = self.context.table.name(&granted);
            let done = self.machine.give_up(&granted, &reason, ended, clock::now());
            if done {
                self.context.log.warn(&format!("giving up {name}: {reason}"));
            } else if reply.is_closed() {
                self.context.notice(format!("{name}: {reason}, and it cannot be moved"));
            }
            replies.push((reply, done));
        }
        // The guards are invalid before the callers continue.
        self.carry_out_effects();
        for (reply, done) in replies {
            let _ = reply.send(done);
        }
    }

    fn delay_next_batch(&mut self) {
        let pause = self.machine.stopping_count() as u64 * BATCH_PAUSE;
        if pause >= MS {
            self.pace.next_batch = clock::now().saturating_add(pause);
        }
    }

    /// Gives up the partitions whose handlers make no progress.
    fn check_progress(&mut self) {
        let now = clock::now();
        let Some(limit) = self.progress_timeout.filter(|_| now >= self.pace.next_progress_check)
        else {
            return;
        };
        let nanos = clock::nanos(limit);
        self.pace.next_progress_check = now.saturating_add((nanos / 4).clamp(10 * MS, 1_000 * MS));
        let reason = format!("no progress for {limit:?}");
        for guard in self.context.table.take_stalled(now.saturating_sub(nanos), now) {
            guard.note_failure(&reason);
            let (granted, reason, (reply, _)) =
                (guard.granted(), reason.clone(), oneshot::channel());
            self.pace.give_ups.push_back(GiveUp { granted, reason, ended: false, reply });
        }
    }

    /// Whether the program's runtime has not run for the stall timeout. The member then lets its
    /// lease expire, so that others take over.
    fn is_stalled(&mut self) -> bool {
        let Some(limit) = self.stall_timeout else { return false };
        let idle = clock::now().saturating_sub(self.context.runtime_ran.load(SeqCst));
        let is_stalled = idle > clock::nanos(limit);
        if is_stalled && !self.pace.is_stalled {
            self.context.notice(format!(
                "the program's runtime has not run for {limit:?}, so the lease is not renewed. Move \
                 blocking work to Guard::run_blocking"
            ));
        }
        self.pace.is_stalled = is_stalled;
        is_stalled
    }

    /// Reports the notices that the previous response did not have.
    fn report_notices(&mut self, outcome: &HeartbeatOutcome) {
        let HeartbeatOutcome::Accepted(response) = outcome else { return };
        // The member confirms revocations itself.
        let for_user =
            response.notices.iter().filter(|n| n.code != NoticeCode::RevocationUnconfirmed);
        for notice in for_user.filter(|n| !self.notices.contains(n)) {
            match notice.code {
                NoticeCode::NoKeys => self.context.log.info(&notice.detail),
                _ => self.context.log.warn(&notice.detail),
            }
            self.context.emit(Event::Notice { at: clock::now(), text: notice.detail.clone() });
        }
        self.notices.clone_from(&response.notices);
    }

    fn carry_out_effects(&mut self) {
        let mut released = Vec::new();
        while let Some(effect) = self.machine.next_effect() {
            let s = &self.context;
            self.stalls.follow_preparations(&effect);
            match effect {
                Effect::Lease { deadline } => {
                    s.emit(Event::Lease { at: self.decided_at, deadline });
                    s.table.renew(deadline.saturating_add(self.counted_jumps));
                }
                Effect::Grant(granted) => {
                    // Emit grants before the partitions can be used, and stops after their use
                    // ends. The events then cover every use.
                    let at = self.decided_at;
                    for (partition, token) in &granted {
                        s.emit(Event::Granted { partition: partition.clone(), token: *token, at });
                    }
                    let guards = s.table.grant(&granted, |x| self.machine.key(x));
                    self.stalls.note_grants(&guards, self.join_options.prepares);
                    s.log.info(&format!("granted {}", list(&s.table.names(&granted))));
                    let _ = self.calls.send(ListenerCall::Assigned(guards));
                }
                Effect::Revoke(granted) => {
                    s.table.begin_release(&granted);
                    let _ = self.calls.send(ListenerCall::Revoked(granted));
                }
                Effect::Stop(granted) => {
                    released.extend(s.table.names(&granted));
                    s.table.stop(&granted);
                    s.emit_stopped(&granted, clock::now(), StopReason::Revoked);
                }
                Effect::Lose { granted, reason, at } => {
                    let names = s.table.names(&granted);
                    s.table.stop(&granted);
                    s.emit_lost(&granted, at, reason);
                    s.log.warn(&format!("lost {}: {reason:?}", list(&names)));
                    let _ = self.calls.send(ListenerCall::Lost(granted));
                }
                Effect::Prepare(new) => drop(self.calls.send(ListenerCall::Prepare(new))),
                Effect::Use(ids) => drop(self.calls.send(ListenerCall::Use(ids))),
                Effect::Discard(ids) => drop(self.calls.send(ListenerCall::Discard(ids))),
                Effect::Cap(granted, at) => s.table.cap(&granted, at + self.counted_jumps),
                Effect::IncarnationChanged { member_id, incarnation } => {
                    s.offsets.identity(|i| *i = Identity { member_id, incarnation, commit_seq: 0 })
                }
                Effect::Joined => {
                    s.connected_until.store(self.machine.deadline().unwrap_or(0), SeqCst);
                    s.joined.store(true, SeqCst);
                    s.joined_notify.notify_waiters();
                    s.emit(Event::Joined {
                        at: clock::now(),
                        member_id: self.machine.member_id().into(),
                    });
                }
                Effect::Refused(problem) => {
                    if self.join_options.singleton && problem.code == code::INVALID_FIELD {
                        self.refusal = Some(problem.detail);
                    }
                    s.emit(Event::Refused { at: clock::now(), code: problem.code });
                }
            }
        }
        if !released.is_empty() {
            self.context.log.info(&format!("released {}", list(&released)));
        }
        self.context.connected_until.store(self.machine.deadline().unwrap_or(0), SeqCst);
        self.context.is_cut_off.store(self.machine.is_cut_off(), SeqCst);
    }
}

async fn response(
    in_flight: &mut Option<(HeartbeatTicket, InFlight)>,
) -> (HeartbeatTicket, HeartbeatOutcome) {
    match in_flight {
        Some((ticket, request)) => (*ticket, request.await),
        None => std::future::pending().await,
    }
}
