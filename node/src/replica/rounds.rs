//! Rounds: the members' commits for all shards that this node leads are proposed together.
//!
//! They then share one wake-up of the Raft thread, one sync on each node and one write to each
//! peer. A commit waits in its shard's queue until the [`Schedule`] starts a round. The drivers
//! decide the commits as usual, and their proposals go to the Raft thread when the last has finished
//! its step.
//!
//! A round only delays requests before they are decided, and entries before they are proposed, as a
//! network could. No safety rule depends on it.

mod schedule;

use crate::{
    locks::lock,
    replica::{
        queue::{ShardMessage, ShardRequest},
        state_machine::SharedShard,
    },
};
use baton_coordinator::command::{Command, KeysCommand, Request};
use baton_raft::BoxFuture;
use schedule::{Place, Round, Schedule, Writer};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, Mutex},
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

pub struct Rounds {
    shards: Vec<Arc<SharedShard>>,
    state: Mutex<State>,
    alarm_moved: Notify,
    /// Proposals of offsets on their way to the Raft thread.
    proposals: Mutex<Vec<BoxFuture<'static, ()>>>,
    proposals_sent: Notify,
}

struct State {
    schedule: Schedule,
    /// Moving the alarm costs a wake-up, so it may stay earlier than the schedule's deadline.
    alarm: Option<Instant>,
}

/// Counts a commit until its caller has stopped waiting.
pub struct WaitingCommit<'a> {
    rounds: &'a Rounds,
    place: Option<Place>,
}

impl WaitingCommit<'_> {
    /// The caller has its response.
    pub fn finish(mut self) {
        if let Some(place) = self.place.take() {
            self.rounds.update(|schedule, now| schedule.answer(place, now));
        }
    }
}

impl Drop for WaitingCommit<'_> {
    fn drop(&mut self) {
        if let Some(place) = self.place.take() {
            lock(&self.rounds.state).schedule.cancel(place);
        }
    }
}

impl Rounds {
    /// Up to `few` concurrent commits never wait.
    pub fn new(shards: Vec<Arc<SharedShard>>, few: usize) -> Arc<Rounds> {
        let schedule = Schedule::new(shards.len(), few, Instant::now());
        Arc::new(Rounds {
            shards,
            state: Mutex::new(State { schedule, alarm: None }),
            alarm_moved: Notify::new(),
            proposals: Mutex::default(),
            proposals_sent: Notify::new(),
        })
    }

    /// Passes a request to its shard: a member's commit with the next round, any other at once.
    pub fn submit(&self, shard: u16, queued: ShardRequest) -> Option<WaitingCommit<'_>> {
        let (shard, queue) = (usize::from(shard), &self.shards[usize::from(shard)].queue);
        let Some(writer) = writer_of(&queued.request) else {
            queue.send(ShardMessage::Request(queued));
            return None;
        };
        // In the other order, another thread could start the round before the commit is there.
        queue.hold(queued);
        let place = self.update(|schedule, now| schedule.join(shard, writer, now));
        Some(WaitingCommit { rounds: self, place: Some(place) })
    }

    /// Adds a proposal to those that go to the Raft thread next.
    pub fn add_proposal(&self, proposal: BoxFuture<'static, ()>) {
        lock(&self.proposals).push(proposal);
    }

    pub fn send_proposals(&self) {
        if !lock(&self.proposals).is_empty() {
            self.proposals_sent.notify_one();
        }
    }

    /// A driver has finished the step in which it received the commits of `round`.
    pub fn end_step(&self, round: u64) {
        let is_gathering = lock(&self.state).schedule.end_step(round);
        if !is_gathering {
            self.send_proposals();
        }
    }

    /// Runs on the Raft thread until the node stops.
    pub async fn run_proposals(self: Arc<Self>) {
        loop {
            self.proposals_sent.notified().await;
            let proposals = std::mem::take(&mut *lock(&self.proposals));
            for proposal in proposals {
                tokio::spawn(proposal);
            }
        }
    }

    /// Ends the waits that no caller or driver ends in time. Runs until the node stops.
    pub async fn watch_deadlines(self: Arc<Self>) {
        loop {
            let (alarm, moved) = (lock(&self.state).alarm, self.alarm_moved.notified());
            let Some(alarm) = alarm else {
                moved.await;
                continue;
            };
            if timeout(alarm.saturating_duration_since(Instant::now()), moved).await.is_err() {
                lock(&self.state).alarm = None;
                self.update(|_, _| ());
            }
        }
    }

    /// Changes the schedule, and does what is due then.
    fn update<T>(&self, change: impl FnOnce(&mut Schedule, Instant) -> T) -> T {
        let mut state = lock(&self.state);
        let now = Instant::now();
        let result = change(&mut state.schedule, now);
        let is_overdue = state.schedule.stop_gathering_if_due(now);
        let round = state.schedule.start_round_if_due(now);
        let deadline = state.schedule.deadline();
        let moves_alarm = deadline.is_some_and(|due| state.alarm.is_none_or(|alarm| due < alarm));
        if moves_alarm {
            state.alarm = deadline;
        }
        drop(state);
        if moves_alarm {
            self.alarm_moved.notify_one();
        }
        if is_overdue {
            self.send_proposals();
        }
        if let Some(round) = round {
            self.release(round);
        }
        result
    }

    fn release(&self, round: Round) {
        for shard in round.awaited {
            if !self.shards[shard].queue.release(Some(round.number)) {
                self.end_step(round.number);
            }
        }
        for shard in round.others {
            self.shards[shard].queue.release(None);
        }
    }
}

/// Identifies the loop that has sent a member's commit. None for other requests.
fn writer_of(request: &Request) -> Option<Writer> {
    let (commit, key) = match &request.command {
        Command::Commit(commit) => (commit, None),
        Command::Keys(KeysCommand::Commit { commit, keys }) => (commit, keys.first()),
        _ => return None,
    };
    let member = &commit.member.as_ref()?.member;
    let partition = commit.offsets.first().map(|offset| offset.partition.partition);
    let mut hasher = DefaultHasher::new();
    (&request.group, member, partition, key.map(|key| key.as_str())).hash(&mut hasher);
    Some(hasher.finish())
}
