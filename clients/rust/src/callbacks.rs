//! The listener of a member, and how it is called: one callback at a time, and in order for each
//! partition.
//!
//! A failed callback affects only the partitions that caused the failure. If it was called for
//! several partitions, it is retried for each one separately. A partition that the listener cannot
//! prepare stays with this member, without guards: another member would probably fail on it too,
//! and it would take down one worker after another. The member retries with backoff.
//!
//! If nothing that the member has can be prepared, the fault may be on this machine. Then the
//! member gives all partitions up, and others get them. If the cluster does not support that, the
//! member steps aside: it leaves the group for a while.

mod backlog;

use crate::{
    backoff::Backoff,
    clock::{self, Nanos},
    context::MemberContext,
    guard::Guard,
    log::with_sources,
    machine::{Callback, Preparation, PreparationId},
    panics::catch,
    partition::{Granted, Partition},
};
use backlog::Backlog;
use futures_util::future::join_all;
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use tokio::{select, sync::mpsc, time::sleep};

/// How many times the member tries each of its partitions before it gives them all up. Once it has
/// stepped aside, one try is enough.
const TRIES_MAX: u32 = 5;
/// A callback that is still running after this many pauses is reported, and again whenever its
/// running time has doubled.
const SLOW_PAUSES: u32 = 30;
/// How long a member steps aside the first time, in pauses. It doubles each time until a partition
/// can be prepared.
const ASIDE_PAUSES: u32 = 30;
const ASIDE_DOUBLINGS: u32 = 4;

/// Why a listener cannot prepare partitions.
pub type ListenerError = Box<dyn std::error::Error + Send + Sync>;

/// Callbacks for assignment changes. They run one at a time, and the member renews its lease
/// meanwhile.
///
/// Grants that arrive during a callback are passed together in one later call, and so are
/// revocations. The callbacks of each partition keep their order: a partition that is revoked
/// before its grant was passed on still gets `on_assigned` first.
pub trait Listener: Send + Sync + 'static {
    /// The member owns these partitions from now on. [`Member::guard`] and [`Member::assignment`]
    /// return them once this has returned, so register tokens and open resources here.
    ///
    /// If it panics, `on_lost` is called for the same partitions, and then this method is retried
    /// for each one separately. A partition that cannot be prepared stays idle, and the others
    /// continue. The member logs the reason, reports [`Event::Notice`](crate::Event::Notice) and
    /// tries again, at least once per [`max_backoff`](crate::Builder::max_backoff). If it can
    /// prepare none of its partitions, it gives them up, so that other members get them.
    ///
    /// [`Member::guard`]: crate::Member::guard
    /// [`Member::assignment`]: crate::Member::assignment
    fn on_assigned(&self, granted: &[Guard]) -> impl Future<Output = ()> + Send {
        let _ = granted;
        async {}
    }
    /// Like [`on_assigned`](Self::on_assigned), but returns an error instead of panicking. The
    /// member calls only this method.
    fn try_on_assigned(
        &self,
        granted: &[Guard],
    ) -> impl Future<Output = Result<(), ListenerError>> + Send {
        async {
            self.on_assigned(granted).await;
            Ok(())
        }
    }
    /// The member must release these partitions. Finish the work and commit offsets here: existing
    /// guards stay valid until this returns or the lease expires, and only then can other members
    /// get the partitions. `Member::guard` and `Member::assignment` no longer return them. If this
    /// method takes longer than the rebalance timeout, the member is removed.
    ///
    /// If it panics, it is called again for each partition separately. If it panics again, that
    /// partition's guards become invalid immediately.
    fn on_revoked(&self, revoked: &[Guard]) -> impl Future<Output = ()> + Send {
        let _ = revoked;
        async {}
    }
    /// The member has already lost these partitions and their guards are invalid. Abort the work.
    /// The member rejoins when this returns.
    fn on_lost(&self, lost: &[Partition]) -> impl Future<Output = ()> + Send {
        let _ = lost;
        async {}
    }
    /// Runs the callbacks. Only this library overrides it.
    #[doc(hidden)]
    fn serve(self, queue: CallQueue) -> impl Future<Output = ()> + Send
    where
        Self: Sized,
    {
        call_listener(self, queue)
    }
}
/// A listener that does nothing, for programs that only use guards.
impl Listener for () {}

/// A callback to run.
pub(crate) enum ListenerCall {
    Assigned(Vec<Guard>),
    Revoked(Vec<Granted>),
    Lost(Vec<Granted>),
    Prepare(Vec<Preparation>),
    Use(Vec<PreparationId>),
    Discard(Vec<PreparationId>),
}

/// What the driver learns from the callbacks.
pub(crate) enum Report {
    Finished(Callback, Vec<Granted>),
    /// A preparation has ended, perhaps with an error.
    Prepared(PreparationId, Option<String>),
    /// No partition of the member can be prepared.
    StepAside(Duration),
    /// The task that calls the listener has panicked.
    Failed(String),
}

