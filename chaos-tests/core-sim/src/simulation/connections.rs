//! Connections of Kafka clients that end.

use super::*;

/// How often connections end, and the time in which their clients must return.
const PERIOD: Ms = 1_300;
pub(super) const DISCONNECT_MS: Ms = 2_000;

impl Simulation {
    /// Ends the connections of a third of the Kafka clients. Those that run return with their next
    /// heartbeat. Without random numbers, so that the other events of a seed stay as they are.
    pub(super) fn end_connections(&mut self) {
        if !self.now.is_multiple_of(PERIOD) || self.faults_over() {
            return;
        }
        for c in self.clients.iter().step_by(3) {
            for n in 0..self.replicas.nodes.len() {
                let clocks = self.replicas.clocks(n, self.now);
                let shard = &mut self.replicas.nodes[n].shard;
                // The gateway ends the wait first.
                shard.release(&c.group, &c.id, clocks);
                shard.connection_ended(&c.group, &c.id, clocks.mono_ms, clocks);
            }
        }
    }
}
