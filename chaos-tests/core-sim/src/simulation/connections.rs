//! Connections of Kafka clients that end.

use super::*;

/// How often a proxy closes connections.
const PERIOD: Ms = 1_300;
/// `consumer.disconnect.timeout.ms`, where it is set.
const DISCONNECT_MS: Ms = 2_000;
/// The session of a group without that setting. It outlasts several attempts to reconnect.
pub(super) const LONG_SESSION_MS: Ms = 20_000;

impl Simulation {
    /// The group's disconnect timeout. Half of the groups of consumers keep the default.
    pub(super) fn disconnect_ms(&self, group: &GroupId) -> Option<Ms> {
        let mix = self.groups.iter().position(|g| g == group).map(|i| self.plan.mixes[i]);
        (mix != Some(Mix::Consumer) || self.plan.cooperative).then_some(DISCONNECT_MS)
    }

    /// Reports the connections that clients have closed after a timeout, and those that a proxy
    /// closes. Their clients keep reading.
    pub(super) fn end_connections(&mut self) {
        let proxy_reloads = self.now.is_multiple_of(PERIOD) && !self.faults_over();
        for (i, c) in self.clients.iter_mut().enumerate() {
            let is_cut = proxy_reloads && i.is_multiple_of(3) && !c.is_after_loss;
            if !(std::mem::take(&mut c.has_hung_up) || is_cut) {
                continue;
            }
            for n in 0..self.replicas.nodes.len() {
                let clocks = self.replicas.clocks(n, self.now);
                let shard = &mut self.replicas.nodes[n].shard;
                // The last heartbeat of a client that hangs up can have waited behind its commits.
                if !is_cut && self.now.is_multiple_of(3) {
                    shard.heartbeat_delayed(&c.group, &c.id, clocks.mono_ms);
                }
                // The gateway ends the wait first.
                shard.release(&c.group, &c.id, clocks);
                shard.connection_ended(&c.group, &c.id, clocks.mono_ms, clocks);
            }
        }
    }
}