/// A partition of this member that the listener could not prepare yet.
struct Unprepared {
    token: u64,
    tries: u32,
    retry_at: Nanos,
}

pub(crate) struct Callbacks<L> {
    listener: L,
    context: Arc<MemberContext>,
    reports: mpsc::UnboundedSender<Report>,
    unprepared: BTreeMap<Partition, Unprepared>,
    times_aside: u32,
    backoff: Backoff,
}

/// What a listener is called for, and where it reports to.
pub struct CallQueue {
    pub(crate) context: Arc<MemberContext>,
    pub(crate) calls: mpsc::UnboundedReceiver<ListenerCall>,
    pub(crate) reports: mpsc::UnboundedSender<Report>,
    pub(crate) backoff: Backoff,
    pub(crate) prepare_concurrency: usize,
}

/// Calls the listener until the driver ends.
pub(crate) async fn call_listener<L: Listener>(listener: L, queue: CallQueue) {
    let CallQueue { context, calls, reports, backoff, .. } = queue;
    let unprepared = BTreeMap::new();
    Callbacks { listener, context, reports, unprepared, times_aside: 0, backoff }.run(calls).await;
}

impl<L: Listener> Callbacks<L> {
    /// Runs callbacks until the driver ends.
    ///
    /// A partition has guards between the end of `on_assigned` and the start of `on_revoked`. So a
    /// listener can prepare the use of a partition, for example register the token at the sink.
    async fn run(mut self, mut calls: mpsc::UnboundedReceiver<ListenerCall>) {
        let mut backlog = Backlog::default();
        loop {
            while let Ok(call) = calls.try_recv() {
                backlog.push(call);
            }
            if let Some(call) = backlog.pop_merged() {
                self.carry_out(call).await;
                // Retries take turns with the calls, which may never stop arriving.
                if self.next_retry().is_some_and(|at| at <= clock::now()) {
                    self.retry().await;
                }
                continue;
            }
            let retry_at = self.next_retry();
            let pause = retry_at.unwrap_or(0).saturating_sub(clock::now());
            select! { biased;
                call = calls.recv() => match call {
                    Some(call) => backlog.push(call),
                    None => return,
                },
                () = sleep(Duration::from_nanos(pause)), if retry_at.is_some() => self.retry().await,
            }
        }
    }

    fn next_retry(&self) -> Option<Nanos> {
        self.unprepared.values().map(|u| u.retry_at).min()
    }

    async fn carry_out(&mut self, call: ListenerCall) {
        match call {
            ListenerCall::Assigned(guards) => self.assign(guards).await,
            ListenerCall::Revoked(granted) => {
                let known = self.forget_unprepared(&granted);
                if !known.is_empty() {
                    let guards = self.context.table.close(&known);
                    self.revoke(&guards).await;
                    for guard in &guards {
                        guard.idle().await;
                    }
                }
                self.report(Report::Finished(Callback::Revoke, granted));
            }
            ListenerCall::Lost(granted) => {
                let known = self.forget_unprepared(&granted);
                if !known.is_empty() {
                    self.lose(known.into_iter().map(|(p, _)| p).collect()).await;
                }
                self.report(Report::Finished(Callback::Lost, granted));
            }
            // A member with a listener has no upcoming partitions.
            ListenerCall::Prepare(_) | ListenerCall::Use(_) | ListenerCall::Discard(_) => {}
        }
    }

    /// Sending fails only if the driver has exited, in which case no more calls arrive.
    fn report(&self, report: Report) {
        let _ = self.reports.send(report);
    }

    /// Returns the partitions that the listener has prepared.
    fn forget_unprepared(&mut self, granted: &[Granted]) -> Vec<Granted> {
        let is_prepared = |(partition, _): &&Granted| self.unprepared.remove(partition).is_none();
        granted.iter().filter(is_prepared).cloned().collect()
    }

    async fn assign(&mut self, guards: Vec<Guard>) {
        let Err(error) = self.prepare(&guards).await else {
            self.times_aside = 0;
            return;
        };
        if let [guard] = &guards[..] {
            return self.record_failure(guard, 1, &error).await;
        }
        self.context.log.warn(&format!(
            "the listener failed to prepare {} partitions, retrying each one separately: {error}",
            guards.len()
        ));
        for guard in guards {
            let unprepared = Unprepared { token: guard.token(), tries: 0, retry_at: clock::now() };
            self.unprepared.insert(guard.partition().clone(), unprepared);
        }
    }

