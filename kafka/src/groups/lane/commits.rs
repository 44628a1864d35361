//! Commits outside transactions. Those that wait for the lane go to the upstream as one request,
//! so a group's commit rate grows with its members.
//!
//! The coordinator accepts each commit by itself, and none is acknowledged before the upstream has
//! stored the request (`safety.md` 31).

use super::{
    Attempt, Coordinator, Lane, LaneError, LaneState, OffsetRequest, RETRY_INTERVAL, RETRY_TIMEOUT,
    is_unknown,
};
use crate::{
    codec::messages::{OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse},
    error_codes::INVALID_COMMIT_OFFSET_SIZE,
    groups::offsets::{COMMIT_VERSION, Commit, Completed},
};
use baton_coordinator::{command::Response, types::ids::Partition};
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::pending,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Instant,
};
use tokio::{sync::oneshot, time::sleep};

/// Kafka stores a request as one record batch, by default of at most 1 MiB.
const BATCH_BYTES: usize = 256 << 10;
/// The size of an offset's record without its texts.
const RECORD_BYTES: usize = 64;

/// The outcome of one commit.
pub struct Committed {
    /// The coordinator's decision. `None`: the upstream coordinates the group.
    pub accepted: Option<Response>,
    /// The upstream's code for each partition of the merged request.
    pub stored: Arc<BTreeMap<Partition, i16>>,
}

struct WaitingCommit {
    commit: Commit,
    reply: oneshot::Sender<Result<Committed, LaneError>>,
    /// The client was told that it has failed, so it must not be sent. Consecutive commits of a
    /// connection share this.
    is_abandoned: Arc<AtomicBool>,
}

impl WaitingCommit {
    fn is_wanted(&self) -> bool {
        !self.is_abandoned.load(SeqCst)
    }
    fn finish(self, result: Result<Committed, LaneError>) {
        let _ = self.reply.send(result); // the client may have disconnected
    }
}

/// The commits that wait for their turn. Those of one connection are in order.
#[derive(Default)]
pub struct CommitQueue(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    waiting: VecDeque<WaitingCommit>,
    /// [`Lane::send_commits`] is running.
    has_sender: bool,
}

impl CommitQueue {
    fn locked(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the caller has to start the sender.
    fn push(&self, commits: Vec<WaitingCommit>) -> bool {
        let mut queue = self.locked();
        while queue.waiting.front().is_some_and(|first| !first.is_wanted()) {
            queue.waiting.pop_front();
        }
        queue.waiting.extend(commits);
        !mem::replace(&mut queue.has_sender, true)
    }

    /// Returns whether commits wait. If none does, the next one starts a new sender.
    fn keeps_sender(&self) -> bool {
        let mut queue = self.locked();
        queue.has_sender = !queue.waiting.is_empty();
        queue.has_sender
    }

    /// The oldest commits that fit into one request.
    fn take_batch(&self) -> Vec<WaitingCommit> {
        let waiting = &mut self.locked().waiting;
        let count = mergeable(waiting.iter().map(|w| &w.commit.request));
        waiting.drain(..count).collect()
    }

    fn put_back(&self, commits: Vec<WaitingCommit>) {
        let waiting = &mut self.locked().waiting;
        commits.into_iter().rev().for_each(|commit| waiting.push_front(commit));
    }
}

/// How many of the first requests can be merged.
///
/// A later offset of a partition replaces an earlier one, and both get the same code. The upstream
/// may refuse an offset for the length of its metadata, so both must have the same length.
fn mergeable<'a>(requests: impl Iterator<Item = &'a OffsetCommitRequest>) -> usize {
    let (mut lengths, mut bytes, mut count) = (BTreeMap::new(), 0, 0);
    for request in requests {
        let mut conflicts = false;
        for topic in &request.topics {
            for p in &topic.partitions {
                let length = p.committed_metadata.as_ref().map_or(0, String::len);
                let earlier = lengths.insert((&topic.name, p.partition_index), length);
                conflicts |= earlier.is_some_and(|earlier| earlier != length);
                bytes += RECORD_BYTES + request.group_id.len() + topic.name.len() + length;
            }
        }
        if count > 0 && (conflicts || bytes > BATCH_BYTES) {
            break;
        }
        count += 1;
    }
    count
}

/// One request with the last offset of each partition. All requests have the same sender.
fn merge(requests: impl Iterator<Item = OffsetCommitRequest>) -> Option<OffsetCommitRequest> {
    let (mut merged, mut topics) = (None, BTreeMap::<String, BTreeMap<i32, _>>::new());
    for mut request in requests {
        for topic in mem::take(&mut request.topics) {
            let partitions = topic.partitions.into_iter().map(|p| (p.partition_index, p));
            topics.entry(topic.name).or_default().extend(partitions);
        }
        merged = Some(request);
    }
    let topics = topics.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name,
        partitions: partitions.into_values().collect(),
        ..Default::default()
    });
    Some(OffsetCommitRequest { topics: topics.collect(), ..merged? })
}

