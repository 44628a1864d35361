//! The public interface of a group member: build it, list its guards, commit offsets, leave.

pub use crate::{
    builder::Builder,
    callbacks::{Listener, ListenerError},
    event::{EndReason, Event},
};

use crate::{
    admin::Admin,
    builder::Settings,
    callbacks::{CallQueue, Report},
    clock,
    context::{EventHook, GiveUp, MemberContext},
    driver::{Leave, MemberDriver, Pace},
    error::Error,
    guard::{Guard, Offset, Table},
    lease_thread::{self, IS_SEPARATE, Task},
    load::Reporter,
    log::Log,
    machine::MemberStateMachine,
    member_id,
    offsets::{Identity, Offsets},
    panics::catch,
    random::entropy,
};
use baton_api_types::{CommitResult, CommittedOffset, KEYS_TOPIC, KeysChangeResponse};
use std::{
    future::Future,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::{sleep, timeout},
};

impl<L: Listener> Builder<L> {
    /// Starts the member. It joins in the background and runs until it leaves or is dropped.
    pub async fn spawn(self) -> Result<Member, Error> {
        let Builder { settings: mut s, listener } = self;
        s.config.member_id_is_random = s.member_id.is_none();
        s.config.member_id = s.member_id.take().unwrap_or_else(|| member_id::generate(entropy()));
        validate(&s)?;
        let lease_thread = lease_thread::runtime()?;
        let machine = MemberStateMachine::new(s.config.clone(), Box::new(entropy));
        let (give_ups, give_up_queue) = mpsc::unbounded_channel();
        let context = Arc::new(context(&s, &machine, give_ups)?);
        let hands_over = s.join_options.prepares && s.config.instance_id.is_none();
        let rebalance_timeout = Duration::from_millis(s.config.rebalance_timeout_ms);
        let leave_limit = if hands_over { s.shutdown_timeout } else { rebalance_timeout };
        let (calls, call_queue) = mpsc::unbounded_channel();
        let (report_queue, reports) = mpsc::unbounded_channel();
        let (leave, leaves) = mpsc::channel(1);
        let queue = CallQueue {
            context: context.clone(),
            calls: call_queue,
            reports: report_queue.clone(),
            backoff: s.backoff,
            prepare_concurrency: s.prepare_concurrency,
        };
        let mut tasks = vec![Task(tokio::spawn(async move {
            if let Err(panic) = catch(listener.serve(queue)).await {
                let _ = report_queue.send(Report::Failed(panic));
            }
        }))];
        let stall_timeout = IS_SEPARATE.then_some(s.stall_timeout);
        tasks.extend(stall_timeout.map(|limit| Task(tokio::spawn(pulse(context.clone(), limit)))));
        let usual_finish = (s.shutdown_timeout / 5 * 2).min(Duration::from_secs(10));
        let driver = MemberDriver {
            machine,
            context: context.clone(),
            calls,
            reports,
            leaves,
            give_ups: give_up_queue,
            leave_timeout: s.leave_timeout,
            finish_timeout: hands_over.then_some(s.finish_timeout.unwrap_or(usual_finish)),
            notices: Vec::new(),
            config: s.config,
            join_options: s.join_options,
            refusal: None,
            stall_timeout,
            progress_timeout: s.progress_timeout,
            counted_jumps: clock::jumps(),
            decided_at: clock::now(),
            jumps_at_heartbeat: 0,
            pace: Pace::default(),
            stalls: Default::default(),
            reporter: Reporter::default(),
        };
        let (end, ended) = watch::channel(None);
        let shared = context.clone();
        tasks.push(Task(lease_thread.spawn(async move {
            let reason = catch(driver.run()).await.unwrap_or_else(|panic| {
                shared.stop_all_guards();
                EndReason::Failed(panic)
            });
            if matches!(reason, EndReason::Failed(_)) {
                shared.log.error(&reason.to_string());
            }
            end.send_replace(Some(reason));
        })));
        Ok(Member { context, leave, leave_limit, tasks, ended })
    }
}

fn validate(s: &Settings) -> Result<(), Error> {
    let problem = if s.group.is_empty() {
        "the group id is empty"
    } else if s.config.member_id.is_empty() {
        "the member id is empty"
    } else if s.config.topics.iter().any(|topic| topic == KEYS_TOPIC) {
        "@keys is not a topic: use the `keys` option"
    } else if !s.join_options.has_valid_pools() {
        "`pools` needs the `keys` option, and 1 to 100 names of letters, digits, '.', '_' and '-'"
    } else if s.stall_timeout.is_zero() || s.progress_timeout.is_some_and(|t| t.is_zero()) {
        "the stall timeout and the progress timeout must be above zero"
    } else if s.backoff.max.is_zero() {
        "max_backoff must be above zero"
    } else if s.prepare_concurrency == 0 || s.join_options.max_partitions == Some(0) {
        "prepare_concurrency and max_partitions must be at least 1"
    } else {
        return Ok(());
    };
    Err(Error::Invalid(problem.into()))
}

