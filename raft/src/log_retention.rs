//! Periodic maintenance of all groups: requests snapshots and purges the log, notes when too many disks
//! are full, and reports groups that have failed.
//!
//! openraft requests snapshots by the number of entries only. Entries differ in size, and an idle
//! group would keep the oldest log segments forever. All entries are in memory too.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::RaftConfig;
use crate::failure::NodeFailure;
use crate::group::GroupHandle;
use crate::ids::GroupNo;
use crate::log_writer::LogHealth;

const INTERVAL: Duration = Duration::from_millis(500);
/// Interval while a requested snapshot is pending.
const SNAPSHOT_PENDING_INTERVAL: Duration = Duration::from_millis(20);

/// Runs until `groups` returns `None`.
pub async fn run(
    groups: impl Fn() -> Option<Vec<GroupHandle>>,
    health: Arc<LogHealth>,
    config: RaftConfig,
    failure: Arc<NodeFailure>,
) {
    let mut pause = Duration::ZERO;
    loop {
        tokio::select! { biased;
            _ = health.changed.notified() => {}
            _ = crate::tick::sleep(pause) => {}
        }
        let Some(groups) = groups() else { return };
        pause = INTERVAL;
        let cached = groups.iter().map(|group| (group.store().cached(), group.number())).collect();
        let too_large = limit_cache(cached, config.cached_log_bytes, &health);
        let mut nobody_has_space = true;
        for group in groups {
            let status = group.status();
            if let Some(reason) = status.failed {
                failure.report_failure(format!(
                    "group {}: {reason}. Repair the disk, then restart the node",
                    group.number()
                ));
                continue;
            }
            let pinning = health.is_pinning(group.number()) || too_large.contains(&group.number());
            if group.compact_log(pinning, config.snapshot_bytes).await {
                pause = SNAPSHOT_PENDING_INTERVAL;
            }
            group.step_down_if_removed().await;
            let disks = &group.leader_contact().disks;
            disks.own.get_or_init(|| health.clone());
            // Tests run groups without a node that reports the disks.
            let is_reported = disks.peers().is_some();
            nobody_has_space &= disks.update(group.node(), &status.voters) && is_reported;
        }
        health.accept_on_full_disk(nobody_has_space);
    }
}

/// Returns the largest groups, without which the entries in memory fit into `limit`. Delays new
/// entries above twice the limit.
fn limit_cache(mut cached: Vec<(u64, GroupNo)>, limit: u64, health: &LogHealth) -> Vec<GroupNo> {
    cached.sort_unstable();
    let mut total = 0;
    cached.retain(|(bytes, _)| {
        total += bytes;
        total > limit
    });
    health.cache_full.store(total / 2 > limit, Ordering::Release);
    cached.into_iter().map(|(_, group)| group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_groups_give_up_their_entries_first() {
        let health = LogHealth::default();
        let limit = |bytes| {
            let groups = limit_cache(vec![(30, 1), (60, 2), (10, 3)], bytes, &health);
            (groups, health.cache_full.load(Ordering::Acquire))
        };
        assert_eq!(limit(39), (vec![1, 2], true));
        assert_eq!(limit(99), (vec![2], false));
        assert_eq!(limit(100), (vec![], false));
    }
}
