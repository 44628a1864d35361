//! What a lapse of the leader lease does to the timers (`safety.md` 19).

use super::{actions::Now, fields::Shard, leader_state::LeaderState, queued::CommandSource};
use crate::{
    timer::{Timer, Timing},
    types::ids::Millis,
};

/// After a longer lapse all timers restart, because Kafka clients need time to return.
pub const SHORT_LAPSE_MS: Millis = 1_500;

impl Shard {
    /// Continues to lead after the leader lease has lapsed for `lapse_ms` within one term.
    ///
    /// A short lapse only postpones the deadlines. If it restarted them, one lapse per session
    /// would keep a dead member from ever expiring.
    pub fn resume(&mut self, lapse_ms: Millis, now: Now) {
        let Some(leader) = &mut self.leader_state else { return };
        if lapse_ms > SHORT_LAPSE_MS {
            let (node, term) = (leader.node, leader.term);
            return self.lead(node, term, now);
        }
        let now = leader.start_serving(now);
        rearm_queued_expiries(leader, now);
        for id in self.state.groups.keys() {
            leader.timers.cancel_if(id, relies_on_silence);
        }
        leader.postpone_timers(lapse_ms);
        leader.lapsed_ms += lapse_ms;
        leader.arm_long_polls(now);
    }

    /// How long this leader's timers have run since it started them. None: this node does not lead.
    pub fn served_ms(&self, now: Now) -> Option<Millis> {
        let leader = self.leader_state.as_ref()?;
        Some(leader.lease_time(now.mono_ms).saturating_sub(leader.serving_since))
    }

    /// How long the oldest hold has lasted under this leader. A new leader would start it again.
    pub fn oldest_hold_ms(&self, now: Now) -> Option<Millis> {
        let leader = self.leader_state.as_ref()?;
        let ages = self.state.groups.iter().flat_map(|(id, g)| {
            let timing = leader.timing(id, now.mono_ms);
            g.newest_holds().into_iter().map(move |((member, incarnation), hold)| {
                hold.enforced_session_ms.saturating_sub(timing.hold_remaining(member, incarnation))
            })
        });
        ages.max()
    }

    /// The longest time for which a new leader would wait for a dead member.
    pub fn longest_session_ms(&self) -> Millis {
        let sessions = self.state.groups.values().flat_map(|g| {
            let classic = g.as_classic().into_iter().flat_map(|classic| classic.members.values());
            let members = g.members.values().map(|member| member.session_enforced_ms);
            members
                .chain(classic.map(|member| member.session_timeout_ms))
                .chain(g.holds.values().map(|hold| hold.enforced_session_ms))
        });
        sessions.max().unwrap_or(0)
    }
}

/// Whether the timer removes a member before its session expires. A heartbeat refused during
/// the lapse would have stopped it.
fn relies_on_silence(timer: &Timer) -> bool {
    matches!(timer, Timer::Takeover { .. } | Timer::Disconnected { .. })
}

/// Turns the expiries that wait in the queue into timers again. A request that was refused during
/// the lapse would have overtaken them.
fn rearm_queued_expiries(leader: &mut LeaderState, now: Now) {
    leader.deferred = Default::default();
    leader.queue.retain(|queued| match &queued.source {
        CommandSource::Timer(Timer::Refresh | Timer::Sweep | Timer::ExpireTombstones(_)) => true,
        CommandSource::Timer(timer) => {
            leader.timers.arm_if_absent(&queued.group, timer.clone(), now.mono_ms);
            false
        }
        CommandSource::Request(_) | CommandSource::JobOutput(_) => true,
    });
}
