//! Removes the data of shards that have moved to other nodes (`safety.md` 33).

use crate::{
    messages::peer::{PeerRequest, PeerResponse},
    raft_group::RaftGroup,
    replica::{
        checksums::Standing,
        state_machine::{ShardStateMachine, SharedShard},
    },
    requests::forward,
    state::inner::Inner,
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const REMOVAL_INTERVAL: Duration = Duration::from_millis(500);

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Removes the data of shards that have moved away, until the node stops.
pub async fn remove_moved(inner: Arc<Inner>) {
    loop {
        baton_raft::tick::sleep(REMOVAL_INTERVAL).await;
        if !inner.has_served_level() {
            continue;
        }
        for shared in &inner.shards {
            if let Err(e) = remove_if_moved(&inner, shared).await {
                return inner.fail(format!(
                    "the data of shard {} cannot be removed from this node: {e}. Check the disk, \
                     then restart the node",
                    shared.id
                ));
            }
        }
    }
}

async fn remove_if_moved(
    inner: &Arc<Inner>,
    shared: &Arc<SharedShard>,
) -> Result<(), baton_raft::RaftStartError> {
    let raft_group = RaftGroup::of(shared.id);
    let may_have_moved = !inner.hosts(raft_group) || shared.moved_in.load(Ordering::Acquire) > 0;
    if !may_have_moved || inner.group(raft_group).is_none_or(|group| !group.has_data()) {
        return Ok(());
    }
    let (Some(report), Some(raft)) = (inner.peer_report(raft_group), inner.raft.get()) else {
        return Ok(());
    };
    let Some(leader) = report.leader else { return Ok(()) };
    if !report.settled || report.members.contains(&inner.config.node) {
        return Ok(());
    }
    // A diverged replica may hold the only copy of a write. Its term can even be the higher one.
    let is_sound = inner.checksums(raft_group).standing() == Standing::Sound;
    if !is_sound || !raft.agrees_with(raft_group.0, leader).await || inner.hosts(raft_group) {
        return Ok(());
    }
    let (asker, shard) = (inner.clone(), shared.id);
    let has_left = async move {
        let request = PeerRequest::HasLeft { shard };
        match forward::call(&asker, leader, &request, CONFIRMATION_TIMEOUT).await {
            Ok(PeerResponse::HasLeft(term)) => term,
            _ => None,
        }
    };
    let emptied = shared.clone();
    let start_empty = move || {
        emptied.clear();
        Box::new(ShardStateMachine::new(emptied)) as _
    };
    if raft.remove_data(raft_group.0, has_left, start_empty).await? {
        inner.start_driver(shared);
        tracing::info!(shard, members = ?report.members,
            "shard has moved, removing its local data");
    }
    Ok(())
}
