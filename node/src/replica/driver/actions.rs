//! Execution of the actions that a shard returns.

use super::{Caller, DecidedResponse, RETRY_MS, ShardDriver, lease_lost};
use crate::replica::latency::between;
use baton_coordinator::{
    command::GroupError,
    decide::offload::{Job, JobResult},
    records::{LogEntry, only_offsets},
    shard::{Action, Now, SHORT_LAPSE_MS},
    types::{encoding::FeatureLevel, ids::Millis},
};
use baton_raft::{CommitNotice, GroupHandle, ProposeError};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::Instant;

/// After this time the loop of the shard lets other tasks run.
const MAX_STEP_MS: Millis = 10;

impl ShardDriver {
    /// Executes the actions of the shard until it has none left. After [`MAX_STEP_MS`] it decides no
    /// further commands. Returns whether some may be left.
    pub(super) fn run_actions(&mut self, now: Now) -> bool {
        let (mut is_idle, mut is_unfinished) = (true, false);
        while !is_unfinished {
            let (action, more_ready, term) = {
                let mut shard = self.shared.shard();
                // The restore of a backup is not limited: existing data always opens.
                if self.cluster_exists && shard.leading_term().is_some() {
                    self.shared.publish_bytes(&shard);
                    shard.set_budget(self.budget.get());
                }
                let action = shard.poll(now);
                self.shared.publish_bytes(&shard);
                (action, shard.has_ready_action(), shard.leading_term())
            };
            is_idle &= action.is_none();
            match action {
                None => break,
                Some(Action::Propose(entry)) => self.propose(entry),
                Some(Action::RunJob(job)) => self.run_job(job),
                Some(Action::Reply { ticket, result }) => match (result, term) {
                    // Reveals nothing about the group, so it needs no lease (`safety.md` 2).
                    (result @ Err(GroupError::Unavailable { .. }), _) => {
                        self.respond(ticket, result, None, now.mono_ms)
                    }
                    (result, Some(term)) => {
                        if let Some(Caller { group, arrived, wait_ms, .. }) =
                            self.callers.get(&ticket)
                        {
                            let response = DecidedResponse { ticket, term, result };
                            self.decided.push(group, arrived.saturating_add(*wait_ms), response)
                        }
                    }
                    (_, None) => self.respond(ticket, lease_lost(), None, now.mono_ms),
                },
            }
            is_unfinished = !more_ready && self.clock.mono_ms() >= now.mono_ms + MAX_STEP_MS;
        }
        // The loop also runs when nothing has happened, and on followers.
        if !is_idle {
            self.shared.latency.step.record(between(now.mono_ms, self.clock.mono_ms()));
        }
        is_unfinished
    }

    /// The level of new entries: the cluster's level, but never below an earlier entry's.
    fn feature_level(&self) -> FeatureLevel {
        self.meta.image().feature_level.max(self.shared.feature_level())
    }

    /// Proposes an entry without waiting for it. The shard learns the outcome from replay; only a
    /// failure is noted, because the entry may then never be replayed in this term.
    fn propose(&self, entry: LogEntry) {
        #[cfg(madsim)]
        let entry = poison(entry);
        let (term, level) = (entry.term, self.feature_level());
        self.proposals.pending.fetch_add(1, Ordering::AcqRel);
        let (group, proposals, shared, clock, began) = (
            self.group.clone(),
            self.proposals.clone(),
            self.shared.clone(),
            self.clock.clone(),
            self.clock.mono_ms(),
        );
        tokio::spawn(async move {
            baton_raft::failpoint!("entry about to be proposed", group.number());
            match propose_across_lapse(&group, entry, level).await {
                Ok(()) => shared.latency.commit.record(between(began, clock.mono_ms())),
                Err(error) => {
                    tracing::debug!(group = group.number(), %error, "proposal failed");
                    proposals.failed_term.fetch_max(term, Ordering::AcqRel);
                }
            }
            proposals.pending.fetch_sub(1, Ordering::AcqRel);
            shared.wake.notify_one();
        });
    }

    /// Runs a job on a thread that may block, so that no heartbeat waits for it.
    fn run_job(&self, job: Job) {
        let (shared, clock) = (self.shared.clone(), self.clock.clone());
        tokio::spawn(async move {
            let failed = JobResult {
                group: job.group.clone(),
                run: job.run,
                kind: job.task.kind(),
                result: Err("the job ended without a result".into()),
            };
            // A job copies much of its group, so memory limits how many may run.
            let is_light = job.task.is_light(shared.shard().limits());
            let turns = &shared.job_turns[failed.kind as usize];
            let _turn = if is_light { None } else { Some(turns.lock().await) };
            if shared.shard().is_abandoned(&job) {
                return;
            }
            let run = move || crate::panics::catch(|| job.run()).ok();
            let result = baton_raft::blocking(run).await.ok().flatten().unwrap_or(failed);
            shared.shard().complete_job(result, clock.now());
            shared.wake.notify_one();
        });
    }
}

/// Raft refuses entries while the lease has lapsed. A failed proposal restarts all timers, so this
/// retries for the length of a short lapse (`safety.md` 19).
async fn propose_across_lapse(
    group: &GroupHandle,
    entry: LogEntry,
    level: FeatureLevel,
) -> Result<(), ProposeError> {
    let end = Instant::now() + Duration::from_millis(SHORT_LAPSE_MS);
    loop {
        let proposal = group.propose_with(entry.encode(level), commit_notice(&entry));
        let Err(error) = proposal.await else { return Ok(()) };
        if error.outcome_unknown || error.leader.is_some() || group.has_full_disk() {
            return Err(error);
        }
        tokio::time::sleep(Duration::from_millis(RETRY_MS)).await;
        if Instant::now() > end || group.term_and_leadership() != (entry.term, true) {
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
