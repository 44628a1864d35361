//! Since when a node runs a version with its newest feature level.
//!
//! After an upgrade the cluster keeps the formats of the earlier version for [`ROLLBACK_WINDOW`], so that an
//! operator can take the upgrade back (`node/src/health/upgrade.rs`). `upgrade.json` in the data directory
//! makes this time independent of restarts. Earlier versions ignore the file. They change `LOCK`
//! though, as every version does at its start: if it is not as this version has left it, another one
//! has run in between, and the time begins again.
//!
//! The file also protects the history of a version that had no history budget, for the same time.

use crate::data_dir::{self, Lock};
use baton_coordinator::types::encoding::FeatureLevel;
use baton_node::{Clock, Node};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// How long an upgrade can be taken back after the last node runs the new version.
pub const ROLLBACK_WINDOW: Duration = Duration::from_secs(3 * 24 * 3_600);

const FILE_NAME: &str = "upgrade.json";

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq)]
struct UpgradeFile {
    /// The newest feature level of the version that wrote the file.
    level: u16,
    /// Unix time since which the node runs a version with this level.
    since_ms: u64,
    /// When this version last changed `LOCK`.
    lock_changed_ns: u64,
    #[serde(default)]
    keeps_history_until_ms: u64,
}

/// How a data directory came into being.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Origin {
    /// It existed before this start.
    Existing,
    /// It belongs to a cluster whose history has never had a budget.
    WithoutHistoryBudget,
    /// New, for a node that joins a cluster. The cluster may have data of an earlier version.
    Joining,
    /// New, for a node of a new cluster. There is no earlier version to return to.
    Forming,
}

/// Since when the node runs a version with the newest feature level of this one.
#[derive(Clone, Debug)]
pub struct UpgradeTime {
    path: PathBuf,
    lock_changed_ns: u64,
    /// Unix time. None: since this start, whose time the node knows once it has compared its clock.
    since_ms: Option<u64>,
    /// The Unix time before which the node deletes no history for its budget.
    pub keeps_history_until_ms: u64,
}

impl UpgradeTime {
    /// `lock` is the lock that this process holds on `dir`.
    pub fn read(dir: &Path, lock: &Lock, origin: Origin) -> UpgradeTime {
        let (path, level) = (dir.join(FILE_NAME), FeatureLevel::NEWEST.0);
        let stored = fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice::<UpgradeFile>(&bytes).ok());
        let known = stored
            .filter(|f| f.level == level && Some(f.lock_changed_ns) == lock.changed_before_ns);
        let since_ms = known.map(|f| f.since_ms).or((origin == Origin::Forming).then_some(0));
        // The time counts from the last start at the old level, because nothing is served before.
        let keeps_history_until_ms = match origin {
            Origin::WithoutHistoryBudget => {
                let now = Duration::from_micros(Clock::system().now().wall_us);
                (now + ROLLBACK_WINDOW).as_millis() as u64
            }
            _ => stored.map_or(0, |f| f.keeps_history_until_ms),
        };
        let lock_changed_ns = lock.changed_ns;
        let time = UpgradeTime { path, lock_changed_ns, since_ms, keeps_history_until_ms };
        since_ms.inspect(|since_ms| time.store(*since_ms));
        time
    }

    /// Tells the node the time, and stores it if it is new.
    pub async fn open_rollback_window(self, node: Node) {
        if let Some(since_ms) = self.since_ms {
            return Node::set_upgrade_time(since_ms);
        }
        let since_ms = node.wall_us().await / 1_000;
        Node::set_upgrade_time(since_ms);
        tokio::task::spawn_blocking(move || self.store(since_ms));
    }

    fn store(&self, since_ms: u64) {
        let level = FeatureLevel::NEWEST.0;
        let UpgradeTime { lock_changed_ns, keeps_history_until_ms, .. } = *self;
        let file = UpgradeFile { level, since_ms, lock_changed_ns, keeps_history_until_ms };
        let text = serde_json::to_string_pretty(&file).expect("numbers can be written as JSON");
        // Without the file the time begins again at the next start, which harms nobody.
        if let Err(e) = data_dir::write_new(&self.path, text.as_bytes(), 0o644) {
            tracing::warn!(error = %format!("{e:#}"),
                "cannot record when this version was first started");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_begins_again_only_after_another_version_has_run() {
        let dir = std::env::temp_dir().join(format!("baton-upgrade-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        let mut now = 100..;
        let mut start = |origin| {
            let lock = data_dir::lock(&dir, "a node").unwrap();
            let time = UpgradeTime::read(&dir, &lock, origin);
            time.since_ms.or_else(|| now.next().inspect(|now| time.store(*now))).unwrap()
        };
        let began = start(Origin::Existing);
        assert!(began > 0);
        assert_eq!([start(Origin::Existing), start(Origin::Existing)], [began; 2]);

        // What an earlier version does at its start.
        std::thread::sleep(Duration::from_millis(20));
        fs::write(dir.join("LOCK"), "1").unwrap();
        let again = start(Origin::Existing);
        assert!(again > began);
        assert_eq!(start(Origin::Existing), again);

        // A version with another newest level.
        let path = dir.join(FILE_NAME);
        let mut file: UpgradeFile = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        (file.level, file.since_ms) = (FeatureLevel::NEWEST.0 - 1, 5);
        fs::write(&path, serde_json::to_vec(&file).unwrap()).unwrap();
        assert!(start(Origin::Existing) >= again);

        fs::remove_dir_all(&dir).unwrap();
        assert!(start(Origin::Joining) > 0);
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(start(Origin::Forming), 0, "a new cluster has no earlier version");
        assert_eq!(start(Origin::Existing), 0);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn history_without_a_budget_is_kept_for_three_days_across_restarts() {
        let dir = std::env::temp_dir().join(format!("baton-history-{}", std::process::id()));
        let start = |origin| {
            let time = UpgradeTime::read(&dir, &data_dir::lock(&dir, "a node").unwrap(), origin);
            time.store(1);
            Duration::from_millis(time.keeps_history_until_ms)
        };
        assert_eq!(start(Origin::Existing), Duration::ZERO);
        let before = Duration::from_micros(Clock::system().now().wall_us);
        let until = start(Origin::WithoutHistoryBudget);
        assert!(until.as_secs() >= (before + ROLLBACK_WINDOW).as_secs());
        assert_eq!(start(Origin::Existing), until);
        fs::remove_dir_all(&dir).unwrap();
    }
}
