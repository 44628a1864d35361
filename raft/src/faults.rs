//! Faults that a simulation injects into a host: clock drift, late timers, slow disks, duplicated
//! messages and failpoints. Compiled only under `--cfg madsim`.
//!
//! The state is thread-local, because a simulation runs on one thread. Hosts without an entry have
//! no faults.

pub mod links;

use madsim::{
    rand::{Rng, thread_rng},
    task::NodeId,
};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const MILLION: i128 = 1_000_000;
/// Initial value of all clocks, so that earlier times can be represented.
const BEGIN_NS: i128 = 1_000_000 * MILLION;

/// Active faults of a host.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostFaults {
    /// Drift of the monotonic clock in parts per million. -1,000,000 stops the clock. Set only by
    /// [`drift`].
    drift_ppm: i64,
    /// True and local time in ns when the drift was last set.
    since: (i128, i128),
    /// Difference between the wall clock and the true time, in µs.
    pub wall_us: i64,
    /// The time that the monotonic clock has skipped during checkpoints, in ns.
    skipped_ns: u64,
    /// Late timers: how many of 1,000, and the maximum delay in ms.
    pub late: (u32, u64),
    /// Additional duration of each sync in ms.
    pub slow_disk_ms: u64,
    /// Duplicated messages: how many of 1,000, and the maximum delay in ms.
    pub copies: (u32, u64),
    /// Highest feature level that this host supports. `None`: all.
    pub knows_level: Option<u16>,
    /// A Raft group whose entries this host does not apply for now.
    pub delayed_group: Option<u16>,
    /// Failpoints that delay this host, and the maximum delay in ms.
    pub failpoint_delay: (&'static [&'static str], u64),
    /// A consumer group for which this host proposes an invalid record, like a leader with a bug.
    pub poisoned_group: Option<&'static str>,
}

/// When to stop a host: failpoint, Raft group (`None`: any), and how many passes to skip.
#[derive(Clone, Debug)]
pub struct FailpointTrigger {
    pub point: &'static str,
    pub group: Option<u16>,
    pub passes: u64,
}

