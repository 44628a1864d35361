//! Handles the Raft messages of peers.

use std::fmt::Display;
#[cfg(madsim)]
use std::time::Duration;

use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteResponse};
use tokio::time::Instant;

use super::incoming::Incoming;
use super::parts::{Part, Received};
use super::replica::Replica;
use super::wire::{AppendResponse, VoteRequest};
use crate::ids::GroupNo;
use crate::log_writer::LogHealth;
use crate::message_kinds::{
    APPEND, COMPARE_LOG, LOST_ENTRY, MESSAGE_END, MESSAGE_PART, PRE_VOTE, PROBE_PART, SNAPSHOT_END,
    SNAPSHOT_PART, TRANSFER, VOTE,
};
use crate::state_machine::Raft;
use crate::types::{TypeConfig, Vote, decode, encode};

const DISK_FULL: &str = "the disk is full";

/// Handles one Raft message of a peer and returns the reply. A node with a full disk refuses
/// entries and snapshots, but still votes and accepts heartbeats. An outvoted replica only votes.
pub async fn handle(replica: &Replica, kind: u8, body: &[u8], health: &LogHealth) -> Vec<u8> {
    let (raft, group) = (&replica.raft, replica.group);
    macro_rules! request {
        () => {
            match decode(body) {
                Ok(request) => request,
                Err(e) => return refuse(e),
            }
        };
    }
    // It may have the only copy of acknowledged writes (`safety.md` 26).
    if replica.is_frozen && !matches!(kind, VOTE | PRE_VOTE) {
        return refuse("this node's replica has diverged and is out of use");
    }
    match kind {
        APPEND => append(replica, body, health).await,
        MESSAGE_END => match raft.extension::<Incoming>().take_message(request!()) {
            Ok(message) => append(replica, &message, health).await,
            Err(e) => refuse(e),
        },
        VOTE => handle_vote(replica, request!()).await,
        PRE_VOTE => handle_pre_vote(replica, request!()).await,
        TRANSFER => reply(raft.handle_transfer_leader(request!()).await),
        SNAPSHOT_PART | SNAPSHOT_END if health.has_full_disk() => refuse(DISK_FULL),
        MESSAGE_PART => {
            let part: Part = request!();
            // Saves the transfer if `append` would refuse any entry.
            if health.admit(1, 0).is_none() {
                return refuse(DISK_FULL);
            }
            let bytes = bytes_after(&part, body).unwrap_or_default();
            reply(raft.extension::<Incoming>().add_to_message(part, bytes))
        }
        PROBE_PART => {
            let part: Part = request!();
            let until = part.offset + bytes_after(&part, body).unwrap_or_default().len() as u64;
            reply(Ok::<_, String>(Received { until, stored_us: 0 }))
        }
        SNAPSHOT_PART => {
            let part: Part = request!();
            let bytes = bytes_after(&part, body).unwrap_or_default().to_vec();
            if part.offset == 0 && !bytes.is_empty() {
                let mib = part.length.div_ceil(1 << 20);
                tracing::info!(group, mib, "receiving a group's state from its leader");
            }
            reply(raft.extension::<Incoming>().add_to_snapshot(raft, part, bytes).await)
        }
        SNAPSHOT_END => {
            let (vote, transfer): (Vote, u128) = request!();
            let incoming = raft.extension::<Incoming>();
            installed(raft, group, vote, incoming.install_received(replica, vote, transfer)).await
        }
        LOST_ENTRY => {
            replica.check_acknowledged(request!());
            reply(Ok::<(), String>(()))
        }
        COMPARE_LOG => {
            reply(Ok::<_, String>(replica.store.first_excluded(*raft.node_id(), request!())))
        }
        _ => refuse("unknown message kind"),
    }
}

async fn handle_pre_vote(replica: &Replica, request: VoteRequest) -> Vec<u8> {
    let VoteRequest { vote, last_log_id, .. } = request;
    let answer = replica.raft.pre_vote(openraft::raft::VoteRequest::new(vote, last_log_id)).await;
    let has_precedence = vote.leader_id.voted_for < *replica.raft.node_id();
    if has_precedence && answer.as_ref().is_ok_and(|answer| answer.vote_granted) {
        replica.leader.record_yield(Instant::now());
    }
    reply(answer)
}

