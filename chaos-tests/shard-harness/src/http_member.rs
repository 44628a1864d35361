//! The reference member of Baton's HTTP protocol.

use crate::{
    harness::ShardHarness,
    requests::{commit_offset, topics},
};
use baton_coordinator::{command::*, types::ids::*};
use std::collections::BTreeSet;

/// A member that follows the protocol and releases revoked partitions at once.
#[derive(Clone, Debug)]
pub struct HttpMember {
    pub id: MemberId,
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    pub revision: AssignmentRevision,
    pub owned: BTreeSet<Partition>,
    pub topics: BTreeSet<TopicName>,
}

impl HttpMember {
    pub fn new(id: &str, subscribed: &[&str]) -> Self {
        Self {
            id: id.into(),
            incarnation: Incarnation(id.bytes().fold(7, |h, b| h * 131 + u128::from(b))),
            epoch: 0,
            revision: AssignmentRevision(0),
            owned: BTreeSet::new(),
            topics: topics(subscribed),
        }
    }
    pub fn join_request(&self) -> Heartbeat {
        Heartbeat {
            member: self.id.clone(),
            incarnation: self.incarnation,
            epoch: 0,
            subscribed_topics: Some(self.topics.clone()),
            owned: Some(BTreeSet::new()),
            assignment_revision: self.revision,
            rebalance_timeout_ms: Some(60_000),
            ..Default::default()
        }
    }
    pub fn heartbeat_request(&self) -> Heartbeat {
        Heartbeat {
            member: self.id.clone(),
            incarnation: self.incarnation,
            epoch: self.epoch,
            owned: Some(self.owned.clone()),
            assignment_revision: self.revision,
            ..Default::default()
        }
    }
    pub fn leave_request(&self) -> Command {
        Command::Leave(Leave {
            member: self.id.clone(),
            incarnation: self.incarnation,
            assignment_revision: self.revision,
            is_static: false,
        })
    }
    pub fn commit_request(&self, commit_seq: u64, offsets: Vec<CommitOffset>) -> Command {
        let member =
            CommitMember { member: self.id.clone(), incarnation: self.incarnation, commit_seq };
        Command::Commit(Commit { member: Some(member), offsets })
    }
    /// Adopts the epoch and the assignment of a response.
    pub fn apply(&mut self, v: &HeartbeatView) {
        self.epoch = v.member_epoch;
        if let Some(a) = &v.assignment
            && v.assignment_revision > self.revision
        {
            self.owned = a.keys().cloned().collect();
            self.revision = v.assignment_revision;
        }
    }
}

impl ShardHarness {
    pub fn join(&mut self, m: &mut HttpMember) -> HeartbeatView {
        let v = self.heartbeat(m.join_request()).expect("the join is accepted");
        m.apply(&v);
        v
    }
    /// Sends one heartbeat with the partitions that the member owns.
    pub fn renew(&mut self, m: &mut HttpMember) -> HeartbeatView {
        let v = self.heartbeat(m.heartbeat_request()).expect("the heartbeat is accepted");
        m.apply(&v);
        v
    }
    /// Sends heartbeats of all members until the group is stable, and they have released everything.
    pub fn settle(&mut self, members: &mut [&mut HttpMember]) {
        for _ in 0..20 {
            self.advance(200);
            for m in members.iter_mut() {
                self.renew(m);
            }
            let g = self.group();
            let has_applied = |m: &&mut HttpMember| {
                let stored = &g.members[&m.id];
                stored.pending.is_empty() && m.owned.iter().eq(stored.assigned.keys())
            };
            if g.state() == GroupState::Stable && members.iter().all(has_applied) {
                return;
            }
        }
        panic!("the group is not stable after 20 rounds: {:#?}", self.group());
    }
    /// Sends a long poll, which gets no immediate response.
    pub fn start_long_poll(&mut self, m: &HttpMember, wait_ms: u64) -> Ticket {
        let t = self.send(Command::Heartbeat(Heartbeat { wait_ms, ..m.heartbeat_request() }));
        assert_eq!(self.response(t), None, "a long poll starts");
        t
    }
    /// Commits an offset for partition 0 of topic t.
    pub fn commit_first_partition(
        &mut self,
        m: &HttpMember,
        commit_seq: u64,
        token: FencingToken,
        offset: i64,
    ) -> Result<(), CommitError> {
        let offset = CommitOffset { token, ..commit_offset("t", 0, offset) };
        match self.request(m.commit_request(commit_seq, vec![offset])) {
            Ok(Response::Committed(r)) => r[0].1,
            other => panic!("{other:?}"),
        }
    }
    /// The first commit of a member, for one of its partitions.
    pub fn first_commit(&self, m: &HttpMember) -> Command {
        let p = m.owned.first().expect("it owns a partition");
        let token = self.group().owners[p].token;
        let offset = commit_offset(p.topic.as_str(), p.partition, 7);
        m.commit_request(1, vec![CommitOffset { token, ..offset }])
    }
}
