//! Runs one handler for each partition that the member owns.
//!
//! Each handler exits, fails and is confirmed independently: a handler that hangs delays no other
//! partition.

use crate::{
    backoff::Backoff,
    builder::Builder,
    callbacks::{CallQueue, Listener, ListenerCall, ListenerError, Report},
    clock::{self, MS, Nanos},
    context::MemberContext,
    guard::{Guard, Lost},
    log::with_sources,
    machine::Callback,
    panics::catch,
    partition::{Granted, Partition},
    preparations::{Attempt, Load, Preparations, Progress, Queue},
};
use baton_api_types::KEYS_MAX;
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    pin::pin,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::{
    select,
    sync::{Notify, mpsc},
    time::{sleep, timeout},
};

/// From this failure in a row under one grant, the member gives the partition up.
const FAILURES_MAX: u32 = 3;
/// A failure after this much work counts as the first one.
const WORKED_MIN: Duration = Duration::from_secs(60);
/// A partition that returns within this time after its pause continues its backoff.
const STREAK_RETENTION: Nanos = 60_000 * MS;
/// The member waits this long for the handlers of lost partitions before it rejoins.
const LOST_LIMIT_MS: u64 = 10_000;
/// A retry that has waited this long for running requests counts as another failure.
const REQUESTS_LIMIT: Duration = Duration::from_secs(10);

impl<L: Listener> Builder<L> {
    /// Runs this handler for each partition, as long as this process owns it. It replaces the
    /// listener.
    ///
    /// The handler must return when [`Guard::sleep`] returns false or [`Guard::ended`] returns:
    /// only then do others get the partition. If it returns earlier, the partition stays with this
    /// member, but is idle. If it fails or panics, it is called again after 1 s, then 2 s, up to
    /// [`max_backoff`](Self::max_backoff). After three failures in a row, the member gives the
    /// partition up, and another member gets it. While heartbeats fail, the member keeps retrying
    /// instead, unless the error is [`Lost`].
    ///
    /// Use [`Guard::run_blocking`] for blocking work. The release does not wait for tasks and threads
    /// that the handler starts in other ways.
    pub fn work<F, W>(self, function: F) -> Builder<Work<F>>
    where
        F: Fn(Guard) -> W + Send + Sync + 'static,
        W: Future<Output = Result<(), ListenerError>> + Send + 'static,
    {
        self.listener(Work(function))
    }
}

/// See [`Builder::work`].
pub struct Work<F>(F);

impl<F, W> Listener for Work<F>
where
    F: Fn(Guard) -> W + Send + Sync + 'static,
    W: Future<Output = Result<(), ListenerError>> + Send + 'static,
{
    fn serve(self, queue: CallQueue) -> impl Future<Output = ()> + Send {
        serve(Handler::Plain(Arc::new(move |guard| self.0(guard).boxed())), queue)
    }
}

type PlainWork = dyn Fn(Guard) -> BoxFuture<'static, Result<(), ListenerError>> + Send + Sync;

/// What runs for each partition.
#[derive(Clone)]
pub(crate) enum Handler {
    Plain(Arc<PlainWork>),
    Prepared(Load),
}

impl Handler {
    /// `attempt` is the preparation that began before the grant.
    async fn call(
        &self,
        context: &Arc<MemberContext>,
        guard: &Guard,
        attempt: Option<Attempt>,
    ) -> Result<(), ListenerError> {
        if guard.has_requests() {
            let drained = timeout(REQUESTS_LIMIT, guard.drained()).await;
            drained.map_err(|_| "requests are still running after the handler failed")?;
            if !guard.is_kept() {
                return Err(Lost.into());
            }
        }
        match self {
            Handler::Plain(function) => {
                guard.note_start();
                function(guard.clone()).await
            }
            Handler::Prepared(load) => {
                let attempt = attempt.unwrap_or_else(|| Attempt::cold(load, context, guard));
                attempt.work(guard, &context.log).await
            }
        }
    }
}

/// Carries out the calls until the driver ends.
pub(crate) fn serve(handler: Handler, queue: CallQueue) -> BoxFuture<'static, ()> {
    let CallQueue { context, calls, reports, backoff, prepare_concurrency } = queue;
    let (ended, endings) = mpsc::unbounded_channel();
    let (progress, progress_queue) = mpsc::unbounded_channel();
    let preparations = match &handler {
        Handler::Plain(_) => None,
        Handler::Prepared(load) => Some(Preparations {
            load: load.clone(),
            concurrency: prepare_concurrency,
            context: context.clone(),
            reports: reports.clone(),
            progress,
            backoff,
            state: Queue::default(),
        }),
    };
    let functions = Functions {
        handler,
        preparations,
        context,
        reports,
        backoff,
        ended,
        running: BTreeMap::new(),
        lost: VecDeque::new(),
        stuck: BTreeMap::new(),
        streaks: BTreeMap::new(),
    };
    functions.run(calls, endings, progress_queue).boxed()
}

/// A handler that is still running.
struct Running {
    guard: Guard,
    /// Drops the handler at its next await.
    cancel: Arc<Notify>,
    /// What the driver waits for.
    asked: Option<Callback>,
}

