//! Which requests wait for a turn, and for how long.
//!
//! Joins, members' commits and reads can wait. Heartbeats of current members, leaves and
//! administrative changes never do.

use crate::{
    errors::RequestError,
    pacer::{Deferrable, JOIN_WAIT, Overloaded, Pacer, STATUS_WAIT, TURN_WAIT},
    raft_group::RaftGroup,
    replica::client_load::WaitingClient,
    state::inner::{Inner, Node},
};
use baton_coordinator::{
    command::{Command, KeysCommand, Request},
    types::ids::GroupId,
};
use baton_raft::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;

/// Reads are left out: many never reach a shard, so the client ports admit them.
fn deferrable_write(command: &Command) -> Option<Deferrable> {
    match command {
        Command::Commit(commit) | Command::Keys(KeysCommand::Commit { commit, .. }) => {
            commit.member.as_ref().map(|_| Deferrable::Commit { offsets: commit.offsets.len() })
        }
        _ => command.is_joining_heartbeat().then_some(Deferrable::Join),
    }
}

/// Most of a request's budget is left for the work itself.
fn patience(request: &Request) -> Duration {
    request.budget_ms.map_or(TURN_WAIT, |ms| TURN_WAIT.min(Duration::from_millis(ms) / 3))
}

/// How long a request waits for the pacer.
fn turn_patience(work: Deferrable, request: &Request) -> Duration {
    let budget = request.budget_ms.map(Duration::from_millis);
    match work {
        Deferrable::Join => budget.map_or(JOIN_WAIT, |budget| JOIN_WAIT.min(budget * 3 / 4)),
        _ => patience(request),
    }
}

impl Inner {
    /// Waits until this node has CPU time for a client's request, and the shard has room for it.
    /// `is_long_poll`: the response to a Kafka member may wait.
    pub async fn admit(
        &self,
        shard: u16,
        request: &Request,
        is_long_poll: bool,
    ) -> Result<WaitingClient<'_>, RequestError> {
        let load = self.client_load(shard);
        let is_long_poll = is_long_poll || request.command.wait_ms() > 0;
        let mut client = load.count(is_long_poll);
        let Some(work) = deferrable_write(&request.command) else { return Ok(client) };
        let refuse = |retry_after_ms| self.overloaded(shard, Overloaded { retry_after_ms });
        let room_until = Instant::now() + patience(request);
        // A join has no time to wait on two nodes, and its cost is the leader's.
        let is_forwarded_join = work == Deferrable::Join
            && self.leader(RaftGroup::of(shard)).is_some_and(|leader| leader != self.config.node);
        if !is_forwarded_join {
            let turn = self.pacer.admit(work, &request.group, turn_patience(work, request)).await;
            turn.map_err(|refusal| refuse(refusal.retry_after_ms))?;
        }
        if !client.take_room(work, room_until).await {
            self.pacer.note_shed(work);
            return Err(refuse(load.ask_to_return(&request.command)));
        }
        Ok(client)
    }

    /// Waits until this node has CPU time for a request that a peer forwards for its client.
    /// Otherwise a flood could reach an overloaded leader through its idle followers.
    pub async fn admit_forwarded(&self, request: &mut Request) -> Result<(), Overloaded> {
        let read = request.command.is_read().then_some(Deferrable::Read);
        let Some(work) = deferrable_write(&request.command).or(read) else { return Ok(()) };
        let began = self.now();
        self.pacer.admit(work, &request.group, turn_patience(work, request)).await?;
        let waited_ms = self.now().saturating_sub(began);
        request.budget_ms = request.budget_ms.map(|ms| ms.saturating_sub(waited_ms));
        Ok(())
    }

    /// Whether to blame load if a leader cannot complete a worker's request. Its lease has probably
    /// lapsed for a moment, and all its workers would otherwise reconnect at once. If the leader is
    /// cut off instead, their next requests are not executed, and that moves them on.
    pub fn is_caused_by_load(&self, command: &Command) -> bool {
        let is_from_worker = matches!(
            command,
            Command::Heartbeat(_) | Command::Commit(_) | Command::Keys(KeysCommand::Commit { .. })
        );
        is_from_worker && (self.pacer.is_strained() || self.pacer.is_shedding())
    }

    pub fn blame_load(&self, shard: u16, command: &Command, reason: String) -> RequestError {
        let leader_http = self.leader_to_move_to(RaftGroup::of(shard));
        let retry_after_ms = self.client_load(shard).ask_to_return(command);
        RequestError::Overloaded { reason, leader_http, retry_after_ms }
    }

    pub fn overloaded(&self, shard: u16, refusal: Overloaded) -> RequestError {
        refused(refusal, self.leader_to_move_to(RaftGroup::of(shard)))
    }

    /// The address of the leader, unless it sheds load. Its followers then keep their clients, who
    /// would each cost it a new connection.
    pub fn leader_to_move_to(&self, group: RaftGroup) -> Option<String> {
        let leader = self.leader(group)?;
        let status = self.peers.last_status(leader);
        let vitals = status.as_ref().and_then(|(status, _)| status.details.vitals.as_ref());
        let is_shedding = vitals.is_some_and(|vitals| vitals.is_shedding);
        self.http(leader).filter(|_| !is_shedding)
    }
}

fn refused(refusal: Overloaded, leader_http: Option<String>) -> RequestError {
    let reason = "the node is shedding load".into();
    RequestError::Overloaded { reason, leader_http, retry_after_ms: refusal.retry_after_ms }
}

impl Node {
    /// Paces the deferrable work of all client ports.
    pub fn pacer(&self) -> &Pacer {
        &self.0.pacer
    }

    /// Waits for the turn of a read. Reads that concern no single group take turns as one group.
    pub fn admit_read(&self, group: Option<GroupId>) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move {
            let line = group.clone().unwrap_or_else(|| "".into());
            let turn = self.0.pacer.admit(Deferrable::Read, &line, TURN_WAIT).await;
            turn.map_err(|refusal| {
                let raft_group = group.map(|group| self.0.raft_group_of(&group));
                refused(refusal, raft_group.and_then(|group| self.0.leader_to_move_to(group)))
            })
        })
    }

    /// Waits for the turn of an operator's read, such as a scrape. Each path has its own line.
    pub async fn admit_status(&self, path: &str) -> Result<(), RequestError> {
        let turn = self.0.pacer.admit(Deferrable::Status, &path.into(), STATUS_WAIT).await;
        turn.map_err(|refusal| refused(refusal, None))
    }
}
