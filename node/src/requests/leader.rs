//! Requests that this node executes as a leader, for its own callers and for other nodes.
//!
//! A response leaves this module only while the lease that it was decided under is valid
//! (`safety.md` 3).

use crate::{
    errors::RequestError,
    locks::lock,
    raft_group::RaftGroup,
    replica::{
        history::{Selected, Selection},
        queue::{DecidedOutcome, Outcome, ShardMessage, ShardQueue, ShardRequest},
        state_machine::LeaseCheck,
    },
    state::inner::Inner,
};
use baton_coordinator::{
    command::{Command, GroupError, HistoryRecord, Request, Response},
    shard::shard_of,
    types::ids::{GroupId, MemberId, Millis, Term},
};
use baton_raft::NodeId;
use std::{ops::Range, time::Duration};
use tokio::sync::{oneshot, watch};

/// How long the response to the heartbeat of a Kafka member may wait.
#[derive(Clone, Debug)]
pub struct LongPoll {
    pub for_ms: Millis,
    /// Becomes true when the client sends another request: it gets its responses in order.
    pub is_over: watch::Receiver<bool>,
}

impl Inner {
    /// Executes a request that another node has forwarded.
    pub async fn request_local(&self, request: Box<Request>, wait: Duration) -> Outcome {
        let shard = shard_of(&request.group, self.config.shards);
        match self.try_fast_path(shard, &request) {
            Some(decided) => self.respond_under_lease(shard, decided).await,
            None => self.submit(shard, request, wait, None).await,
        }
    }

    /// Executes a request only if this node leads the shard. Returns the term of the lease check
    /// that was valid when the request was decided, or later.
    pub async fn request_as_leader(
        &self,
        mut request: Request,
        wait: Duration,
    ) -> Result<(Term, Response), RequestError> {
        let shard = shard_of(&request.group, self.config.shards);
        request.budget_ms = Some(wait.as_millis() as Millis);
        let decided = match self.try_fast_path(shard, &request) {
            Some(decided) => decided,
            None => self.enqueue_and_wait(shard, Box::new(request), wait, None).await,
        };
        let term = decided.lease_check.map(|(term, _)| term);
        let reason = match (self.respond_under_lease(shard, decided).await, term) {
            (Outcome::Done(Ok(response)), Some(term)) => return Ok((term, response)),
            (Outcome::Done(Ok(_)), None) => "the response is not covered by a lease".into(),
            (Outcome::Done(Err(GroupError::Unavailable { reason })), _) => reason,
            (Outcome::Done(Err(e)), _) => return Err(RequestError::Group(e)),
            (Outcome::NotExecuted(reason), _) => reason,
        };
        let leader_http = self.leader_http(RaftGroup::of(shard));
        Err(RequestError::Unavailable { reason, leader_http, retry_after_ms: 200 })
    }

    /// Executes a request through the driver of the shard.
    pub async fn submit(
        &self,
        shard: u16,
        request: Box<Request>,
        wait: Duration,
        long_poll: Option<LongPoll>,
    ) -> Outcome {
        let decided = self.enqueue_and_wait(shard, request, wait, long_poll).await;
        self.respond_under_lease(shard, decided).await
    }

    /// Decides a request that changes nothing without the driver: a heartbeat, or a commit or read of
    /// offsets that another system stores. Returns None for every other request.
    ///
    /// The last lease check of the driver must still bind a majority, and no leadership transfer
    /// may have begun since. Then no other node can lead at the moment of the decision
    /// (`safety.md` 3).
    pub fn try_fast_path(&self, shard: u16, request: &Request) -> Option<DecidedOutcome> {
        let is_about_offsets = match request.command {
            Command::Heartbeat(_) | Command::ConsumerGroupHeartbeat(_) => false,
            Command::KafkaCommit(_) | Command::KafkaFetch(_) => true,
            _ => return None,
        };
        // These always queue. Waiting for the shard's lock would only block this thread.
        if request.command.is_joining_heartbeat() || request.command.wait_ms() > 0 {
            return None;
        }
        let (shared, now) = (self.shards.get(usize::from(shard))?, self.config.clock.now());
        let last_check = *lock(&shared.lease);
        let LeaseCheck { term, began, transfers } =
            last_check.filter(|check| self.lease_check_is_valid(check.began, now.mono_ms))?;
        let response = {
            let mut shard = shared.shard();
            if shard.leading_term() != Some(term) {
                return None;
            }
            match is_about_offsets {
                true => shard.try_fast_offsets(request, now)?,
                false => shard.try_fast_heartbeat(request, now)?,
            }
        };
        // After the decision, so that it covers the decision. `respond_under_lease` verifies that
        // the check was still valid.
        if self.raft.get()?.transfer_count(RaftGroup::of(shard).0)? != transfers {
            return None;
        }
        shared.latency.request.record(Duration::ZERO);
        let outcome = Outcome::Done(Ok(response));
        Some(DecidedOutcome { outcome, lease_check: Some((term, began)) })
    }