/// The consecutive failures of a partition's handler. They outlast the grant.
#[derive(Clone, Copy, Default)]
struct Streak {
    failures: u32,
    retry_at: Nanos,
}

/// Signals that a handler and its blocking work have ended.
struct Ending {
    guard: Guard,
    streak: Streak,
    queue: mpsc::UnboundedSender<(Guard, Streak)>,
}
impl Drop for Ending {
    fn drop(&mut self) {
        let _ = self.queue.send((self.guard.clone(), self.streak));
    }
}

struct Functions {
    handler: Handler,
    /// None without a `prepare` function.
    preparations: Option<Preparations>,
    context: Arc<MemberContext>,
    reports: mpsc::UnboundedSender<Report>,
    backoff: Backoff,
    ended: mpsc::UnboundedSender<(Guard, Streak)>,
    running: BTreeMap<Partition, Running>,
    /// Lost grants whose handlers were running, with the time until which the member waits.
    lost: VecDeque<(Nanos, Granted)>,
    /// Handlers that did not exit after a loss, with the later grant that waits for them. By
    /// resource, because the number of a key can pass to another one.
    stuck: BTreeMap<String, (u64, Option<Guard>)>,
    /// By resource.
    streaks: BTreeMap<String, Streak>,
}

impl Functions {
    async fn run(
        mut self,
        mut calls: mpsc::UnboundedReceiver<ListenerCall>,
        mut endings: mpsc::UnboundedReceiver<(Guard, Streak)>,
        mut progress: mpsc::UnboundedReceiver<Progress>,
    ) {
        loop {
            let limit = self.lost.front().map(|(until, _)| *until);
            let pause = limit.unwrap_or(Nanos::MAX).saturating_sub(clock::now());
            select! { biased;
                Some((guard, streak)) = endings.recv() => self.function_ended(&guard, streak),
                // Before the calls, so that a grant knows whether its preparation has failed.
                Some(progress) = progress.recv() => self.prepare(|p| p.note(progress)),
                call = calls.recv() => match call {
                    Some(call) => self.carry_out(call),
                    None => return,
                },
                () = sleep(Duration::from_nanos(pause)), if limit.is_some() => self.abandon_lost(),
            }
        }
    }

    fn carry_out(&mut self, call: ListenerCall) {
        match call {
            ListenerCall::Assigned(guards) => {
                if self.preparations.is_none() {
                    self.context.table.open(&guards);
                }
                guards.into_iter().for_each(|guard| self.assign(guard));
            }
            ListenerCall::Revoked(granted) => {
                self.context.table.close(&granted);
                self.ask(Callback::Revoke, granted);
            }
            ListenerCall::Lost(granted) => self.ask(Callback::Lost, granted),
            ListenerCall::Prepare(new) => self.prepare(|p| p.add(new)),
            ListenerCall::Use(ids) => self.prepare(|p| p.keep_for_grant(ids)),
            ListenerCall::Discard(ids) => self.prepare(|p| p.discard(ids)),
        }
    }

    fn prepare(&mut self, change: impl FnOnce(&mut Preparations)) {
        if let Some(preparations) = &mut self.preparations {
            change(preparations);
        }
    }

    fn assign(&mut self, guard: Guard) {
        let attempt = self.preparations.as_mut().and_then(|p| p.take(guard.partition()));
        let Some((_, waiting)) = self.stuck.get_mut(&guard.resource()) else {
            return self.start(guard, attempt);
        };
        attempt.into_iter().for_each(Attempt::discard);
        *waiting = Some(guard.clone());
        let reason = "the function of an earlier grant has not ended";
        guard.note_failure(reason);
        let context = self.context.clone();
        tokio::spawn(async move { context.give_up(guard.granted(), reason.into(), true).await });
    }

    fn start(&mut self, guard: Guard, attempt: Option<Attempt>) {
        let is_recent = |s: &Streak| clock::now().saturating_sub(s.retry_at) < STREAK_RETENTION;
        let streak = self.streaks.remove(&guard.resource()).filter(is_recent).unwrap_or_default();
        let mut ending = Ending { guard: guard.clone(), streak, queue: self.ended.clone() };
        let (handler, context) = (self.handler.clone(), self.context.clone());
        let (cancel, backoff) = (Arc::new(Notify::new()), self.backoff);
        let running = Running { guard: guard.clone(), cancel: cancel.clone(), asked: None };
        self.running.insert(guard.partition().clone(), running);
        tokio::spawn(async move {
            {
                let work = pin!(repeat(&handler, attempt, &context, backoff, &mut ending));
                select! { biased;
                    () = cancel.notified() => {}
                    () = guard.timed(work) => {}
                }
            }
            guard.withdraw_state();
            guard.drained().await;
            guard.idle().await;
            drop(ending);
        });
    }

