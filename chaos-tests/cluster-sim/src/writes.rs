//! The writes of members to the fenced sink: in time, late, or after the lease has expired.

use super::{harness::Cluster, members::Process, runner::pause};
use baton_checkers::{state::Waiver, worker_log::WorkerRecord};
use baton_client::Guard;
use baton_core_sim::totals::{LATE_WRITE, STALE_WRITE};
use baton_raft::faults;
use madsim::rand::{Rng, thread_rng};
use std::sync::Arc;

/// The share of writes that are followed by a delayed one.
const LATE_WRITES: f64 = 0.005;

/// A write after a lease check. The sink must accept it.
pub fn write(cluster: &Arc<Cluster>, name: &str, group: &str, guard: &Guard) {
    let Ok(token) = guard.check() else { return };
    let partition = format!("{group}/{}", guard.partition());
    let resource = guard.key().map_or(partition.clone(), |key| format!("{group}/@{key}"));
    let mut observed = cluster.observed();
    observed.work.uses += 1;
    let is_exempt = observed.processes.get(name).is_some_and(Process::is_exempt);
    if is_exempt && observed.checker.sink.highest(&resource) > token {
        observed.event_counts.hit(STALE_WRITE);
        observed.waived_grants.insert((resource, token), Waiver::StoppedClock);
        return;
    }
    if let Some(p) = observed.processes.get_mut(name) {
        let at = faults::true_now_ns();
        p.record(WorkerRecord::Use { at, member: name.into(), partition, token });
    }
    let verdict = observed.checker.sink.write_of_owner(&resource, token, name);
    drop(observed);
    cluster.record_result(verdict);
    if !is_exempt && thread_rng().gen_bool(LATE_WRITES) {
        cluster.spawn_on_admin(write_late(cluster.clone(), name.into(), resource, token));
    }
}

/// A write that was sent under a valid lease, and takes up to one session to arrive.
async fn write_late(cluster: Arc<Cluster>, name: String, resource: String, token: u64) {
    pause(thread_rng().gen_range(0..cluster.plan.session_ms)).await;
    let mut observed = cluster.observed();
    if !observed.checker.sink.write(&resource, token, &name) {
        observed.event_counts.hit(LATE_WRITE);
    }
}

/// A zombie keeps writing under a token that it has lost. The sink refuses it as soon as the next
/// owner has registered.
pub async fn write_as_zombie(cluster: Arc<Cluster>, name: String, place: String, token: u64) {
    for _ in 0..20 {
        pause(thread_rng().gen_range(50..600)).await;
        if cluster.observed().checker.sink.highest(&place) > token {
            cluster.count_event(STALE_WRITE);
            cluster.event(format!(
                "the sink refuses {name}, which writes to {place} with the old token {token}"
            ));
            cluster.observed().waived_grants.insert((place, token), Waiver::IgnoredLease);
            return;
        }
    }
}