    /// Prepares partitions and lets the member hand out their guards. After a failure the guards
    /// are invalid, and the listener has been told to abort what it has begun with them.
    async fn prepare(&self, guards: &[Guard]) -> Result<(), String> {
        let call = async { self.listener.try_on_assigned(guards).await };
        let result = self.watch("on_assigned", catch(call)).await;
        let Err(error) = result.and_then(|r| r.map_err(|e| with_sources(&*e))) else {
            self.context.table.open(guards);
            guards.iter().for_each(Guard::note_success);
            return Ok(());
        };
        self.context.table.suspend(guards);
        self.lose(guards.iter().map(|g| g.partition().clone()).collect()).await;
        Err(error)
    }

    /// Retries the partition that has waited longest.
    async fn retry(&mut self) {
        let Some((partition, found)) = self.unprepared.iter().min_by_key(|(_, u)| u.retry_at)
        else {
            return;
        };
        let (partition, tries) = (partition.clone(), found.tries + 1);
        let Some(guard) = self.context.table.reissue(&(partition.clone(), found.token)) else {
            // The member has lost the partition, and the call that says so is on its way.
            if let Some(u) = self.unprepared.get_mut(&partition) {
                u.retry_at = after(self.backoff.first);
            }
            return;
        };
        match self.prepare(std::slice::from_ref(&guard)).await {
            Err(error) => self.record_failure(&guard, tries, &error).await,
            Ok(()) => {
                self.unprepared.remove(&partition);
                self.times_aside = 0;
            }
        }
    }

    async fn record_failure(&mut self, guard: &Guard, tries: u32, error: &str) {
        guard.note_failure(error);
        let pause = self.backoff.pause_after(tries);
        let retry_at = after(pause);
        let partition = guard.partition().clone();
        // Log less often as the failures continue.
        if tries.is_power_of_two() {
            self.context.notice(format!(
                "the listener cannot prepare {guard}: {error}. No member is working on it; \
                 retrying in {:.1} s",
                pause.as_secs_f64()
            ));
        }
        self.unprepared.insert(partition, Unprepared { token: guard.token(), tries, retry_at });
        let enough = if self.times_aside == 0 { TRIES_MAX } else { 1 };
        let is_useless = self.unprepared.values().all(|u| u.tries >= enough)
            && self.context.table.guards().is_empty();
        let is_cut_off = self.context.is_cut_off.load(SeqCst);
        if is_useless && !is_cut_off && !self.give_up_unprepared(error).await {
            let pause =
                self.backoff.first * ASIDE_PAUSES * (1 << self.times_aside.min(ASIDE_DOUBLINGS));
            self.times_aside += 1;
            self.report(Report::StepAside(pause));
        }
    }

    /// Returns whether the member has given any partition up.
    async fn give_up_unprepared(&mut self, error: &str) -> bool {
        let requests = self.unprepared.iter().map(|(partition, unprepared)| {
            let reason = format!("the listener can prepare no partition: {error}");
            self.context.give_up((partition.clone(), unprepared.token), reason, true)
        });
        let results = join_all(requests).await;
        let mut is_given_up = results.iter();
        self.unprepared.retain(|_, _| is_given_up.next() != Some(&true));
        results.contains(&true)
    }

    /// Calls `on_revoked`. If it fails for a partition, that partition's guards become invalid.
    async fn revoke(&self, guards: &[Guard]) {
        let revoke = async |guards: &[Guard]| {
            let call = async { self.listener.on_revoked(guards).await };
            self.watch("on_revoked", catch(call)).await
        };
        let Err(error) = revoke(guards).await else { return };
        self.warn("on_revoked", &error);
        for guard in guards.chunks(1) {
            if guards.len() == 1 || revoke(guard).await.is_err() {
                self.context.table.suspend(guard);
            }
        }
    }

    /// Calls `on_lost`.
    async fn lose(&self, partitions: Vec<Partition>) {
        let lose = async |partitions: &[Partition]| {
            let call = async { self.listener.on_lost(partitions).await };
            self.watch("on_lost", catch(call)).await
        };
        let Err(error) = lose(&partitions).await else { return };
        self.warn("on_lost", &error);
        if partitions.len() > 1 {
            for partition in partitions.chunks(1) {
                let _ = lose(partition).await;
            }
        }
    }

    /// Waits for a callback. All others wait for it too, so a slow one is reported.
    async fn watch<T>(&self, callback: &str, call: impl Future<Output = T>) -> T {
        let (mut call, began) = (pin!(call), clock::now());
        let mut pause = self.backoff.first * SLOW_PAUSES;
        loop {
            select! { biased;
                result = &mut call => return result,
                () = sleep(pause) => {}
            }
            pause = Duration::from_nanos(clock::now().saturating_sub(began));
            self.context.notice(format!(
                "{callback} has run for {} s. Until it returns, the member can neither start nor \
                 release other partitions",
                pause.as_secs()
            ));
        }
    }

    fn warn(&self, callback: &str, error: &str) {
        self.context.notice(format!(
            "{callback} has panicked: {error}. The member no longer uses these partitions"
        ));
    }
}

fn after(pause: Duration) -> Nanos {
    clock::now().saturating_add(pause.as_nanos() as u64)
}
