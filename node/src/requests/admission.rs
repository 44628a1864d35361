//! Where requests wait for their turns.
//!
//! A request waits on the node that receives it, and again on the leader to which it is forwarded.
//! Otherwise a flood could reach an overloaded leader through its idle followers.

use crate::{
    admission::{Admission, Line, Overloaded, Permit, Repetitions, Work},
    errors::RequestError,
    locks::lock,
    raft_group::RaftGroup,
    replica::queue::ShardMessage,
    state::inner::{Inner, Node},
};
use baton_coordinator::{
    command::{Command, GroupError, KeysCommand, Request},
    shard::shard_of,
    types::ids::{GroupId, MemberId, Millis},
};
use baton_raft::BoxFuture;
use std::time::Duration;

/// The line of all heartbeats whose senders are not members.
const STRANGERS: Line = Line::Named("strangers");

/// Most of a request's budget is left for the work itself. A join's work is its wait for others.
fn patience(work: Work, request: &Request) -> Duration {
    let Some(budget) = request.budget_ms.map(Duration::from_millis) else { return work.patience() };
    work.patience().min(if work == Work::Join { budget * 3 / 4 } else { budget / 3 })
}

/// Whether a heartbeat with this error has renewed no lease, and never will.
pub fn is_from_stranger(error: &GroupError) -> bool {
    matches!(
        error,
        GroupError::UnknownGroup { .. }
            | GroupError::UnknownMember { .. }
            | GroupError::FencedIncarnation
            | GroupError::FencedRemoved { .. }
    )
}

impl Inner {
    /// The work of a request that a peer has forwarded. None: it begins at once.
    pub fn work_of(&self, request: &Request) -> Option<Work> {
        Work::of(&request.command).or_else(|| {
            let fingerprint = Repetitions::fingerprint(request)?;
            lock(&self.repetitions).is_excess(fingerprint, self.now()).then_some(Work::Repetition)
        })
    }

    /// The work of a request from this node's own client. None: it begins at once.
    pub fn work_of_client(&self, shard: u16, request: &Request) -> Option<Work> {
        self.work_of(request).filter(|work| match work {
            // Many reads never reach a shard, so the client ports admit them.
            Work::Read => false,
            // A join has no time to wait on two nodes, and its cost is the leader's.
            Work::Join => self.leader(RaftGroup::of(shard)).is_none_or(|l| l == self.config.node),
            _ => true,
        })
    }

    /// Waits for a request's turn, and takes that time from its budget. A long poll gets no permit.
    pub async fn admit(&self, work: Work, request: &mut Request) -> Result<Permit, Overloaded> {
        let (began, line) = (self.now(), Line::Group(request.group.clone()));
        let permit = self.admission.admit(work, &line, patience(work, request)).await?;
        let waited_ms: Millis = self.now().saturating_sub(began);
        request.budget_ms = request.budget_ms.map(|ms| ms.saturating_sub(waited_ms));
        Ok(if request.command.wait_ms() > 0 { Permit::default() } else { permit })
    }

    /// Delays the refusal of a heartbeat from an unknown member or incarnation. The heartbeat itself
    /// does not wait, because only its decision tells a stranger from a member.
    pub async fn slow_down_stranger(&self) {
        let work = Work::Repetition;
        // A repetition is never refused.
        let _ = self.admission.admit(work, &STRANGERS, work.patience()).await;
    }

    /// Whether to blame load if a leader cannot complete a worker's request. Its lease has probably
    /// lapsed for a moment, and all its workers would otherwise reconnect at once. If the leader is
    /// cut off instead, their next requests are not executed, and that moves them on.
    pub fn is_caused_by_load(&self, command: &Command) -> bool {
        let is_from_worker = command.kafka_heartbeat_epoch().is_some()
            || matches!(
                command,
                Command::Heartbeat(_)
                    | Command::Commit(_)
                    | Command::Keys(KeysCommand::Commit { .. })
            );
        is_from_worker && self.admission.is_overloaded()
    }

    pub fn blame_load(&self, shard: u16, command: &Command, reason: String) -> RequestError {
        let leader_http = self.leader_to_move_to(RaftGroup::of(shard));
        let retry_after_ms = self.retries(shard).ask_to_return(command);
        RequestError::Overloaded { reason, leader_http, retry_after_ms }
    }

    pub fn overloaded(&self, group: Option<RaftGroup>, refusal: Overloaded) -> RequestError {
        RequestError::Overloaded {
            reason: "the node is shedding load".into(),
            leader_http: group.and_then(|group| self.leader_to_move_to(group)),
            retry_after_ms: refusal.retry_after_ms,
        }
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

impl Node {
    /// Admits the work of all client ports.
    pub fn admission(&self) -> &Admission {
        &self.0.admission
    }

    /// Waits for the turn of work that [`request`](Node::request) does not admit.
    pub fn admit(&self, work: Work, line: Line) -> BoxFuture<'_, Result<Permit, RequestError>> {
        Box::pin(async move {
            let turn = self.0.admission.admit(work, &line, work.patience()).await;
            turn.map_err(|refusal| match &line {
                Line::Group(group) => self.0.overloaded(Some(self.0.raft_group_of(group)), refusal),
                Line::Named(_) => self.0.overloaded(None, refusal),
            })
        })
    }

    /// Waits for the turn of a Kafka member's work that is never refused. The member's heartbeats
    /// wait behind it, so its session is renewed meanwhile, at this interval (`safety.md` 37).
    pub async fn admit_member(
        &self,
        work: Work,
        (group, member): (&GroupId, &MemberId),
        patience: Duration,
        renewal_interval: Duration,
    ) {
        let queue = &self.0.shards[usize::from(shard_of(group, self.0.config.shards))].queue;
        let renew = async {
            loop {
                let (group, member, heard_at) = (group.clone(), member.clone(), self.0.now());
                queue
                    .send_when_free(ShardMessage::HeartbeatDelayed { group, member, heard_at })
                    .await;
                tokio::time::sleep(renewal_interval).await;
            }
        };
        let line = Line::Group(group.clone());
        tokio::select! { biased;
            _ = self.0.admission.admit(work, &line, patience) => {}
            () = renew => {}
        }
    }
}
