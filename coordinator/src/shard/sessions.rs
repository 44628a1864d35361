//! Where the leader renews sessions, and where it ends them early.
//!
//! | member | its session is renewed | its timer |
//! |---|---|---|
//! | HTTP, consumer, Streams | here, by [`renew_session`] | `ExpireSession` |
//! | classic, in a consumer group | by `Effect::RenewSession` | `ExpireSession` |
//! | of a classic group | by `Transition::restart_session` | `ExpireClassicSession` |
//!
//! Only a member's own request renews its session (`safety.md` 53), so a dead member expires however
//! often its group changes. [`restarts_session`] lists what else a batch may do, and
//! [`Shard::heartbeat_delayed`] covers heartbeats that wait behind other requests.

use super::{actions::Now, fields::Shard, leader_state::LeaderState};
use crate::{
    command::*,
    timer::Timer,
    types::{ids::*, state::*},
};

/// Renews the session of an HTTP, consumer or Streams member whose heartbeat was accepted, and
/// returns that member.
///
/// The session lasts for the enforced time, not for a shorter advertised one (`safety.md` 11). It
/// starts when the heartbeat arrived, but not before its last renewal or the end of the last
/// lapse (`safety.md` 10).
pub(super) fn renew_session<'a>(
    leader: &mut LeaderState,
    group: &GroupId,
    arrived: Millis,
    stored_group: Option<&Group>,
    response: Option<&'a Response>,
) -> Option<&'a MemberId> {
    let member = match response {
        Some(Response::Heartbeat(v)) => &v.member,
        // Streams members get this response too. A static member that leaves temporarily keeps
        // its running session.
        Some(Response::ConsumerGroupHeartbeat(v)) if v.epoch >= 0 => &v.member,
        _ => return None,
    };
    let m = stored_group?.members.get(member)?;
    let timer = Timer::ExpireSession { member: member.clone() };
    let from = arrived.max(leader.rearmed_at);
    leader.timers.renew(group, timer, from, m.session_enforced_ms);
    if !m.is_kafka() {
        let heard_at = leader.lease_time(from);
        leader.group_mut(group).last_heard.note(member, m.incarnation, heard_at);
    }
    Some(member)
}

/// Whether a batch restarts the session of a member that did not cause it with a new request. It
/// does so if the member has no session yet, or is about to get a longer lease (`safety.md` 11).
pub(super) fn restarts_session(
    id: &MemberId,
    before: Option<&Group>,
    after: Option<&Group>,
) -> bool {
    let session_ms = |group: Option<&Group>| Some(group?.members.get(id)?.session_enforced_ms);
    session_ms(before) < session_ms(after)
}

/// Notes that a known process is alive, even if its request renews no session.
pub(super) fn note_sender(
    leader: &mut LeaderState,
    state: &ShardState,
    request: &Request,
    now: Now,
) {
    if let Some((member, incarnation)) = request.command.http_sender()
        && state.groups.get(&request.group).is_some_and(|g| g.has_process(member, incarnation))
    {
        let heard_at = leader.lease_time(now.mono_ms.max(leader.rearmed_at));
        leader.group_mut(&request.group).last_heard.note(member, incarnation, heard_at);
    }
}

/// The session timeout of a Kafka member, and whether the member is static.
fn kafka_session(group: &Group, member: &MemberId) -> Option<(u64, bool)> {
    match group.kind() {
        GroupKind::Classic(c) => {
            c.members.get(member).map(|m| (m.session_timeout_ms, m.instance_id.is_some()))
        }
        GroupKind::Consumer | GroupKind::Streams(_) => {
            let m = group.members.get(member).filter(|m| m.is_kafka())?;
            Some((m.session_enforced_ms, m.instance_id.is_some()))
        }
    }
}

impl Shard {
    /// Renews the running session of a Kafka member that was heard at `heard_at`, but whose
    /// heartbeats wait behind its commits or its join (`safety.md` 37).
    pub fn heartbeat_delayed(&mut self, id: &GroupId, member: &MemberId, heard_at: Millis) {
        let (Some(leader), Some(group)) = (&mut self.leader_state, self.state.groups.get(id))
        else {
            return;
        };
        let timer = Timer::session(group.kind(), member.clone());
        if let Some((session_ms, _)) = kafka_session(group, member)
            && leader.timers.deadline(id, &timer).is_some_and(|at| at < heard_at + session_ms)
        {
            leader.timers.renew(id, timer, heard_at, session_ms);
        }
    }

    /// Handles a Kafka member's closed connection, which can reveal a killed process long before
    /// its session expires. If the group sets `consumer.disconnect.timeout.ms`, the member has that
    /// long to return. `heard_at`: when it was heard last on this connection. If it was heard
    /// later, or has a long poll, it has another connection.
    pub fn connection_ended(
        &mut self,
        group: &GroupId,
        member: &MemberId,
        heard_at: Millis,
        now: Now,
    ) {
        let Some(leader) = &mut self.leader_state else { return };
        if leader.group(group).long_polls.contains_key(member) {
            return;
        }
        // A static member keeps its partitions without a connection.
        let session = self.state.groups.get(group).and_then(|g| kafka_session(g, member));
        let Some((session_ms, false)) = session else { return };
        let Some(session @ (session_ends, _)) = leader.timers.session(group, member) else {
            return;
        };
        let after_ms = self.metadata.effective_config(group).disconnect_timeout.0;
        let at = now.mono_ms + after_ms;
        if after_ms > 0 && session_ends <= heard_at + session_ms && at < session_ends {
            let member = member.clone();
            leader.timers.arm(group, Timer::Disconnected { member, session, after_ms }, at);
        }
    }
}
