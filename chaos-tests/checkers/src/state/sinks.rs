//! Passes the writes of members to the sinks, which fence a key by its name.

use super::{StateChecker, Waiver};
use crate::{GroupPartition, InvariantViolation};

impl StateChecker {
    /// Checks a write that reaches the sink at once, and returns whether the sink accepts it. Only a
    /// write under a waiver may be rejected.
    pub fn check_write(
        &mut self,
        partition: &GroupPartition,
        token: u64,
        waiver: Option<Waiver>,
        who: &str,
    ) -> Result<bool, InvariantViolation> {
        if self.waiver(token, waiver).is_some() {
            return self.deliver_write(partition, token, who);
        }
        let resource = self.resource(partition, token);
        self.sinks.write_of_owner(&resource, token, who).map(|()| true)
    }

    /// Passes a write to the sink, however old it is. Returns whether the sink accepts it.
    pub fn deliver_write(
        &mut self,
        partition: &GroupPartition,
        token: u64,
        who: &str,
    ) -> Result<bool, InvariantViolation> {
        let resource = self.resource(partition, token);
        self.sinks.register(&resource, token, who)
    }

    /// What the sink fences: a partition, or the name of a key.
    fn resource(&self, (group, p): &GroupPartition, token: u64) -> GroupPartition {
        (group.clone(), self.keys.resource(p, token).clone())
    }
}