    /// Puts a request into the queue of the shard and waits for its outcome.
    async fn enqueue_and_wait(
        &self,
        shard: u16,
        request: Box<Request>,
        wait: Duration,
        long_poll: Option<LongPoll>,
    ) -> DecidedOutcome {
        let history = match &request.command {
            Command::History { since, key, until } => Some((
                request.group.clone(),
                Selection { since: *since, until: *until, key: key.clone() },
            )),
            _ => None,
        };
        let member = request.command.heartbeat_member().cloned();
        let release = member.map(|member| (request.group.clone(), member)).zip(long_poll);
        let wait_ms = release.as_ref().map_or(request.command.wait_ms(), |(_, poll)| poll.for_ms);
        let (reply, response) = oneshot::channel();
        let queued = ShardRequest { request, arrived: self.now(), wait_ms, reply };
        let waiting = self.rounds.submit(shard, queued);
        let response = wait_or_release(response, release, &self.shards[usize::from(shard)].queue);
        let mut decided = match tokio::time::timeout(wait, response).await {
            Ok(Ok(decided)) => decided,
            Ok(Err(_)) => Outcome::unknown("this node is stopping").into(),
            Err(_) => Outcome::unknown(self.describe_timeout(shard)).into(),
        };
        if let Some(commit) = waiting {
            commit.finish();
        }
        if let Outcome::Done(Ok(Response::HistoryAt { first, next, unwritten })) =
            &mut decided.outcome
            && let Some((group, selection)) = history
        {
            let read = self.read_history(shard, group, *first..*next, unwritten.take(), selection);
            decided.outcome = Box::pin(read).await;
        }
        decided
    }

    fn describe_timeout(&self, shard: u16) -> String {
        match self.group(RaftGroup::of(shard)).filter(|group| group.no_quorum_has_space()) {
            Some(group) => format!("the request timed out: {}", group.describe_full_disks()),
            None => "the request timed out".into(),
        }
    }

    /// Reads the history records that the shard has named. The shard itself never reads the disk.
    async fn read_history(
        &self,
        shard: u16,
        group: GroupId,
        numbers: Range<u64>,
        unwritten: Option<Box<HistoryRecord>>,
        selection: Selection,
    ) -> Outcome {
        let history = &self.shards[usize::from(shard)].history;
        let read = lock(history).begin_read(&group, numbers.start, numbers.end);
        let revisions = selection.since..=selection.until.unwrap_or(u64::MAX);
        match baton_raft::blocking(move || read.select(&selection)).await.flatten() {
            Ok(Selected { mut records, is_truncated }) => {
                records.extend(unwritten.map(|r| *r).filter(|r| revisions.contains(&r.revision)));
                Outcome::Done(Ok(match is_truncated {
                    true => Response::TruncatedHistory(records),
                    false => Response::History(records),
                }))
            }
            Err(e) => Outcome::unknown(format!("cannot read the history of the group: {e}")),
        }
    }

    /// Releases an outcome while its lease check is valid. Otherwise it needs a later check, and
    /// is replaced if the lease is lost.
    pub async fn respond_under_lease(&self, shard: u16, decided: DecidedOutcome) -> Outcome {
        let DecidedOutcome { outcome, lease_check } = decided;
        baton_raft::failpoint!("answer about to leave", RaftGroup::of(shard).0);
        #[cfg(madsim)]
        let known = baton_raft::faults::term_snapshot(RaftGroup::of(shard).0);
        let Some((term, began)) = lease_check else { return outcome };
        if !self.lease_check_is_valid(began, self.now())
            && !self.has_later_check(shard, term, began)
            && !Box::pin(self.has_lease(RaftGroup::of(shard), term)).await
        {
            return Outcome::unknown("the leader lost its lease before it could respond");
        }
        #[cfg(madsim)]
        baton_raft::faults::report_response(RaftGroup::of(shard).0, term, known);
        outcome
    }

