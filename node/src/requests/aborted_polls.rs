//! Tells the leader of a group that a client has aborted its long poll (`safety.md` 44).
//!
//! The notice is sent once. If it is lost, the member's session expires as usual.
//!
//! A node that has just resumed from a pause drops notices. Its sockets hold polls that their clients
//! have given up long ago, and the heartbeats that replace them may still be unread.

use crate::{
    locks::lock,
    messages::peer::PeerRequest,
    replica::queue::ShardMessage,
    requests::forward,
    state::inner::{Inner, Node},
};
use baton_coordinator::{
    command::AbortedPoll,
    shard::shard_of,
    types::{
        config::Setting,
        ids::{GroupId, MemberId, PollId},
    },
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports that the client has closed the connection of a long poll.
pub type OnAbort = Box<dyn FnOnce() + Send>;

impl Node {
    /// Gives a long poll an id, and returns what to call if its client aborts it. None if the group
    /// has not set a takeover timeout.
    pub fn watch_poll(&self, group: &GroupId, member: &MemberId) -> Option<(PollId, OnAbort)> {
        if !self.metadata().sets(group, Setting::TakeoverTimeout) {
            return None;
        }
        let number = self.0.watched_polls.fetch_add(1, Ordering::Relaxed);
        let poll = PollId { node: self.0.config.node, number };
        let (inner, group, member) = (self.0.clone(), group.clone(), member.clone());
        let arrived = inner.now();
        let on_abort = move || {
            let open_ms = inner.now().saturating_sub(arrived);
            tell_leader(inner, AbortedPoll { group, member, poll, open_ms });
        };
        Some((poll, Box::new(on_abort)))
    }
}

fn tell_leader(inner: Arc<Inner>, aborted: AbortedPoll) {
    if inner.has_just_resumed() {
        return;
    }
    match inner.leader(inner.raft_group_of(&aborted.group)) {
        Some(leader) if leader == inner.config.node => inner.poll_aborted(aborted),
        Some(leader) => {
            tokio::spawn(async move {
                let notice = PeerRequest::PollAborted(aborted);
                let _ = forward::call(&inner, leader, &notice, NOTICE_TIMEOUT).await;
            });
        }
        None => {}
    }
}

impl Inner {
    /// Passes the notice to the shard, which ignores it unless this node leads it.
    pub fn poll_aborted(&self, aborted: AbortedPoll) {
        let shard = &self.shards[usize::from(shard_of(&aborted.group, self.config.shards))];
        if !self.has_just_resumed() {
            shard.queue.send(ShardMessage::PollAborted(aborted));
        }
    }
}

/// Runs until the node stops.
pub async fn watch_pauses(inner: Arc<Inner>) {
    loop {
        let now = inner.now();
        lock(&inner.pauses).tick(now);
        tokio::time::sleep(baton_raft::tick::until_next()).await;
    }
}