fn context(
    s: &Settings,
    machine: &MemberStateMachine,
    give_ups: mpsc::UnboundedSender<GiveUp>,
) -> Result<MemberContext, Error> {
    let http = s.http()?;
    let (member_id, incarnation) = (machine.member_id().into(), machine.incarnation());
    let identity = Identity { member_id, incarnation, commit_seq: 0 };
    let offsets = Arc::new(Offsets::new(&s.group, http.clone(), identity));
    Ok(MemberContext {
        table: Table::new(&s.group, s.config.self_fencing, offsets.clone()),
        group: s.group.clone(),
        http: if IS_SEPARATE { http.with_own_connections() } else { http },
        log: Log::new(&s.group, s.logs_to_stderr),
        offsets,
        joined: AtomicBool::new(false),
        joined_notify: Notify::new(),
        connected_until: AtomicU64::new(0),
        is_cut_off: AtomicBool::new(false),
        readiness: Mutex::default(),
        runtime_ran: AtomicU64::new(clock::now()),
        hook: s.hook.clone().map(in_current_runtime),
        give_ups,
    })
}

/// Tasks that the hook spawns belong on the program's runtime, not on the lease thread.
fn in_current_runtime(hook: EventHook) -> EventHook {
    #[cfg(not(madsim))]
    let hook = {
        let runtime = tokio::runtime::Handle::current();
        Arc::new(move |event: &Event| {
            let _entered = runtime.enter();
            hook(event)
        })
    };
    hook
}

/// Shows the lease thread that the program's runtime runs.
async fn pulse(context: Arc<MemberContext>, stall_timeout: Duration) {
    loop {
        context.runtime_ran.store(clock::now(), SeqCst);
        sleep((stall_timeout / 4).min(Duration::from_secs(1))).await;
    }
}

/// A running member. Dropping it without `leave` is equivalent to a crash: its partitions are free
/// when its session expires.
pub struct Member {
    pub(crate) context: Arc<MemberContext>,
    leave: mpsc::Sender<Leave>,
    /// The time that `leave` announces.
    leave_limit: Duration,
    tasks: Vec<Task<()>>,
    ended: watch::Receiver<Option<EndReason>>,
}

impl Member {
    /// Configures a member of `group`. `nodes` are the HTTP addresses (`host:port`) of one or more
    /// nodes.
    pub fn builder<S: Into<String>>(
        nodes: impl IntoIterator<Item = S>,
        group: impl Into<String>,
    ) -> Builder<()> {
        let nodes = nodes.into_iter().map(Into::into).collect();
        Builder { settings: Settings::new(nodes, group.into()), listener: () }
    }
    pub fn member_id(&self) -> String {
        self.context.offsets.identity(|i| i.member_id.clone())
    }
    /// Whether the member is in the group with a valid lease.
    pub fn connected(&self) -> bool {
        clock::now() < self.context.connected_until.load(SeqCst).min(self.context.table.deadline())
    }
    /// Whether the member is [`connected`](Self::connected) and able to take partitions, for a
    /// readiness probe.
    ///
    /// A member that has no working or prepared partition is not ready during its first calls of
    /// [`prepare`](Builder::prepare), or after `prepare` has failed. It is ready again when a call
    /// succeeds, or 15 minutes after the last failure if it has nothing left to prepare.
    pub fn ready(&self) -> bool {
        let is_in_doubt = self.context.readiness().is_in_doubt(clock::now());
        self.connected() && (!is_in_doubt || !self.assignment().is_empty())
    }
    /// Whether the member has ended; [`ended`](Self::ended) returns the reason.
    pub fn has_ended(&self) -> bool {
        self.ended.borrow().is_some() || self.ended.has_changed().is_err()
    }
    /// Returns when the member has joined the group for the first time.
    pub async fn joined(&self) {
        loop {
            let notified = self.context.joined_notify.notified();
            tokio::pin!(notified);
            // Register before the check, so that a join between check and wait is not missed.
            notified.as_mut().enable();
            if self.context.joined.load(SeqCst) {
                return;
            }
            notified.await;
        }
    }
    /// Returns when the member has ended, with the reason. The future does not borrow the member, so
    /// a program can keep it beyond [`leave`](Self::leave).
    ///
    /// A member that cannot reach the cluster or is refused does not end: it keeps retrying. Only
    /// a refused [`singleton`](Builder::singleton) ends.
    pub fn ended(&self) -> impl Future<Output = EndReason> + Send + use<> {
        let mut ended = self.ended.clone();
        async move {
            let reason = ended.wait_for(Option::is_some).await;
            reason.ok().and_then(|reason| reason.clone()).unwrap_or(EndReason::Dropped)
        }
    }
    /// Whether the member owns the key now with a valid lease, and has not been asked to release it.
    ///
    /// The answer can be outdated at once. To serve requests, use a [`Service`](crate::Service).
    pub fn owns(&self, key: &str) -> bool {
        self.context.table.key_guard(key).is_some_and(|guard| guard.is_kept())
    }
    /// [`Admin::add_keys`] for the member's group.
    pub async fn add_keys<S: Into<String>>(
        &self,
        names: impl IntoIterator<Item = S>,
        weight: Option<u32>,
    ) -> Result<KeysChangeResponse, Error> {
        self.admin().add_keys(&self.context.group, names, weight).await
    }
    /// [`Admin::remove_keys`] for the member's group.
    pub async fn remove_keys<S: Into<String>>(
        &self,
        names: impl IntoIterator<Item = S>,
    ) -> Result<KeysChangeResponse, Error> {
        self.admin().remove_keys(&self.context.group, names).await
    }
    /// A client with the member's addresses and credentials, for example for
    /// [`restore_keys`](Admin::restore_keys).
    pub fn admin(&self) -> Admin {
        Admin::over(self.context.offsets.http.clone())
    }
    /// The guards of all partitions that the member owns now, for a status page. A partition is
    /// listed once `on_assigned` has returned, or `work` has its prepared state. A release does not
    /// wait for the caller.
    pub fn assignment(&self) -> Vec<Guard> {
        self.context.table.guards()
    }

