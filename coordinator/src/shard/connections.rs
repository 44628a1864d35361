//! Connections of Kafka members that have ended. The operating system closes those of a killed process
//! at once, long before its session ends.

use super::{leader_state::LeaderState, timers::Timer, *};
use crate::{decide::TimerCommand, draft::ClassicTimer, types::classic::ClassicGroup};

/// The session timeout of a dynamic Kafka member, and whether the member has chosen it. None for
/// members that keep their partitions without a connection.
fn session_of(g: &Group, member: &MemberId) -> Option<(u64, bool)> {
    let classic = |c: &ClassicGroup| {
        let m = c.members.get(member).filter(|m| m.instance_id.is_none())?;
        Some((m.session_timeout_ms, true))
    };
    if let Some(c) = &g.classic {
        return classic(c);
    }
    let m = g.members.get(member).filter(|m| m.instance_id.is_none() && !m.conforming())?;
    Some((m.session_enforced_ms, m.classic.is_some()))
}

impl LeaderState {
    /// When the session of a member expires, and how often it was renewed. The deadline alone does
    /// not show a heartbeat: after the timeout was lowered, a renewal can arrive at the same one.
    pub(super) fn session(&self, group: &GroupId, member: &MemberId) -> Option<(Millis, u64)> {
        let deadline =
            |command| self.timers.deadline_and_renewals(&Timer::Command(group.clone(), command));
        let session = ClassicTimer::Session { member: member.clone() };
        deadline(TimerCommand::ExpireSession { member: member.clone() })
            .or_else(|| deadline(TimerCommand::Classic(session)))
    }
}

impl Shard {
    /// The connection of a Kafka member has ended. It counts as dead if it is not heard within
    /// `consumer.disconnect.timeout.ms`. `heard_at`: when it was heard last on this connection. If
    /// it was heard later, or a heartbeat of it is held, it has another one.
    pub fn connection_ended(
        &mut self,
        group: &GroupId,
        member: &MemberId,
        heard_at: Millis,
        now: Now,
    ) {
        let Some(l) = &mut self.leader_state else { return };
        if l.long_polls.contains_key(&(group.clone(), member.clone())) {
            return;
        }
        let session = self.state.groups.get(group).and_then(|g| session_of(g, member));
        let Some((session_ms, is_stated)) = session else { return };
        let Some(session @ (session_ends, _)) = l.session(group, member) else { return };
        let Some(after_ms) = self.metadata.disconnect_ms(group, is_stated) else { return };
        let at = now.mono_ms + after_ms;
        if session_ends <= heard_at + session_ms && at < session_ends {
            let member = member.clone();
            let command = TimerCommand::Disconnected { member, session, after_ms };
            l.timers.arm(Timer::Command(group.clone(), command), at);
        }
    }
}
