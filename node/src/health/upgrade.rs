//! Raises the feature level of the cluster after an upgrade (`safety.md` 27).
//!
//! An earlier version cannot read what is written at a higher level. So the cluster waits for some
//! time after the last node has started the new version, and until then every node can return to
//! the earlier one. The nodes report since when they run their version. The leader of the meta group
//! decides from these reports, so the time survives restarts and changes of the leader without a
//! record. An operator can end the wait: `RaiseFeatureLevel` is then proposed at once.
//!
//! This version serves nothing below [`FeatureLevel::OLDEST_SERVED`], so a cluster with older data
//! goes to that level without the wait, and without the nodes that are down.

use crate::{
    raft_group::META,
    state::inner::{Inner, Node},
    voters::is_majority,
};
use baton_coordinator::types::{encoding::FeatureLevel, ids::Millis, topics::MetaCommand};
use baton_raft::NodeId;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// While the cluster serves nothing.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node waits for its peers' versions before it raises the level without them.
const REPORTS_MS: Millis = 3_000;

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
    let begins_at = window_end(since).max(now);
    (level > inner.meta.image().feature_level).then_some((level, begins_at))
}

/// Raises the feature level when its time has come and this node leads the meta group. Runs until
/// the node stops.
pub async fn raise_feature_level(inner: Arc<Inner>) {
    let node = Node(inner.clone());
    if let Err(reason) = reach_served_level(&node).await {
        return inner.fail(reason);
    }
    let mut announced = None;
    loop {
        baton_raft::tick::sleep(CHECK_INTERVAL).await;
        let Some((level, begins_at)) = next_level(&inner) else { continue };
        if inner.leader(META) != Some(inner.config.node) {
            continue;
        }
        let left_ms = begins_at.saturating_sub(inner.config.clock.now().wall_us / 1_000);
        if left_ms > 0 {
            if announced.replace(level) != Some(level) {
                tracing::info!(
                    from = inner.meta.image().feature_level.0,
                    to = level.0,
                    hours = left_ms.div_ceil(3_600_000),
                    "all nodes run the new version: during the rollback window they can be rolled \
                     back, and new features stay disabled; `baton upgrade finish` closes the window"
                );
            }
            continue;
        }
        raise(&node, level).await;
    }
}

async fn raise(node: &Node, level: FeatureLevel) {
    let current = node.0.meta.image().feature_level;
    match node.change_metadata(MetaCommand::RaiseFeatureLevel { level }).await {
        Ok(_) => tracing::info!(
            from = current.0,
            to = level.0,
            "feature level raised: versions that do not support it can no longer join"
        ),
        Err(error) => tracing::debug!(%error, "cannot raise the feature level yet, retrying"),
    }
}

/// Returns once the cluster has a level that this version serves. Any node may propose it, because
/// the leader of the meta group may run the previous release, which would wait. The error says why
/// this node must exit instead.
async fn reach_served_level(node: &Node) -> Result<(), String> {
    let inner = &*node.0;
    let mut informed_since = None;
    while !inner.has_served_level() {
        baton_raft::tick::sleep(FIRST_CHECK_INTERVAL).await;
        let Some(meta) = inner.group(META) else { continue };
        let (now, levels) = (inner.now(), reported_levels(inner));
        let is_old = |level: &FeatureLevel| *level < FeatureLevel::OLDEST_SERVED;
        // Until it has caught up, this node may only be replaying an old part of the log. An old
        // leader never confirms that it has, because it cannot read the request.
        let has_caught_up = meta.caught_up_for().is_some();
        let has_old_leader = meta.leader().and_then(|id| levels.get(&id)).is_some_and(is_old);
        informed_since = (has_caught_up || has_old_leader).then(|| informed_since.unwrap_or(now));
        let Some(since) = informed_since.filter(|_| !inner.has_served_level()) else { continue };
        let has_waited = now >= since + REPORTS_MS;
        if let Some((peer, _)) = levels.iter().find(|(_, level)| is_old(level)) {
            if has_waited {
                return Err(describe_old_peer(*peer));
            }
            continue;
        }
        let wall_ms = inner.config.clock.now().wall_us / 1_000;
        let voters = meta.voters();
        let supporters = voters.iter().filter(|voter| levels.contains_key(voter)).count();
        match common_level(inner, wall_ms) {
            Some((level, since)) if window_end(since) <= wall_ms => raise(node, level).await,
            _ if has_waited && is_majority(supporters, voters.len()) => {
                raise(node, FeatureLevel::OLDEST_SERVED).await
            }
            _ => {}
        }
    }
    Ok(())
}

/// Why this node cannot work with a peer.
pub fn describe_old_peer(peer: NodeId) -> String {
    format!(
        "node {peer} runs a version before 0.9: stop all nodes and start this version on each, or \
         upgrade to 0.9 first"
    )
}

/// The newest feature level of this node, and of each peer that has reported recently.
fn reported_levels(inner: &Inner) -> BTreeMap<NodeId, FeatureLevel> {
    let running = inner.peers.current(inner.now()).into_iter();
    let levels = running.map(|(node, status)| (node, status.newest_level));
    levels.chain([(inner.config.node, newest_level())]).collect()
}

/// The Unix time at which a rollback window that began at `since` ends.
fn window_end(since: u64) -> u64 {
    since.saturating_add(ROLLBACK_WINDOW.get().copied().unwrap_or_default().as_millis() as u64)
}

/// The newest feature level that all nodes support, and the Unix time since which the last of them
/// does; `now` if a node does not report it. None if a peer has not reported its level recently.
fn common_level(inner: &Inner, now: u64) -> Option<(FeatureLevel, u64)> {
    let running = inner.peers.current(inner.now());
    let own = (newest_level(), newest_level_since_ms(inner).unwrap_or(now));
    inner.other_nodes().try_fold(own, |(level, since), node| {
        let status = running.get(&node)?;
        let peer_since = status.details.newest_level_since_ms.unwrap_or(now);
        Some((level.min(status.newest_level), since.max(peer_since)))
    })
}
