//! The leader lease: the time in which no other node can become leader, so that this node may
//! respond without a round of messages (`safety.md` 3 and 20).
//!
//! The promises behind a lease are the voters': a node that has heard from its leader elects no
//! other node for `election_max_ms`. A leadership transfer ends these promises early, so callers
//! must compare [`GroupHandle::transfer_count`] if they reuse a lease check.

use std::sync::atomic::Ordering;

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};

use crate::api::NoLease;
use crate::group::GroupHandle;
use crate::types::{LogId, TypeConfig};

fn no_lease(e: RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> NoLease {
    NoLease { leader: e.forward_to_leader().and_then(|f| f.leader_id) }
}

impl GroupHandle {
    /// Checks the leader lease. Returns the term in which this node may respond for the group, once
    /// everything that was committed before the call is applied on this node.
    ///
    /// The check goes through the Raft core, because only the core knows whether a leadership
    /// transfer is in progress. The acknowledgement of a quorum counts for `lease_age_ms`; the rest
    /// of the election timeout is the margin for clock drift (`safety.md` 10).
    pub async fn check_lease(&self) -> Result<u64, NoLease> {
        self.check_not_outvoted()?;
        let raft = &self.shared.raft;
        let check = || raft.get_read_linearizer(self.shared.lease.clone());
        let first = check().await.map_err(no_lease)?;
        let read = *first.read_log_id().log_id();
        if first.applied() >= Some(&read) {
            return Ok(read.leader_id.term);
        }
        first.await_ready(raft).await.map_err(|_| NoLease { leader: None })?;
        // The lease may have ended during the wait. A leader that is cut off applies its first entry
        // only after another one has been elected.
        let second = check().await.map_err(no_lease)?;
        let term = second.read_log_id().log_id().leader_id.term;
        if term == read.leader_id.term { Ok(term) } else { Err(NoLease { leader: None }) }
    }

    /// Confirms with a quorum that this node leads, and waits until everything that was committed
    /// before is applied on this node. Returns the term.
    pub async fn barrier(&self) -> Result<u64, NoLease> {
        self.applied_in_own_term().await.map(|read| read.leader_id.term)
    }

    /// Like [`barrier`](GroupHandle::barrier). Returns a committed entry of this leader.
    pub(crate) async fn applied_in_own_term(&self) -> Result<LogId, NoLease> {
        self.check_not_outvoted()?;
        let read = self.shared.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
        // The log id belongs to the term that passed the check. The metrics may already show a later
        // one.
        read.map(|read| *read.log_id()).map_err(no_lease)
    }

    fn check_not_outvoted(&self) -> Result<(), NoLease> {
        if self.is_outvoted() { Err(NoLease { leader: None }) } else { Ok(()) }
    }

    /// Number of leadership transfers that this node has begun. A lease check from before the last
    /// one is void: the new leader is elected although the voters' promises have not expired.
    pub fn transfer_count(&self) -> u64 {
        self.shared.transfers.load(Ordering::SeqCst)
    }
}
