//! Execution of the actions that a shard returns.

use super::{Caller, DecidedResponse, ShardDriver, lease_lost};
use crate::replica::latency::between;
use baton_coordinator::{
    command::{GroupError, Response},
    decide::offload::{Job, JobResult},
    shard::{Action, Now, Ticket},
    types::ids::{Millis, Term},
};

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
                Some(Action::Reply { ticket, result }) => self.reply(ticket, result, term, now),
            }
            is_unfinished = !more_ready && self.clock.mono_ms() >= now.mono_ms + MAX_STEP_MS;
        }
        // The loop also runs when nothing has happened, and on followers.
        if !is_idle {
            self.shared.latency.step.record(between(now.mono_ms, self.clock.mono_ms()));
        }
        is_unfinished
    }

    /// Responds now if the result needs no further lease check, and otherwise queues it for one.
    /// `term`: the term in which the shard is served.
    fn reply(
        &mut self,
        ticket: Ticket,
        result: Result<Response, GroupError>,
        term: Option<Term>,
        now: Now,
    ) {
        // Reveals nothing about the group, so it needs no lease (`safety.md` 2).
        if matches!(result, Err(GroupError::Unavailable { .. })) {
            return self.respond(ticket, result, None, now.mono_ms);
        }
        let Some(term) = term else { return self.respond(ticket, lease_lost(), None, now.mono_ms) };
        if matches!(result, Ok(Response::Committed(_)))
            && let Some(began) = self.use_proposal_check(ticket, term, now.mono_ms)
        {
            self.respond(ticket, result, Some((term, began)), now.mono_ms)
        } else if let Some(Caller { group, arrived, wait_ms, .. }) = self.callers.get(&ticket) {
            let response = DecidedResponse { ticket, term, result };
            self.decided.push(group, arrived.saturating_add(*wait_ms), response)
        }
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