/// Leaves only the first commit of each connection in the batch, and returns the others.
fn take_later(batch: &mut Vec<WaitingCommit>) -> Vec<WaitingCommit> {
    let mut connections = BTreeSet::new();
    batch.extract_if(.., |commit| !connections.insert(Arc::as_ptr(&commit.is_abandoned))).collect()
}

fn codes(response: Option<OffsetCommitResponse>) -> Arc<BTreeMap<Partition, i16>> {
    let topics = response.iter().flat_map(|r| &r.topics);
    let codes = topics.flat_map(|t| {
        t.partitions.iter().map(|p| (Partition::new(&*t.name, p.partition_index), p.error_code))
    });
    Arc::new(codes.collect())
}

impl Lane {
    /// Stores consecutive commits of one connection, in order. A commit that times out before it is
    /// sent is never sent, and neither is a later one.
    pub async fn commit(
        self: &Arc<Self>,
        commits: Vec<Commit>,
    ) -> Vec<Result<Committed, LaneError>> {
        let (count, mut rest, mut results) = (commits.len(), commits.into_iter(), Vec::new());
        while results.len() < count {
            // The upstream checks each of its own members' commits, so these cannot be merged.
            let together = if self.members.coordinator() == Coordinator::Baton { count } else { 1 };
            if let Err(e) = self.commit_together(rest.by_ref().take(together), &mut results).await {
                results.resize_with(count, || Err(e.clone()));
            }
        }
        results
    }

    /// Adds each commit's result to `results`, until one times out.
    async fn commit_together(
        self: &Arc<Self>,
        commits: impl Iterator<Item = Commit>,
        results: &mut Vec<Result<Committed, LaneError>>,
    ) -> Result<(), LaneError> {
        let is_abandoned = Arc::new(AtomicBool::new(false));
        let wait = |commit| {
            let (reply, result) = oneshot::channel();
            (WaitingCommit { commit, reply, is_abandoned: is_abandoned.clone() }, result)
        };
        let (waiting, replies): (Vec<_>, Vec<_>) = commits.map(wait).unzip();
        let starts_sender = self.commits.push(waiting);
        let sending = async {
            if starts_sender {
                Completed::new(self.clone().send_commits()).await;
            }
            pending().await
        };
        let receiving = async {
            for reply in replies {
                results.push(self.in_time(reply).await?.unwrap_or(Err(LaneError::NotLeader)));
            }
            Ok(())
        };
        let received: Result<(), LaneError> = tokio::select! { biased;
            never = sending => never,
            received = receiving => received,
        };
        received.inspect_err(|_| is_abandoned.store(true, SeqCst))
    }

    /// Sends batches until no commit waits. Other requests get their turn between two batches.
    async fn send_commits(self: Arc<Self>) {
        while self.commits.keeps_sender() {
            let mut state = self.state().await;
            let mut batch = self.commits.take_batch();
            if let Err(error) = self.store(&mut state, &mut batch).await {
                batch.into_iter().for_each(|commit| commit.finish(Err(error.clone())));
            }
        }
    }

