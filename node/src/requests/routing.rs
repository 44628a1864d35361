//! Routing of requests to the node that leads the shard or the meta group.
//!
//! A request is sent once. It is retried only if it was certainly not executed (`safety.md` 5).

use crate::{
    admission::Overloaded,
    client_socket::{DISCONNECTED, has_disconnected},
    errors::{MetaRequestError, RequestError},
    messages::peer::{PeerRequest, PeerResponse},
    raft_group::{META, RaftGroup},
    replica::{
        queue::Outcome,
        retries::{self, meta_retry_after_ms},
    },
    requests::{
        forward::{self, PeerCallError},
        leader::LongPoll,
    },
    state::inner::{Inner, Node},
};
use baton_coordinator::{
    command::{Command, GroupError, Request, Response},
    types::{
        change_tickets::{ChangeTicket, TicketOrder},
        ids::Millis,
        topics::{MetaCommand, Metadata},
    },
};
use baton_raft::{BoxFuture, GroupHandle, NodeId};
use std::{sync::Arc, time::Duration};

/// How long a request that was not executed is retried.
const RETRY_MS: Millis = 1_500;
/// Bounds of the pause before a request is sent again to a leader that lacked its metadata.
const METADATA_PAUSE_MIN_MS: Millis = 5;
const METADATA_PAUSE_MAX_MS: Millis = 500;

impl Inner {
    /// Sends a request to the leader of its shard, which may be this node.
    pub async fn route_to_leader(
        &self,
        shard: u16,
        mut request: Box<Request>,
        deadline: Duration,
        long_poll: Option<LongPoll>,
    ) -> Result<Response, RequestError> {
        let retries = self.retries(shard);
        let (raft_group, start) = (RaftGroup::of(shard), self.now());
        let is_long_poll = long_poll.is_some() || request.command.wait_ms() > 0;
        let _waiting = (!is_long_poll).then(|| retries.count());
        let end = start + deadline.as_millis() as Millis;
        let budget_end = request.budget_ms.map_or(end, |ms| end.min(start.saturating_add(ms)));
        let mut retry_until = end.min(start + RETRY_MS);
        // Only a request that has to wait needs it.
        let mut group: Option<GroupHandle> = None;
        loop {
            let now = self.now();
            let left = end.saturating_sub(now);
            request.budget_ms = Some(budget_end.saturating_sub(now));
            let wait = Duration::from_millis(left);
            let leader = self.leader(raft_group);
            let (outcome, answered) = match leader {
                _ if left == 0 => {
                    (Outcome::NotExecuted("the request's deadline has passed".into()), true)
                }
                _ if request.command.is_administrative_change() && has_disconnected() => {
                    (Outcome::unknown(DISCONNECTED), true)
                }
                Some(n) => {
                    let asked = self.ask_leader(n, shard, request.clone(), wait, long_poll.clone());
                    asked.await.map_err(|refusal| self.overloaded(Some(raft_group), refusal))?
                }
                None => (Outcome::NotExecuted(format!("shard {shard} has no known leader")), true),
            };
            let reason = match outcome {
                Outcome::Done(Ok(response)) => return Ok(response),
                Outcome::Done(Err(GroupError::Unavailable { reason }))
                    if answered && self.is_caused_by_load(&request.command) =>
                {
                    return Err(self.blame_load(shard, &request.command, reason));
                }
                Outcome::Done(Err(GroupError::Unavailable { reason })) => reason,
                Outcome::Done(Err(loading @ GroupError::Loading { have, .. }))
                    if have < request.min_meta_revision =>
                {
                    if self.pause_for_metadata(start, budget_end).await {
                        retry_until = end.min(self.now() + RETRY_MS);
                        continue;
                    }
                    loading.to_string()
                }
                Outcome::Done(Err(e)) => return Err(RequestError::Group(e)),
                Outcome::NotExecuted(_) if self.now() < retry_until => {
                    group = group.or_else(|| self.group(raft_group));
                    self.pause_for_leader(shard, group.as_ref(), &request.command).await;
                    continue;
                }
                Outcome::NotExecuted(reason) => reason,
            };
            return Err(RequestError::Unavailable {
                reason,
                leader_http: self.leader_to_retry(raft_group, leader.filter(|_| !answered)),
                retry_after_ms: retries.ask_to_return(&request.command),
            });
        }
    }