    /// Whether the driver has checked the lease of `term` since `began`, and that check is valid.
    fn has_later_check(&self, shard: u16, term: Term, began: Millis) -> bool {
        let last = *lock(&self.shards[usize::from(shard)].lease);
        last.is_some_and(|check| {
            check.term == term
                && check.began > began
                && self.raft.get().and_then(|r| r.transfer_count(RaftGroup::of(shard).0))
                    == Some(check.transfers)
                && self.lease_check_is_valid(check.began, self.now())
        })
    }

    /// Whether this node has the lease of `term` at a moment after this call.
    async fn has_lease(&self, raft_group: RaftGroup, term: Term) -> bool {
        let Some(group) = self.group(raft_group) else { return false };
        matches!(
            tokio::time::timeout(Duration::from_secs(1), group.check_lease()).await,
            Ok(Ok(t)) if t == term
        )
    }

    /// Whether a lease check that began at `began` still binds a majority.
    ///
    /// The check accepts acknowledgements up to the lease age. It binds for the rest of the
    /// promise, less the clock drift.
    fn lease_check_is_valid(&self, began: Millis, now: Millis) -> bool {
        let raft = &self.config.raft;
        let valid_for = reduce_by_drift(raft.election_max_ms).saturating_sub(raft.lease_age_ms);
        certainly_within(valid_for, began, now)
    }

    /// Transfers the leadership of a shard from this node to `to`.
    pub async fn transfer_local(&self, shard: u16, to: NodeId) -> Result<(), String> {
        let group = self
            .group(RaftGroup::of(shard))
            .ok_or_else(|| format!("shard {shard} does not exist"))?;
        let status = group.status();
        if !status.is_leader {
            let node = self.config.node;
            return Err(format!("node {node} does not lead shard {shard}: retry"));
        }
        if !status.voters.contains(&to) {
            let voters = status.voters;
            return Err(format!("node {to} is not a voter of shard {shard}; voters: {voters:?}"));
        }
        if self.is_outvoted(to, RaftGroup::of(shard)) {
            return Err(format!("the data of node {to} has diverged: run `baton health`"));
        }
        if to == self.config.node { Ok(()) } else { group.transfer_leadership_to(to).await }
    }
}

/// Waits for the response to a request. If it is a long poll and the client needs another response, the
/// shard is asked to send it.
async fn wait_or_release(
    mut response: oneshot::Receiver<DecidedOutcome>,
    waiting: Option<((GroupId, MemberId), LongPoll)>,
    queue: &ShardQueue,
) -> Result<DecidedOutcome, oneshot::error::RecvError> {
    if let Some(((group, member), mut long_poll)) = waiting {
        let is_over = async { long_poll.is_over.wait_for(|is_over| *is_over).await.map(|_| ()) };
        tokio::select! { biased;
            decided = &mut response => return decided,
            Ok(()) = is_over => {}
        }
        queue.send_when_free(ShardMessage::Release { group, member }).await;
    }
    response.await
}

/// Whether less than `limit` ms have passed from `start` to `now`, although both are rounded down to
/// whole ms.
fn certainly_within(limit: Millis, start: Millis, now: Millis) -> bool {
    now < start + limit
}

/// The part of a promise that is left if the leader's clock is slow and the voters' clocks are fast
/// by 5 % each (`safety.md` 10).
fn reduce_by_drift(promise: Millis) -> Millis {
    promise * 95 / 105
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_check_is_not_used_after_its_limit_despite_rounding() {
        const LIMIT: Millis = 3;
        let (mut longest, ms) = (0, |us: u64| us / 1_000);
        for began in (0..1_000).step_by(50) {
            for now in (began..began + 8_000).step_by(50) {
                let passed = now - began;
                if certainly_within(LIMIT, ms(began), ms(now)) {
                    assert!(passed < LIMIT * 1_000, "began at {began} us, used at {now} us");
                    longest = longest.max(passed);
                }
            }
        }
        assert!(longest > (LIMIT - 1) * 1_000, "the check expires early: {longest} us");
    }

    #[test]
    fn promise_is_reduced_by_the_drift_of_both_clocks() {
        assert_eq!([reduce_by_drift(600), reduce_by_drift(0)], [542, 0]);
    }
}
