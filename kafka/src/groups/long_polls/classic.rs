//! Long polls of classic members.

use super::{Heartbeats, locked};
use baton_coordinator::types::{
    ids::{GroupId, MemberId, Millis},
    state::{Group, GroupKind},
};
use baton_node::LongPoll;
use std::time::Instant;

/// Just below the default interval of all clients, which the protocol does not tell. This also
/// bounds the delay of a call that waits for a heartbeat without sending anything.
const LONG_POLL_MS: Millis = 2_900;
/// The assignment strategy of Kafka Streams.
const STREAMS_STRATEGY: &str = "stream";

/// The session timeout of a classic member that sends LeaveGroup when it closes. Static members and
/// Kafka Streams send nothing, and Java's `close` waits for the open heartbeat.
pub fn session_if_it_leaves(group: &Group, member: &MemberId) -> Option<Millis> {
    let (instance_id, strategies, session_ms) = match group.kind() {
        GroupKind::Classic(classic) => {
            let m = classic.members.get(member)?;
            (&m.instance_id, &m.protocols, m.session_timeout_ms)
        }
        GroupKind::Consumer | GroupKind::Streams(_) => {
            let m = group.members.get(member)?;
            let classic = m.as_classic()?;
            (&m.instance_id, &classic.protocols, classic.session_timeout_ms)
        }
    };
    let is_streams = strategies.iter().any(|(name, _)| name == STREAMS_STRATEGY);
    (instance_id.is_none() && !is_streams).then_some(session_ms)
}

impl Heartbeats {
    /// The long poll for a classic member's heartbeat. Clients count their session from
    /// the last response, so the next one leaves within two thirds of it.
    pub fn classic_long_poll(
        &self,
        member: &(GroupId, MemberId),
        session_ms: Millis,
        now: Instant,
    ) -> Option<LongPoll> {
        let answered = *locked(&self.members).get(member)?;
        let left_ms = (session_ms * 2 / 3).saturating_sub((now - answered).as_millis() as Millis);
        self.long_poll(LONG_POLL_MS.min(left_ms), now)
    }
}