    /// Waits before a request that was not executed is retried. Ends early when another node takes
    /// over.
    async fn pause_for_leader(&self, shard: u16, group: Option<&GroupHandle>, command: &Command) {
        if !self.hosts(RaftGroup::of(shard)) {
            self.status_wanted.notify_one();
        }
        let changed = async {
            match group {
                Some(group) => group.changed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! { biased;
            () = self.retries(shard).pause(command) => {}
            () = changed => {}
        }
    }

    /// Gives the leader time to receive the metadata that a request needs (`safety.md` 23). Returns
    /// whether to retry. The pauses grow, because every attempt carries the whole request.
    async fn pause_for_metadata(&self, start: Millis, end: Millis) -> bool {
        let now = self.now();
        let pause = ((now - start) / 2).clamp(METADATA_PAUSE_MIN_MS, METADATA_PAUSE_MAX_MS);
        tokio::time::sleep(Duration::from_millis(pause.min(end.saturating_sub(now)))).await;
        self.now() < end && !has_disconnected()
    }

    /// Executes a request on the leader, which may be this node. Also returns whether the leader
    /// answered. Kafka members have long polls only on this node.
    async fn ask_leader(
        &self,
        leader: NodeId,
        shard: u16,
        request: Box<Request>,
        wait: Duration,
        long_poll: Option<LongPoll>,
    ) -> Result<(Outcome, bool), Overloaded> {
        if leader == self.config.node {
            return Ok((self.submit(shard, request, wait, long_poll).await, true));
        }
        let request = PeerRequest::Request(request);
        Ok(match forward::exchange(self, leader, &request, wait).await {
            Ok(PeerResponse::Done(result)) => (Outcome::Done(result), true),
            Ok(PeerResponse::NotExecuted(reason)) => (Outcome::NotExecuted(reason), true),
            Ok(PeerResponse::Overloaded { retry_after_ms }) => {
                return Err(Overloaded { retry_after_ms });
            }
            Ok(_) => (Outcome::unknown(forward::unexpected_response(leader)), true),
            Err(PeerCallError::OutcomeUnknown(reason)) => (Outcome::unknown(reason), false),
            Err(PeerCallError::NotExecuted(reason)) => (Outcome::NotExecuted(reason), false),
        })
    }

    /// Sends `call` to the leader of the meta group, and returns a revision of the metadata.
    pub async fn call_meta_leader(&self, call: PeerRequest) -> Result<u64, MetaRequestError> {
        let revision = |response| match response {
            PeerResponse::Meta(result) => Some(result),
            _ => None,
        };
        Ok(self.route_to_meta_leader(&call, revision).await??)
    }

    /// Sends `call` to the leader of the meta group, which may be this node. `expected` takes the
    /// result from the response.
    async fn route_to_meta_leader<T>(
        &self,
        call: &PeerRequest,
        expected: impl Fn(PeerResponse) -> Option<T>,
    ) -> Result<T, MetaRequestError> {
        self.check_metadata_in_use()?;
        let retry_until = self.now() + 2 * RETRY_MS;
        loop {
            if matches!(call, PeerRequest::Meta(_) | PeerRequest::MetaWithTicket(..)) {
                require_connected_client()?;
            }
            let leader = self.leader(META);
            let exchanged = match leader {
                Some(n) if n == self.config.node => Ok(self.execute_meta(call).await),
                Some(n) => forward::exchange(self, n, call, Duration::from_secs(5)).await,
                None => Ok(PeerResponse::NotExecuted("the meta group has no known leader".into())),
            };
            let silent = leader.filter(|_| exchanged.is_err());
            let reason = match exchanged {
                Ok(PeerResponse::NotExecuted(_)) | Err(PeerCallError::NotExecuted(_))
                    if self.now() < retry_until =>
                {
                    retries::meta_pause().await;
                    continue;
                }
                Ok(PeerResponse::NotExecuted(reason) | PeerResponse::OutcomeUnknown(reason))
                | Err(PeerCallError::NotExecuted(reason) | PeerCallError::OutcomeUnknown(reason)) => {
                    reason
                }
                Ok(response) => match expected(response) {
                    Some(result) => return Ok(result),
                    None => forward::unexpected_response(leader.unwrap_or_default()),
                },
            };
            return Err(MetaRequestError::Unavailable {
                reason,
                leader_http: self.leader_to_retry(META, silent),
                retry_after_ms: meta_retry_after_ms(),
            });
        }
    }

    /// Fails if this node's metadata is outvoted (`safety.md` 26). The node then follows no leader
    /// of the meta group, so the error points to any other node that can serve the request.
    fn check_metadata_in_use(&self) -> Result<(), MetaRequestError> {
        if !self.is_out_of_use(META) {
            return Ok(());
        }
        let other = self.other_nodes().find(|n| self.answers(*n) && !self.is_outvoted(*n, META));
        Err(MetaRequestError::Unavailable {
            reason: "this node's topics and settings have diverged: use another node".into(),
            leader_http: other.and_then(|node| self.http(node)),
            retry_after_ms: meta_retry_after_ms(),
        })
    }

    /// Waits until this node has applied the metadata of `revision`.
    pub async fn metadata_at(&self, revision: u64) -> Result<Arc<Metadata>, MetaRequestError> {
        let applied = self.meta.wait(|m| m.revision >= revision);
        tokio::time::timeout(Duration::from_secs(3), applied).await.map_err(|_| {
            MetaRequestError::Unavailable {
                reason: format!(
                    "metadata revision {revision} is committed, but this node has not applied it \
                     yet"
                ),
                leader_http: self.leader_http(META),
                retry_after_ms: meta_retry_after_ms(),
            }
        })
    }

    /// Asks the leader of `shard` (from 0) to transfer its leadership to node `to`.
    pub async fn transfer(&self, shard: u16, to: NodeId) -> Result<(), String> {
        if shard >= self.config.shards {
            return Err(format!(
                "shard {shard} does not exist: the cluster has shards 0 to {}",
                self.config.shards - 1
            ));
        }
        let leader = self
            .leader(RaftGroup::of(shard))
            .ok_or_else(|| format!("shard {shard} has no known leader: retry"))?;
        if leader == self.config.node {
            return self.transfer_local(shard, to).await;
        }
        let request = PeerRequest::Transfer { shard, to };
        match forward::call(self, leader, &request, Duration::from_secs(2)).await {
            Ok(PeerResponse::Transferred(result)) => result,
            Ok(_) => Err(forward::unexpected_response(leader)),
            Err(PeerCallError::NotExecuted(r) | PeerCallError::OutcomeUnknown(r)) => Err(r),
        }
    }

    /// The HTTP address of the leader for the caller's next attempt. None if that is the node that
    /// has just failed to answer.
    fn leader_to_retry(&self, group: RaftGroup, silent: Option<NodeId>) -> Option<String> {
        let leader = self.leader(group).filter(|l| Some(*l) != silent);
        leader.and_then(|n| self.http(n))
    }
}

impl Node {
    /// Like [`metadata`](Node::metadata), for a response. Fails if the metadata is outvoted.
    pub fn served_metadata(&self) -> Result<Arc<Metadata>, MetaRequestError> {
        self.0.check_metadata_in_use()?;
        Ok(self.metadata())
    }

    /// Changes the metadata and returns its new revision, which this node has applied.
    pub fn change_metadata(
        &self,
        command: MetaCommand,
    ) -> BoxFuture<'_, Result<u64, MetaRequestError>> {
        self.change_metadata_with(command, None)
    }

    /// Like [`change_metadata`](Node::change_metadata), but only if the ticket is still valid.
    pub fn change_metadata_with(
        &self,
        command: MetaCommand,
        ticket: Option<ChangeTicket>,
    ) -> BoxFuture<'_, Result<u64, MetaRequestError>> {
        Box::pin(async move {
            let call = match ticket {
                Some(ticket) => PeerRequest::MetaWithTicket(command, ticket),
                None => PeerRequest::Meta(command),
            };
            let revision = self.0.call_meta_leader(call).await?;
            self.0.metadata_at(revision).await?;
            Ok(revision)
        })
    }

    /// Fetches a ticket for one change of the metadata (`safety.md` 50).
    pub fn metadata_ticket(
        &self,
        order: TicketOrder,
    ) -> BoxFuture<'_, Result<ChangeTicket, MetaRequestError>> {
        let ticket = |response| match response {
            PeerResponse::Ticket(ticket) => Some(ticket),
            _ => None,
        };
        Box::pin(async move {
            self.0.route_to_meta_leader(&PeerRequest::MetaTicket(order), ticket).await
        })
    }
}

/// Drops a change of the metadata or of the nodes if its client has given up (`safety.md` 5).
pub fn require_connected_client() -> Result<(), MetaRequestError> {
    if !has_disconnected() {
        return Ok(());
    }
    Err(MetaRequestError::Unavailable {
        reason: DISCONNECTED.into(),
        leader_http: None,
        retry_after_ms: meta_retry_after_ms(),
    })
}