    /// The driver waits until the handlers have exited. Their guards tell them to stop.
    fn ask(&mut self, callback: Callback, granted: Vec<Granted>) {
        for (partition, token) in granted {
            match self.running.get_mut(&partition).filter(|r| r.guard.token() == token) {
                Some(running) => {
                    running.asked = Some(callback);
                    if callback == Callback::Lost {
                        let mut until = clock::now() + LOST_LIMIT_MS * MS;
                        if running.guard.has_requests() {
                            // A request cannot be cancelled, and rejoining confirms the release.
                            until = until.max(running.guard.granted_until());
                            let text = format!(
                                "{} is lost; waiting for its running requests",
                                running.guard
                            );
                            self.context.log.warn(&text);
                        }
                        let place = self.lost.partition_point(|(other, _)| *other <= until);
                        self.lost.insert(place, (until, (partition, token)));
                    }
                }
                None => self.report(callback, (partition, token)),
            }
        }
    }

    fn function_ended(&mut self, guard: &Guard, streak: Streak) {
        let (granted, resource) = ((guard.partition().clone(), guard.token()), guard.resource());
        let (partition, token) = &granted;
        // Removed keys never succeed, so their entries would accumulate.
        if self.streaks.len() > KEYS_MAX {
            self.streaks.pop_first();
        }
        if streak.failures > 0 {
            self.streaks.insert(resource.clone(), streak);
        }
        if self.stuck.get(&resource).is_some_and(|(stuck, _)| stuck == token) {
            let waiting = self.stuck.remove(&resource).and_then(|(_, guard)| guard);
            if let Some(guard) = waiting.filter(Guard::is_active) {
                self.start(guard, None);
            }
        } else if self.running.get(partition).is_some_and(|r| r.guard.token() == *token)
            && let Some(callback) = self.running.remove(partition).and_then(|r| r.asked)
        {
            self.report(callback, granted);
        }
    }

    /// Stops waiting for the handlers of lost partitions. The member refuses these
    /// partitions until the handlers have exited.
    fn abandon_lost(&mut self) {
        let now = clock::now();
        while let Some((_, (partition, token))) = self.lost.pop_front_if(|(until, _)| *until <= now)
        {
            if self.running.get(&partition).is_none_or(|r| r.guard.token() != token) {
                continue;
            }
            let Some(running) = self.running.remove(&partition) else { continue };
            running.cancel.notify_one();
            self.context.log.error(&format!(
                "{}: the handler or a request is still running after the partition was lost",
                running.guard
            ));
            self.stuck.insert(running.guard.resource(), (token, None));
            self.report(Callback::Lost, (partition, token));
        }
    }

    /// The driver has ended if it takes no report.
    fn report(&self, callback: Callback, granted: Granted) {
        let _ = self.reports.send(Report::Finished(callback, vec![granted]));
    }
}

/// Calls the handler until it succeeds, the partition must be released, or the member has given
/// it up.
async fn repeat(
    handler: &Handler,
    mut attempt: Option<Attempt>,
    context: &Arc<MemberContext>,
    backoff: Backoff,
    ending: &mut Ending,
) {
    let guard = &ending.guard.clone();
    // Each grant gets all its attempts. Otherwise a partition that fails everywhere would move at
    // every failure.
    let mut failures = 0;
    loop {
        let pause = ending.streak.retry_at.saturating_sub(clock::now());
        if pause > 0 && !guard.sleep(Duration::from_nanos(pause)).await {
            return attempt.into_iter().for_each(Attempt::discard);
        }
        let began = clock::now();
        let result = catch(handler.call(context, guard, attempt.take())).await;
        if !matches!(result, Ok(Ok(()))) {
            guard.withdraw_state();
            if matches!(handler, Handler::Prepared(_)) {
                guard.set_open(false);
            }
        }
        guard.idle().await;
        guard.stop_progress_timeout();
        let (error, is_loss) = match result {
            Ok(Ok(())) => {
                ending.streak = Streak::default();
                guard.note_success();
                return guard.ended().await;
            }
            Ok(Err(error)) => (with_sources(&*error), error.is::<Lost>()),
            Err(panic) => (panic, false),
        };
        if !guard.is_kept() {
            if !is_loss {
                context.log.warn(&format!("{guard}: the handler failed while stopping: {error}"));
            }
            return;
        }
        guard.note_failure(&error);
        if clock::now().saturating_sub(began) > clock::nanos(WORKED_MIN) {
            failures = 0;
            ending.streak = Streak::default();
        }
        failures += 1;
        ending.streak.failures += 1;
        let pause = backoff.pause_after(ending.streak.failures);
        ending.streak.retry_at = clock::now().saturating_add(clock::nanos(pause));
        let text = format!("the handler for {guard} has failed {failures} times in a row: {error}");
        context.notice(text);
        let granted = (guard.partition().clone(), guard.token());
        let reason = format!("failed {failures} times: {error}");
        // After a fence has refused the token, no retry can succeed.
        let must_keep = context.is_cut_off.load(SeqCst) && !is_loss;
        let has_stopped = !guard.has_requests();
        if failures >= FAILURES_MAX
            && !must_keep
            && context.give_up(granted, reason, has_stopped).await
        {
            return;
        }
    }
}
