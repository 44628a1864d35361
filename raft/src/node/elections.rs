//! The loop that starts the elections of all groups.

use std::time::Duration;

use crate::group::GroupHandle;

/// Starts elections when they are due, until `groups` returns `None`.
pub async fn run(groups: impl Fn() -> Option<Vec<GroupHandle>>, longest: Duration) {
    while let Some(groups) = groups() {
        let mut pause = longest;
        for group in groups {
            pause = pause.min(group.start_election_if_due().await);
        }
        tokio::time::sleep(pause).await;
    }
}
