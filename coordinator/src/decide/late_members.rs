//! Members that have missed a heartbeat. Only the leader of the shard knows them, from its timers.

use crate::{
    timer::Timing,
    types::{classic::ClassicPhase, ids::*, state::*},
};
use std::collections::BTreeMap;

/// The members whose next heartbeat is late by more than its interval, with the time since the last
/// one, ms. After a change of the leader the time begins again.
pub fn silent_members(group: &Group, timing: &dyn Timing) -> BTreeMap<MemberId, u64> {
    let mut silent = BTreeMap::new();
    let mut sessions = timing.sessions(group.kind()).peekable();
    let mut check = |id: &MemberId, session_ms: u64, interval_ms: u64| {
        while sessions.next_if(|(other, _)| *other < id).is_some() {}
        let Some((_, remaining)) = sessions.next_if(|(other, _)| *other == id) else { return };
        let age = session_ms.saturating_sub(remaining);
        // A member with a long poll sends its next heartbeat after the response.
        let tolerated = interval_ms + interval_ms.max(LATE_MIN_MS);
        if age > tolerated && timing.since_long_poll(id).is_none_or(|ms| ms > tolerated) {
            silent.insert(id.clone(), age);
        }
    };
    for (id, m) in &group.members {
        let interval_ms = match m.kind() {
            MemberKind::Classic(_) => m.session_enforced_ms / CLASSIC_HEARTBEATS,
            MemberKind::Consumer => {
                group.heartbeat_interval_ms().max(group.config.kafka_interval_ms())
            }
            MemberKind::Http | MemberKind::Streams(_) => group.heartbeat_interval_ms(),
        };
        check(id, m.session_enforced_ms, interval_ms);
    }
    // During a rebalance the members wait for responses instead of sending heartbeats.
    if let Some(c) = group.as_classic().filter(|c| c.phase == ClassicPhase::Stable) {
        for (id, m) in &c.members {
            check(id, m.session_timeout_ms, m.session_timeout_ms / CLASSIC_HEARTBEATS);
        }
    }
    silent
}

/// A heartbeat that is late by less is normal on a busy machine, even with a short interval.
const LATE_MIN_MS: u64 = 1_000;
/// Classic members choose their interval. Kafka asks for at least this number of heartbeats in each
/// session.
const CLASSIC_HEARTBEATS: u64 = 3;