    /// Commits offsets, each under the token of its grant, and retries until `limit`.
    ///
    /// Returns one result for each offset, in order; it is committed if the code is None. After an
    /// error the outcome is unknown, even if the server rejected the request: an earlier attempt
    /// may have succeeded without a response.
    pub async fn commit(
        &self,
        offsets: &[Offset],
        limit: Duration,
    ) -> Result<Vec<CommitResult>, Error> {
        self.context.offsets.commit(offsets, limit).await
    }

    /// Returns the committed offsets of all topics, of one topic or of one partition. Partitions
    /// without a committed offset are omitted from the result.
    pub async fn fetch(
        &self,
        topic: Option<&str>,
        partition: Option<i32>,
        limit: Duration,
    ) -> Result<Vec<CommittedOffset>, Error> {
        self.context.offsets.fetch(topic, partition, limit).await
    }

    /// Calls `on_revoked` for all partitions, then leaves the group, so that other members get them
    /// immediately. After an error they are free when the session expires. A member with an
    /// instance id keeps its place for one session instead.
    ///
    /// A member with [`prepare`](Builder::prepare) first keeps working until its successors are
    /// prepared, within the [`shutdown_timeout`](Builder::shutdown_timeout).
    pub async fn leave(self) -> Result<(), Error> {
        self.request_leave(self.leave_limit).await
    }

    /// [`leave`](Self::leave) for a process that will be terminated after `limit`. At that point
    /// all guards become invalid, and partitions still in use are freed when the session expires.
    pub async fn leave_within(self, limit: Duration) -> Result<(), Error> {
        timeout(limit, self.request_leave(limit)).await.unwrap_or_else(|_| {
            Err(Error::Invalid(format!("partitions are still in use after {} s", limit.as_secs())))
        })
    }

    async fn request_leave(&self, within: Duration) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        self.leave.send(Leave { within, reply }).await.map_err(|_| Error::Closed)?;
        result.await.map_err(|_| Error::Closed)?
    }

    /// Gives up a partition that this process cannot work on, with a reason. The listener is called
    /// as for any revocation. Another member gets the partition, and this member does not get it
    /// back for ten minutes. If no other member can take it, it returns under a new guard.
    ///
    /// Returns false if the member keeps the partition, because the cluster does not support this
    /// yet, or because the guard is no longer valid.
    pub async fn give_up(&self, guard: &Guard, reason: impl Into<String>) -> bool {
        let reason = reason.into();
        if guard.is_active() {
            guard.note_failure(&reason);
        }
        self.context.give_up(guard.granted(), reason, false).await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.tasks.clear();
        self.context.stop_all_guards();
    }
}