type FailpointHandler = Rc<dyn Fn(NodeId, &'static str)>;

/// Callbacks that check responses sent under a lease.
#[derive(Clone)]
pub struct ResponseChecker {
    /// Returns the newest term in which the group is known to have had a leader.
    pub newest: Rc<dyn Fn(u16) -> u64>,
    /// Called when a host sends a response: host, group, term of the lease, and the snapshot from
    /// the last lease check.
    pub leaves: Rc<dyn Fn(NodeId, u16, u64, TermSnapshot)>,
}
/// State at a lease check: the newest term, and the true time in ns.
#[derive(Clone, Copy, Debug, Default)]
pub struct TermSnapshot {
    pub newest: u64,
    pub at_ns: u64,
}

#[derive(Default)]
struct Table {
    hosts: BTreeMap<NodeId, HostFaults>,
    failpoints: BTreeMap<NodeId, FailpointTrigger>,
    on_failpoint: Option<FailpointHandler>,
    response_checker: Option<ResponseChecker>,
    /// End of each host's promise to a leader, on the local clock, by group and term. Includes
    /// earlier terms, because responses to old requests may arrive late.
    promises: BTreeMap<(u16, u64), BTreeMap<NodeId, u64>>,
    counts: BTreeMap<&'static str, u64>,
    /// By the ids of the two nodes, the lower one first.
    links: BTreeMap<(u64, u64), links::Link>,
}

thread_local! { static TABLE: RefCell<Table> = RefCell::default(); }

fn with<T>(f: impl FnOnce(&mut Table) -> T) -> T {
    TABLE.with_borrow_mut(f)
}

/// Removes all faults and counters. Call it at the start of each run.
pub fn reset() {
    with(|t| *t = Table::default());
}
/// Changes the faults of a host.
pub fn change(host: NodeId, f: impl FnOnce(&mut HostFaults)) {
    with(|t| f(t.hosts.entry(host).or_default()));
}
/// Returns the faults of a host.
pub fn host(host: NodeId) -> HostFaults {
    with(|t| t.hosts.get(&host).cloned().unwrap_or_default())
}
fn here<T>(f: impl FnOnce(&HostFaults) -> T) -> Option<T> {
    with(|t| if t.hosts.is_empty() { None } else { t.hosts.get(&madsim::plugin::node()).map(f) })
}

// ---- clocks

fn true_ns() -> i128 {
    madsim::time::TimeHandle::current().elapsed().as_nanos() as i128
}
fn rate(drift_ppm: i64) -> i128 {
    (MILLION + i128::from(drift_ppm)).max(0)
}
impl HostFaults {
    fn shows(&self, true_ns: i128) -> i128 {
        self.since.1 + (true_ns - self.since.0) * rate(self.drift_ppm) / MILLION
    }
}

/// Sets the drift of a host's clock. The clock does not jump.
pub fn drift(host: NodeId, ppm: i64) {
    let now = true_ns();
    change(host, |h| (h.since, h.drift_ppm) = ((now, h.shows(now)), ppm));
}
/// Returns a function that turns the time since this call into a checkpoint of a paused host: its
/// monotonic clock skips that time, so its wall clock jumps.
pub fn checkpoint(id: NodeId) -> impl FnOnce() {
    let stopped_at = host(id).shows(true_ns());
    move || {
        let now = true_ns();
        change(id, |h| {
            h.skipped_ns += (h.shows(now) - stopped_at) as u64;
            h.since = (now, stopped_at);
        });
    }
}
/// The sum of the wall clock's jumps after checkpoints of the current host, in ns.
pub fn jumps_ns() -> u64 {
    here(|h| h.skipped_ns).unwrap_or(0)
}
/// Local time of the current host in ns.
pub fn now_ns() -> u64 {
    let now = true_ns();
    (BEGIN_NS + here(|h| h.shows(now)).unwrap_or(now)) as u64
}
/// True time in ns.
pub fn true_now_ns() -> u64 {
    (BEGIN_NS + true_ns()) as u64
}
/// Converts true time in ns to milliseconds since the start of the run.
pub fn true_ms(ns: u64) -> u64 {
    (i128::from(ns) - BEGIN_NS).max(0) as u64 / 1_000_000
}
/// Converts the local time of a host, since its drift was last set, to true time. Returns
/// `u64::MAX` if the clock is stopped.
pub fn to_true_ns(at: NodeId, local_ns: u64) -> u64 {
    let h = host(at);
    match rate(h.drift_ppm) {
        0 => u64::MAX,
        r => (BEGIN_NS + h.since.0 + (i128::from(local_ns) - BEGIN_NS - h.since.1) * MILLION / r)
            .clamp(0, i128::from(u64::MAX)) as u64,
    }
}
/// Wall clock of the current host in µs.
pub fn wall_us() -> u64 {
    let us = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros() as i128);
    (us + i128::from(here(|h| h.wall_us).unwrap_or(0))).max(0) as u64
}
/// True time until the local clock has advanced by `d`, plus the delay of a late timer.
pub fn until(d: Duration) -> Duration {
    let (rate, late) = here(|h| (rate(h.drift_ppm).max(1), h.late)).unwrap_or((MILLION, (0, 0)));
    let mut d = if rate == MILLION {
        d
    } else {
        Duration::from_nanos((d.as_nanos() as i128 * MILLION / rate) as u64)
    };
    if late.0 > 0 && thread_rng().gen_range(0..1_000) < late.0 {
        count("timer late");
        d += Duration::from_millis(thread_rng().gen_range(1..=late.1.max(1)));
    }
    d
}

// ---- disk and network

/// Additional duration of a sync on the current host.
pub fn slow_disk() -> Duration {
    let ms = here(|h| h.slow_disk_ms).unwrap_or(0);
    if ms > 0 {
        count("sync on a slow disk");
    }
    Duration::from_millis(ms)
}
/// Returns the delay of a duplicate if the received message is duplicated.
pub fn copy() -> Option<Duration> {
    let (per_mille, max_ms) = here(|h| h.copies)?;
    if per_mille == 0 || thread_rng().gen_range(0..1_000) >= per_mille {
        return None;
    }
    count("message of a peer twice");
    Some(Duration::from_millis(thread_rng().gen_range(0..=max_ms)))
}
/// The newest feature level that the current host supports, if a fault limits it.
pub fn newest_level() -> Option<u16> {
    here(|h| h.knows_level).flatten()
}
/// Whether the current host supports a feature level.
pub fn knows(level: u16) -> bool {
    let known = here(|h| h.knows_level.is_none_or(|known| level <= known)).unwrap_or(true);
    if !known {
        count("entry of a later version");
    }
    known
}

