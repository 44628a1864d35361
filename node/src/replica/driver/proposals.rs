//! Proposals of log entries.

use super::{RETRY_MS, ShardDriver};
use crate::replica::latency::between;
use baton_coordinator::{
    records::{LogEntry, only_offsets},
    shard::SHORT_LAPSE_MS,
    types::{encoding::FeatureLevel, ids::Term},
};
use baton_raft::{CommitNotice, GroupHandle, ProposeError};
use futures_util::FutureExt;
use std::{
    future::pending,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// Log entries that this node has proposed for a shard.
#[derive(Default)]
pub(super) struct Proposals {
    /// Proposals without a result.
    pub pending: AtomicU64,
    /// The newest term in which a proposal has failed.
    pub failed_term: AtomicU64,
}

impl ShardDriver {
    /// Proposes an entry without waiting for it.
    pub(super) fn propose(&mut self, entry: LogEntry) {
        #[cfg(madsim)]
        let entry = poison(entry);
        let (term, level, notice) = (entry.term, self.feature_level(), commit_notice(&entry));
        if notice == CommitNotice::Immediate {
            // Such an entry can be large, so the step does not encode it.
            tokio::spawn(self.new_proposal(term, move || entry.encode(level), notice));
            return;
        }
        // The Raft thread must not spend its time on encoding.
        let payload = entry.encode(level);
        let proposal = self.new_proposal(term, move || payload.clone(), notice);
        let check = self.begin_proposal_check(term);
        self.rounds.add_proposal(Box::pin(async move {
            // The check is of no use once the entry is applied.
            let check = check.then(|()| pending());
            tokio::select! { biased;
                () = check => {}
                () = proposal => {}
            }
        }));
        if self.round.is_none() {
            self.rounds.send_proposals();
        }
    }

    /// The level of new entries: the cluster's level, but never below an earlier entry's.
    fn feature_level(&self) -> FeatureLevel {
        self.meta.image().feature_level.max(self.shared.feature_level())
    }

    /// The shard learns the outcome of a proposal from replay. Only a failure is noted, because the
    /// entry may then never be replayed in this term.
    fn new_proposal<E: Fn() -> Vec<u8>>(
        &self,
        term: Term,
        encode: E,
        notice: CommitNotice,
    ) -> impl Future<Output = ()> + use<E> {
        self.proposals.pending.fetch_add(1, Ordering::AcqRel);
        let (group, proposals) = (self.group.clone(), self.proposals.clone());
        let (shared, clock) = (self.shared.clone(), self.clock.clone());
        let began = clock.mono_ms();
        async move {
            baton_raft::failpoint!("entry about to be proposed", group.number());
            match propose_across_lapse(&group, term, encode, notice).await {
                Ok(()) => shared.latency.commit.record(between(began, clock.mono_ms())),
                Err(error) => {
                    tracing::debug!(group = group.number(), %error, "proposal failed");
                    proposals.failed_term.fetch_max(term, Ordering::AcqRel);
                    shared.wake.notify_one();
                }
            }
            proposals.pending.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

/// Raft refuses entries while the lease has lapsed. A failed proposal restarts all timers, so this
/// retries for the length of a short lapse (`safety.md` 19).
async fn propose_across_lapse(
    group: &GroupHandle,
    term: Term,
    encode: impl Fn() -> Vec<u8>,
    notice: CommitNotice,
) -> Result<(), ProposeError> {
    let end = Instant::now() + Duration::from_millis(SHORT_LAPSE_MS);
    loop {
        let Err(error) = group.propose_with(encode(), notice).await else { return Ok(()) };
        if error.outcome_unknown || error.leader.is_some() || group.has_full_disk() {
            return Err(error);
        }
        tokio::time::sleep(Duration::from_millis(RETRY_MS)).await;
        if Instant::now() > end || group.term_and_leadership() != (term, true) {
            return Err(error);
        }
    }
}

/// Offsets are read at the leader. Followers serve lists, routes and events, where a client expects
/// to see the change that it has just made.
fn commit_notice(entry: &LogEntry) -> CommitNotice {
    if entry.batches.iter().all(|batch| only_offsets(&batch.records)) {
        CommitNotice::Deferred
    } else {
        CommitNotice::Immediate
    }
}

/// Adds a record that breaks an invariant to the batch of the group that the simulation has chosen,
/// as a leader with a bug would.
#[cfg(madsim)]
fn poison(mut entry: LogEntry) -> LogEntry {
    use baton_coordinator::{
        records::Record,
        types::ids::{FencingToken, Partition},
    };
    let Some(group) = baton_raft::faults::poisons() else { return entry };
    for b in entry.batches.iter_mut().filter(|b| b.group.as_str() == group) {
        baton_raft::faults::count("poison record proposed");
        b.records.push(Record::HoldReleased {
            partition: Partition::new("not-held", 0),
            token: FencingToken(1),
        });
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::records::{Batch, Record};

    #[test]
    fn only_offsets_may_reach_a_follower_late() {
        let notice = |batches: Vec<Vec<Record>>| {
            let batch = |records| Batch { group: "g".into(), base_revision: 0, records };
            let batches = batches.into_iter().map(batch).collect();
            commit_notice(&LogEntry { batches, ..Default::default() })
        };
        let offsets = || Record::OffsetsRemoved { topic: "t".into() };
        assert_eq!(notice(vec![vec![offsets()], vec![offsets()]]), CommitNotice::Deferred);
        assert_eq!(notice(vec![vec![Record::Created, offsets()]]), CommitNotice::Immediate);
        assert_eq!(notice(vec![vec![offsets()], vec![Record::Deleted]]), CommitNotice::Immediate);
    }
}