    /// Retries until each commit is finished or abandoned. After an error, `batch` has the others.
    async fn store(
        &self,
        state: &mut LaneState,
        batch: &mut Vec<WaitingCommit>,
    ) -> Result<(), LaneError> {
        let start = Instant::now();
        loop {
            batch.retain(WaitingCommit::is_wanted);
            let attempt = match self.members.coordinator() {
                _ if batch.is_empty() => return Ok(()),
                Coordinator::Baton => self.send_merged(state, batch).await,
                _ => self.pass_each(state, batch).await,
            };
            let reason = match attempt {
                Ok(()) => continue,
                Err(Attempt::Failed(LaneError::NotLeader)) if self.regains_lease(start).await => {
                    continue;
                }
                Err(Attempt::Failed(error)) => return Err(error),
                Err(Attempt::Retry(reason) | Attempt::Unknown(reason)) => reason,
            };
            self.note_retry(start, &reason);
            if start.elapsed() > RETRY_TIMEOUT {
                return Err(LaneError::Unavailable(reason));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends what the coordinator accepts as one request. Removes the commits that are finished.
    async fn send_merged(
        &self,
        state: &mut LaneState,
        batch: &mut Vec<WaitingCommit>,
    ) -> Result<(), Attempt> {
        self.lock_if_needed(state).await?;
        let accepted = self.accept_each(state, batch).await?;
        let lock = state.lock.as_ref().map(|lock| (lock, self.upstream.lock_name.as_str()));
        let built = batch.iter().zip(&accepted).map(|(w, a)| w.commit.build(a.as_ref(), lock));
        let mut response = None;
        if let Some(merged) = merge(built.flatten()) {
            let is_wanted = || batch.iter().all(WaitingCommit::is_wanted);
            let answer = self.send_if(state, &merged, COMMIT_VERSION, is_wanted).await?;
            let code = Commit::error(&answer);
            self.check_code(state, code)?;
            if code == INVALID_COMMIT_OFFSET_SIZE && batch.len() > 1 {
                self.commits.put_back(batch.split_off(batch.len() / 2));
                return Ok(());
            }
            response = Some(answer);
        }
        let stored = codes(response);
        for (commit, accepted) in batch.drain(..).zip(accepted) {
            commit.finish(Ok(Committed { accepted, stored: stored.clone() }));
        }
        Ok(())
    }

    /// Finishes the commits that the coordinator refuses, and returns its responses to the others.
    async fn accept_each(
        &self,
        state: &mut LaneState,
        batch: &mut Vec<WaitingCommit>,
    ) -> Result<Vec<Option<Response>>, Attempt> {
        let decisions = join_all(batch.iter().map(|w| self.accept(w.commit.command()))).await;
        // If a later commit were stored, the client's retry of this one would undo it.
        if decisions.iter().any(|decision| matches!(decision, Err(LaneError::NotLeader))) {
            return Err(Attempt::Failed(LaneError::NotLeader));
        }
        let mut errors = decisions.iter().filter_map(|decision| decision.as_ref().err());
        if let Some(unknown) = errors.find(|error| is_unknown(error.code()))
            && self.is_for_upstream(unknown).await
        {
            return Err(Attempt::Retry(unknown.to_string()));
        }
        decisions.iter().flatten().try_for_each(|(term, _)| state.check_term(*term))?;
        let mut accepted = Vec::new();
        for (commit, decision) in mem::take(batch).into_iter().zip(decisions) {
            match decision {
                Ok((_, response)) => {
                    accepted.push(response);
                    batch.push(commit);
                }
                Err(error) => commit.finish(Err(error)),
            }
        }
        Ok(accepted)
    }

    /// Passes each commit in the name of its member. The upstream coordinates the group and fences
    /// them itself, so those of different connections go at the same time.
    async fn pass_each(
        &self,
        state: &mut LaneState,
        batch: &mut Vec<WaitingCommit>,
    ) -> Result<(), Attempt> {
        self.commits.put_back(take_later(batch));
        let address = self.coordinator(state).await.map_err(|e| Attempt::Retry(e.to_string()))?;
        let passed = batch.iter().map(|waiting| {
            let mut own = LaneState { coordinator: Some(address.clone()), ..LaneState::new() };
            async move { self.pass_offsets(&mut own, &waiting.commit, || waiting.is_wanted()).await }
        });
        let (attempts, mut result) = (join_all(passed).await, Ok(()));
        for (commit, attempt) in mem::take(batch).into_iter().zip(attempts) {
            match attempt {
                Ok((accepted, response)) => {
                    commit.finish(Ok(Committed { accepted, stored: codes(response) }));
                }
                Err(attempt) => {
                    state.forget();
                    batch.push(commit);
                    result = Err(attempt);
                }
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::messages::OffsetCommitRequestPartition;

    fn request(partition_index: i32, committed_offset: i64, length: usize) -> OffsetCommitRequest {
        let partition = OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_metadata: Some("x".repeat(length)),
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic { partitions: vec![partition], ..Default::default() };
        OffsetCommitRequest { topics: vec![topic], ..Default::default() }
    }

    #[test]
    fn the_last_offset_of_a_partition_is_sent() {
        let requests = [request(0, 9, 0), request(1, 4, 0), request(0, 7, 0)];
        let merged = merge(requests.into_iter()).expect("a request");
        let offsets = merged.topics[0].partitions.iter().map(|p| p.committed_offset);
        assert_eq!(offsets.collect::<Vec<_>>(), [7, 4]);
    }

    #[test]
    fn commits_are_merged_only_if_each_gets_the_answer_that_it_would_get_alone() {
        assert_eq!(mergeable([request(0, 1, 3), request(1, 1, 9), request(0, 2, 3)].iter()), 3);
        assert_eq!(mergeable([request(0, 1, 3), request(1, 1, 3), request(0, 2, 9)].iter()), 2);
        assert_eq!(mergeable([request(0, 1, BATCH_BYTES), request(1, 1, 0)].iter()), 1);
    }
}
