//! Raises the feature level of the cluster after an upgrade (`safety.md` 27).
//!
//! An earlier version cannot read what is written at a higher level. So the cluster waits for some
//! time after the last node has started the new version, and until then every node can return to
//! the earlier one. The nodes report since when they run their version. The leader of the meta group
//! decides from these reports, so the time survives restarts and changes of the leader without a
//! record. An operator can end the wait: `RaiseFeatureLevel` is then proposed at once.

use crate::{
    locks::lock,
    raft_group::META,
    state::inner::{Inner, Node},
};
use baton_coordinator::types::{encoding::FeatureLevel, topics::MetaCommand};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Until a new cluster has left the oldest level, so that its first requests find all features.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Set by [`Node::allow_return`]. Without it the level rises as soon as all nodes support the next
/// one.
static ROLLBACK_WINDOW: OnceLock<Duration> = OnceLock::new();
/// Set by [`Node::set_upgrade_time`].
static NEWEST_LEVEL_SINCE_MS: OnceLock<u64> = OnceLock::new();

impl Node {
    /// Keeps the formats of an earlier version for the time `window` after every node runs the new
    /// one. Call this before the node starts; later calls have no effect.
    pub fn allow_return(window: Duration) {
        let _ = ROLLBACK_WINDOW.set(window);
    }

    /// Sets the Unix time since which this process's node runs the new version, 0 for a node that has
    /// never run an earlier one. The window does not begin before this call.
    pub fn set_upgrade_time(newest_level_since_ms: u64) {
        let _ = NEWEST_LEVEL_SINCE_MS.set(newest_level_since_ms);
    }
}

/// The version of this program and, in a release, its commit.
pub fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    option_env!("BATON_COMMIT").map_or(version.into(), |commit| format!("{version} ({commit})"))
}

/// The newest feature level that this node supports.
pub fn newest_level() -> FeatureLevel {
    #[cfg(madsim)]
    if let Some(level) = baton_raft::faults::newest_level() {
        return FeatureLevel(level);
    }
    FeatureLevel::NEWEST
}

/// Unix time since which this node runs a version with its newest feature level.
pub fn newest_level_since_ms(_: &Inner) -> Option<u64> {
    NEWEST_LEVEL_SINCE_MS.get().copied()
}

/// The next feature level, and the Unix time in ms at which it begins. None unless every node
/// supports one.
pub fn next_level(inner: &Inner) -> Option<(FeatureLevel, u64)> {
    let now = inner.config.clock.now().wall_us / 1_000;
    let (level, since) = common_level(inner, now)?;
    let window = ROLLBACK_WINDOW.get().copied().unwrap_or_default();
    let begins_at = since.saturating_add(window.as_millis() as u64).max(now);
    (level > inner.meta.image().feature_level).then_some((level, begins_at))
}

/// Raises the feature level when its time has come and this node leads the meta group. Runs until
/// the node stops.
pub async fn raise_feature_level(inner: Arc<Inner>) {
    let node = Node(inner.clone());
    let mut announced = None;
    loop {
        let current = inner.meta.image().feature_level;
        let is_new = current == FeatureLevel::OLDEST;
        baton_raft::tick::sleep(if is_new { FIRST_CHECK_INTERVAL } else { CHECK_INTERVAL }).await;
        let Some((level, begins_at)) = next_level(&inner) else { continue };
        if inner.leader(META) != Some(inner.config.node) {
            continue;
        }
        let left_ms = begins_at.saturating_sub(inner.config.clock.now().wall_us / 1_000);
        if left_ms > 0 {
            if announced.replace(level) != Some(level) {
                tracing::info!(
                    from = current.0,
                    to = level.0,
                    hours = left_ms.div_ceil(3_600_000),
                    "all nodes run the new version: during the rollback window they can be rolled \
                     back, and new features stay disabled; `baton upgrade finish` closes the window"
                );
            }
            continue;
        }
        match node.change_metadata(MetaCommand::RaiseFeatureLevel { level }).await {
            Ok(_) => tracing::info!(
                from = current.0,
                to = level.0,
                "feature level raised: versions that do not support it can no longer join"
            ),
            Err(error) => tracing::debug!(%error, "cannot raise the feature level yet, retrying"),
        }
    }
}

/// The newest feature level that all nodes support, and the Unix time since which the last of them
/// does; `now` if a node does not report it. None if a peer has not reported its level recently.
fn common_level(inner: &Inner, now: u64) -> Option<(FeatureLevel, u64)> {
    let at = inner.now();
    let peers = lock(&inner.peers);
    let own = (newest_level(), newest_level_since_ms(inner).unwrap_or(now));
    inner.other_nodes().try_fold(own, |(level, since), node| {
        let status = &peers.get(&node).filter(|p| p.is_alive(at))?.status;
        let peer_since = status.details.newest_level_since_ms.unwrap_or(now);
        Some((level.min(status.newest_level), since.max(peer_since)))
    })
}