async fn handle_vote(replica: &Replica, request: VoteRequest) -> Vec<u8> {
    let answer = answer_vote(&replica.raft, request).await;
    #[cfg(madsim)]
    if answer.as_ref().is_ok_and(|a| a.vote_granted) {
        crate::faults::pass("vote granted", replica.group).await;
    }
    reply(answer)
}

async fn answer_vote(
    raft: &Raft,
    request: VoteRequest,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let own = raft.with_raft_state(|state| *state.vote_ref()).await?;
    raft.vote(request.into_openraft(own)).await
}

/// Waits for the installation of a snapshot, and reports it.
async fn installed<E: Display>(
    #[cfg_attr(not(madsim), allow(unused_variables))] raft: &Raft,
    group: GroupNo,
    vote: Vote,
    installation: impl Future<Output = Result<SnapshotResponse<TypeConfig>, E>>,
) -> Vec<u8> {
    #[cfg(madsim)]
    let heard_at = crate::faults::now_ns();
    let answer = installation.await;
    match &answer {
        Ok(response) if response.vote == vote => {
            tracing::info!(group, "received a group's state from its leader");
            #[cfg(madsim)]
            report_promise(raft, group, vote.leader_id.term, heard_at);
        }
        Ok(_) => {}
        Err(e) => tracing::warn!(group, error = %e, "a snapshot cannot be installed"),
    }
    reply(answer)
}

/// Handles log entries or a heartbeat.
async fn append(replica: &Replica, body: &[u8], health: &LogHealth) -> Vec<u8> {
    let Replica { raft, leader, .. } = replica;
    #[cfg(madsim)]
    let heard_at = crate::faults::now_ns();
    let request: AppendEntriesRequest<TypeConfig> = match decode(body) {
        Ok(request) => request,
        Err(e) => return refuse(e),
    };
    #[cfg(madsim)]
    let term = request.vote.leader_id.term;
    let (quorum, _admission) = if request.entries.is_empty() {
        (bytes_after(&request, body), None)
    } else {
        let Some(admission) = replica.store.admit_message(&request.entries, body.len()) else {
            return refuse(DISK_FULL);
        };
        health.wait_for_log_space().await;
        (None, Some(admission))
    };
    if let Err(reason) = replica.check_append(&request).await {
        return refuse(reason);
    }
    let answer = raft.append_entries(request).await.map(AppendResponse::from);
    if answer.as_ref().is_ok_and(|a| !matches!(a, AppendResponse::HigherVote(_))) {
        leader.record_contact(Instant::now());
        if let Some(statement) = quorum {
            leader.quorum.receive(statement);
        }
        #[cfg(madsim)]
        report_promise(raft, replica.group, term, heard_at);
    }
    reply(answer)
}

/// The bytes that follow an encoded message.
fn bytes_after<'a>(message: &impl serde::Serialize, body: &'a [u8]) -> Option<&'a [u8]> {
    body.get(usize::try_from(bincode::serialized_size(message).ok()?).ok()?..)
}

/// Reports to the simulation that this node has heard from its leader and elects no other node for
/// one election timeout.
#[cfg(madsim)]
fn report_promise(raft: &Raft, group: GroupNo, term: u64, heard_at: u64) {
    crate::faults::promised(
        group,
        term,
        heard_at,
        Duration::from_millis(raft.config().election_timeout_max),
    );
}

/// Encodes a refusal with its reason.
pub fn refuse(why: impl Display) -> Vec<u8> {
    reply(Err::<(), _>(why))
}

fn reply<T: serde::Serialize, E: Display>(result: Result<T, E>) -> Vec<u8> {
    // Encoding these types into memory cannot fail. The peer would refuse an empty reply.
    encode(&result.map_err(|e| e.to_string())).unwrap_or_default()
}
