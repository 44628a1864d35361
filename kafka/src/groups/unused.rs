//! Groups without members that Baton need not keep.
//!
//! Kafka drops a group that has neither members nor offsets within minutes. Each run of a console
//! consumer leaves one. The offsets of Kafka clients are at the upstream, so Baton asks there. It
//! also drops a group whose members have returned to the upstream, which then lists and describes
//! it.

use super::{
    lane::LaneError,
    lanes::Shared,
    lock::LockError,
    offsets::READ_VERSION,
    service::{REQUEST_TIMEOUT, request},
};
use crate::{codec::messages::OffsetFetchRequest, error_codes::NONE};
use baton_coordinator::{
    command::{Command, KafkaFetch, Response},
    types::ids::GroupId,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
    time::{Duration, Instant},
};
use tokio::time::sleep;

/// Interval between two looks at the groups of this node.
const INTERVAL: Duration = Duration::from_secs(20);
/// Longer than the lock of a group without members.
const FIRST_CHECK_AFTER: Duration = Duration::from_secs(120);
/// As Kafka's default of `offsets.retention.check.interval.ms`.
const NEXT_CHECK_AFTER: Duration = Duration::from_secs(600);
/// Groups that are checked in each interval.
const CHECKS_MAX: usize = 200;

/// When to check each group without members.
#[derive(Default)]
struct EmptyGroups(BTreeMap<GroupId, Instant>);

impl EmptyGroups {
    /// Replaces the groups, and returns those that are due.
    fn due(&mut self, now: Instant, empty: BTreeSet<GroupId>) -> Vec<GroupId> {
        self.0.retain(|group, _| empty.contains(group));
        for group in empty {
            self.0.entry(group).or_insert(now + FIRST_CHECK_AFTER);
        }
        let due = self.0.iter_mut().filter(|(_, at)| **at <= now).take(CHECKS_MAX);
        due.map(|(group, at)| {
            *at = now + NEXT_CHECK_AFTER;
            group.clone()
        })
        .collect()
    }
}

/// Checks the groups of this node until the gateway drops its lanes.
pub async fn drop_unused_groups(shared: Weak<Shared>) {
    let mut groups = EmptyGroups::default();
    loop {
        sleep(INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        let led = shared.node.led_groups().into_iter().filter(|g| g.members == 0);
        // HTTP members need no lock, and their groups stay.
        let of_kafka = led
            .filter(|g| g.classic || groups.0.contains_key(&g.group) || shared.is_locked(&g.group));
        let empty = of_kafka.map(|g| g.group).collect();
        for group in groups.due(Instant::now(), empty) {
            if let Err(error) = shared.drop_if_unused(&group).await {
                tracing::debug!(group = group.as_str(), %error, "not checked, retrying");
                groups.0.insert(group, Instant::now() + INTERVAL);
            }
        }
    }
}

impl Shared {
    fn is_locked(&self, group: &GroupId) -> bool {
        self.lanes().get(group).is_some_and(|lane| lane.is_locked())
    }

    pub async fn drop_if_unused(&self, group: &GroupId) -> Result<(), LaneError> {
        if self.has_offsets(group).await? {
            return Ok(());
        }
        let command = request(group.clone(), Command::DeleteGroup { force: false });
        self.node.request(command, REQUEST_TIMEOUT).await?;
        Ok(())
    }

    /// Whether Baton or the upstream has offsets of a group, unless the upstream coordinates
    /// members of it.
    async fn has_offsets(&self, group: &GroupId) -> Result<bool, LaneError> {
        let (name, upstream) = (group.as_str(), &self.upstream);
        if upstream.describe(name).await?.members.is_empty() {
            let all = OffsetFetchRequest { group_id: name.into(), ..Default::default() };
            let coordinator = upstream.coordinator(name).await?;
            let read = upstream.connections.request(&coordinator, &all, READ_VERSION).await;
            let read = read.map_err(LockError::from)?;
            if read.error_code != NONE || read.topics.iter().any(|t| !t.partitions.is_empty()) {
                return Ok(true);
            }
        }
        let own = Command::KafkaFetch(KafkaFetch { member: None, epoch: -1, partitions: None });
        let own = self.node.request(request(group.clone(), own), REQUEST_TIMEOUT).await?;
        Ok(!matches!(own, Response::Offsets(offsets) if offsets.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_checked_at_intervals_while_they_are_empty() {
        let (mut groups, start) = (EmptyGroups::default(), Instant::now());
        let mut due = |seconds, empty: &[&str]| {
            let empty = empty.iter().map(|g| GroupId::from(*g)).collect();
            let due = groups.due(start + Duration::from_secs(seconds), empty);
            due.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(due(0, &["a", "b"]), [""; 0]);
        assert_eq!(due(100, &["b"]), [""; 0]);
        assert_eq!(due(120, &["a", "b"]), ["b"], "a had members meanwhile");
        assert_eq!(due(240, &["a", "b"]), ["a"]);
        assert_eq!(due(720, &["a", "b"]), ["b"]);
    }
}
