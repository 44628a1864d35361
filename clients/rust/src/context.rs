//! What the tasks of a member and its handle share.

use crate::{
    clock::{self, Nanos},
    event::Event,
    guard::Table,
    http::{HttpClient, escape},
    log::Log,
    machine::StopReason,
    offsets::Offsets,
    panics::panic_message,
    partition::Granted,
    readiness::Readiness,
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};
use tokio::sync::{Notify, mpsc, oneshot};

pub(crate) type EventHook = Arc<dyn Fn(&Event) + Send + Sync>;

/// State that the `Member` handle and the driver share.
pub(crate) struct MemberContext {
    pub group: String,
    /// Only for the lease thread.
    pub http: HttpClient,
    pub log: Log,
    pub table: Table,
    pub offsets: Arc<Offsets>,
    pub joined: AtomicBool,
    pub joined_notify: Notify,
    /// When the lease expires; 0 without one.
    pub connected_until: AtomicU64,
    /// The last heartbeat has failed, so no other member could get what this one gives up.
    pub is_cut_off: AtomicBool,
    pub readiness: Mutex<Readiness>,
    /// When the program's runtime last ran a task of the member.
    pub runtime_ran: AtomicU64,
    pub hook: Option<EventHook>,
    pub give_ups: mpsc::UnboundedSender<GiveUp>,
}

impl MemberContext {
    pub fn member_path(&self, member_id: &str) -> String {
        format!("/v1/groups/{}/members/{}", escape(&self.group), escape(member_id))
    }
    pub fn readiness(&self) -> MutexGuard<'_, Readiness> {
        self.readiness.lock().unwrap_or_else(PoisonError::into_inner)
    }
    pub fn emit(&self, event: Event) {
        let Some(hook) = &self.hook else { return };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| hook(&event))) {
            let error = panic_message(&*panic);
            self.log.error(&format!("the event callback panicked: {error}"));
        }
    }
    /// Reports something that keeps the member from working.
    pub fn notice(&self, text: String) {
        self.log.error(&text);
        self.emit(Event::Notice { at: clock::now(), text });
    }
    /// Gives a partition up. Returns false if the member keeps it. `ended`: its work has ended.
    pub async fn give_up(&self, granted: Granted, reason: String, ended: bool) -> bool {
        let (reply, done) = oneshot::channel();
        let _ = self.give_ups.send(GiveUp { granted, reason, ended, reply });
        done.await.unwrap_or(false)
    }
    pub fn emit_stopped(&self, granted: &[Granted], at: Nanos, reason: StopReason) {
        for (partition, token) in granted {
            self.emit(Event::Stopped { partition: partition.clone(), token: *token, at, reason });
        }
    }
    /// If the lease has expired, the guards became invalid at its deadline, `at`. Otherwise, and
    /// if the lease was cut short, the event carries the current time.
    pub fn emit_lost(&self, granted: &[Granted], at: Nanos, reason: StopReason) {
        let has_expired = reason == StopReason::Lapsed && at >= self.connected_until.load(SeqCst);
        self.emit_stopped(granted, if has_expired { at } else { clock::now() }, reason);
    }
    /// Invalidates all guards, as at a crash.
    pub fn stop_all_guards(&self) {
        self.connected_until.store(0, SeqCst);
        let stopped = self.table.stop_all();
        self.emit_stopped(&stopped, clock::now(), StopReason::Crashed);
    }
}

/// A request to give a partition up. The reply says whether the coordinator supports it.
pub(crate) struct GiveUp {
    pub granted: Granted,
    pub reason: String,
    pub ended: bool,
    pub reply: oneshot::Sender<bool>,
}
