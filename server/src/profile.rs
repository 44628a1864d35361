//! Tells the cluster this node's uptime, resource usage and principals, and its cluster name.

use crate::{resources, settings};
use baton_node::{Node, NodeProfile, PrincipalsInUse, Usage};
use baton_security::Authenticator;
use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

const INTERVAL: Duration = Duration::from_secs(5);
const NAME_MAX: usize = 64;

/// Parses the value of `--cluster-name` or `--zone`.
pub fn short_name(text: &str) -> Result<String, String> {
    let name = settings::unquoted(text).to_string();
    let is_valid =
        (1..=NAME_MAX).contains(&name.chars().count()) && baton_cli::text::printable(&name) == name;
    is_valid.then_some(name).ok_or(format!("expected 1 to {NAME_MAX} printable characters"))
}

/// What the profile of a node is made of.
pub struct Sources {
    pub cluster_name: Option<String>,
    pub started: Instant,
    pub data: PathBuf,
    /// The memory that the node may use, in bytes.
    pub memory: u64,
    pub authenticator: Option<Arc<Authenticator>>,
}

/// Updates the profile until the process exits.
pub async fn report(node: Node, sources: Sources) {
    let Sources { cluster_name, started, data, memory, authenticator } = sources;
    let mut profile = NodeProfile { cluster_name, ..NodeProfile::default() };
    node.set_profile(profile.clone());
    let mut loaded = started;
    loop {
        let digest = authenticator.as_ref().map(|principals| principals.digest());
        if profile.principals.is_some_and(|p| p.digest != digest) {
            loaded = Instant::now();
        }
        let age_ms = loaded.elapsed().as_millis() as u64;
        profile.principals = Some(PrincipalsInUse { digest, age_ms });
        profile.uptime_ms = Some(started.elapsed().as_millis() as u64);
        let usage = |used_bytes| Usage { used_bytes, total_bytes: memory };
        profile.memory = resources::resident_memory().map(usage);
        let data = data.clone();
        // A disk that hangs must not block a thread of the runtime.
        let disk = tokio::task::spawn_blocking(move || resources::disk_usage(&data));
        profile.disk = disk.await.ok().flatten();
        node.set_profile(profile.clone());
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_short_printable_text() {
        assert_eq!(short_name(" \"Zürich prod\" ").as_deref(), Ok("Zürich prod"));
        for wrong in ["", "a\u{1b}[2J", &"x".repeat(65)] {
            assert!(short_name(wrong).is_err(), "{wrong:?}");
        }
    }
}
