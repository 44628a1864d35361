//! Requests with their responses. Each one also tests the fast path.

use crate::harness::{GROUP, ShardHarness};
use baton_coordinator::{
    command::*,
    shard::{Shard, Timer},
    types::ids::*,
};
use std::collections::BTreeSet;

pub fn topics(names: &[&str]) -> BTreeSet<TopicName> {
    names.iter().map(|t| TopicName::from(*t)).collect()
}

/// An offset without a token.
pub fn commit_offset(topic: &str, partition: i32, offset: i64) -> CommitOffset {
    CommitOffset {
        partition: Partition::new(topic, partition),
        token: FencingToken(0),
        offset,
        metadata: String::new(),
        leader_epoch: None,
    }
}

/// The timers of a leading shard with their deadlines, without those of long polls.
pub fn timers(shard: &Shard) -> Vec<(u64, Timer)> {
    let all = shard.due_timers(u64::MAX).into_iter().map(|(at, _, timer)| (at, timer));
    all.filter(|(_, timer)| !matches!(timer, Timer::EndLongPoll { .. })).collect()
}

impl ShardHarness {
    /// Sends a command to the group. `response` returns its response.
    pub fn send(&mut self, command: Command) -> Ticket {
        let before = self.shard.clone();
        let request = Request::new(GROUP.into(), command.clone());
        let (log, jobs) = (self.log.len(), self.jobs.len());
        let t = self.submit(command, 0);
        self.run();
        self.check_fast_path(before, &request, t, (log, jobs));
        t
    }
    /// If the fast path takes a request, it must respond and renew the session like the normal
    /// path, which must not have written anything.
    fn check_fast_path(
        &self,
        mut before: Shard,
        request: &Request,
        t: Ticket,
        (log, jobs): (usize, usize),
    ) {
        let Some(response) = before.try_fast_heartbeat(request, self.now) else { return };
        let h = &request.command;
        let id = h.heartbeat_member().expect("the fast path takes only heartbeats");
        assert_eq!(
            self.responses.iter().find(|(x, _)| *x == t).map(|(_, r)| r.clone()),
            Some(Ok(response)),
            "{h:?}"
        );
        assert_eq!((self.log.len(), self.jobs.len()), (log, jobs), "{h:?} wrote an entry");
        let session = |s: &Shard| {
            timers(s)
                .into_iter()
                .find(|(_, c)| matches!(c, Timer::ExpireSession { member } if member == id))
        };
        assert_eq!(session(&before), session(&self.shard), "{h:?}");
        assert_eq!(before.stats().heartbeats, self.shard.stats().heartbeats, "{h:?}");
    }
    /// Removes and returns the response to a ticket, if there is one.
    pub fn response(&mut self, t: Ticket) -> Option<Result<Response, GroupError>> {
        let at = self.responses.iter().position(|(x, _)| *x == t)?;
        Some(self.responses.remove(at).1)
    }
    /// Sends a command and returns its immediate response.
    pub fn request(&mut self, command: Command) -> Result<Response, GroupError> {
        let t = self.send(command);
        self.response(t).expect("an immediate response")
    }
    pub fn heartbeat(&mut self, h: Heartbeat) -> Result<HeartbeatView, GroupError> {
        self.request(Command::Heartbeat(h)).map(|r| match r {
            Response::Heartbeat(v) => v,
            other => panic!("unexpected response to a heartbeat: {other:?}"),
        })
    }
}