/// The consumer group for which the current host proposes an invalid record.
pub fn poisons() -> Option<&'static str> {
    here(|h| h.poisoned_group).flatten()
}
/// Waits while the current host delays the entries of a group.
pub async fn delay_apply(group: u16) {
    while here(|h| h.delayed_group == Some(group)).unwrap_or(false) {
        count("entry held back");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

// ---- leases

/// Records that the current host heard from its leader at `heard_ns` local time. For `lasts` it
/// elects no other node.
pub fn promised(group: u16, term: u64, heard_ns: u64, lasts: Duration) {
    let until = heard_ns + lasts.as_nanos() as u64;
    with(|t| {
        let promise =
            t.promises.entry((group, term)).or_default().entry(madsim::plugin::node()).or_default();
        *promise = (*promise).max(until);
    });
}
/// End of the last promise that any host made to the leader of this term, in true time.
pub fn promised_until(group: u16, term: u64) -> Option<u64> {
    let all = with(|t| t.promises.get(&(group, term)).cloned().unwrap_or_default());
    all.into_iter().map(|(host, until)| to_true_ns(host, until)).max()
}
/// Sets the checker for all responses that are sent under a lease.
pub fn set_response_checker(checker: ResponseChecker) {
    with(|t| t.response_checker = Some(checker));
}
/// Returns what is known of a group now.
pub fn term_snapshot(group: u16) -> TermSnapshot {
    let checker = with(|t| t.response_checker.clone());
    TermSnapshot { newest: checker.map_or(0, |j| (j.newest)(group)), at_ns: true_now_ns() }
}
/// Reports a response that is sent under the lease of a term. `known` is the snapshot from the last
/// lease check.
pub fn report_response(group: u16, term: u64, known: TermSnapshot) {
    // Called without a borrow of the table, because the checker may use it.
    if let Some(checker) = with(|t| t.response_checker.clone()) {
        (checker.leaves)(madsim::plugin::node(), group, term, known);
    }
}

// ---- failpoints and counters

/// Increments a counter.
pub fn count(what: &'static str) {
    with(|t| *t.counts.entry(what).or_default() += 1);
}
/// Returns a counter.
pub fn counted(what: &'static str) -> u64 {
    with(|t| t.counts.get(what).copied().unwrap_or(0))
}
/// Returns all counters.
pub fn counts() -> BTreeMap<&'static str, u64> {
    with(|t| t.counts.clone())
}
/// Sets the function that is called when a host reaches its trigger.
pub fn on_failpoint(f: impl Fn(NodeId, &'static str) + 'static) {
    with(|t| t.on_failpoint = Some(Rc::new(f)));
}
/// Sets or removes the trigger of a host.
pub fn set_failpoint(host: NodeId, trigger: Option<FailpointTrigger>) {
    with(|t| match trigger {
        Some(trigger) => drop(t.failpoints.insert(host, trigger)),
        None => drop(t.failpoints.remove(&host)),
    });
}
/// Called by the code at a failpoint. Returns true if this stopped the host: the caller must yield
/// before it continues.
pub fn reach(point: &'static str, group: u16) -> bool {
    let hit = with(|t| {
        *t.counts.entry(point).or_default() += 1;
        if t.failpoints.is_empty() {
            return None;
        }
        let here = madsim::plugin::node();
        let trigger = t
            .failpoints
            .get_mut(&here)
            .filter(|trigger| trigger.point == point && trigger.group.is_none_or(|g| g == group))?;
        if trigger.passes > 0 {
            trigger.passes -= 1;
            return None;
        }
        t.failpoints.remove(&here);
        Some((here, t.on_failpoint.clone()?))
    });
    // Called without a borrow of the table, because the handler may use it.
    let Some((here, on_failpoint)) = hit else { return false };
    on_failpoint(here, point);
    true
}
/// Like [`reach`], for async code. Also applies the delay of the host.
pub async fn pass(point: &'static str, group: u16) {
    if reach(point, group) {
        tokio::task::yield_now().await;
    }
    let max_ms =
        here(|h| if h.failpoint_delay.0.contains(&point) { h.failpoint_delay.1 } else { 0 })
            .unwrap_or(0);
    if max_ms > 0 {
        count("node dawdles");
        tokio::time::sleep(Duration::from_millis(thread_rng().gen_range(0..=max_ms))).await;
    }
}
