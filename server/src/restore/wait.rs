//! A restored cluster waits until the lost cluster's leases have expired (`safety.md` 16).

use baton_cli::{backup_file::Summary, text::printable};
use baton_coordinator::types::config::GroupConfig;
use baton_node::{ClusterProblem, Node, ProblemSource};
use std::time::{Duration, Instant};

/// How often the node updates the remaining time that it reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// One wait for the whole cluster: the longest session in the backup.
pub struct Wait {
    pub length: Duration,
    /// The group with that session. None if no session exceeds the default, or if a backup from
    /// version 0.9 or earlier does not name the group.
    pub group: Option<String>,
}

impl Wait {
    pub fn of(summary: &Summary) -> Wait {
        // Members that joined after the backup have at least the default.
        let default_ms = GroupConfig::default().session_timeout_ms;
        Wait {
            length: Duration::from_millis(summary.session_timeout_ms.max(default_ms)),
            group: summary
                .session_group
                .clone()
                .filter(|_| summary.session_timeout_ms > default_ms),
        }
    }

    pub fn left(&self, started: Instant) -> Duration {
        self.length.saturating_sub(started.elapsed())
    }

    /// A sentence that says why the wait has this length.
    pub fn describe_cause(&self) -> String {
        let seconds = self.length.as_secs();
        match &self.group {
            Some(group) => {
                format!("The group {} has the longest session, {seconds} s.", printable(group))
            }
            None => format!("The longest session is {seconds} s."),
        }
    }

    /// Waits, and shows the remaining time in the cluster's status. The group is a separate problem,
    /// because not every caller may see it.
    pub async fn run(&self, node: &Node, started: Instant) {
        while !self.left(started).is_zero() {
            let text = format!(
                "The backup is restored. The cluster assigns partitions in {} s, when the lost \
                 cluster's leases have expired.",
                self.left(started).as_secs() + 1
            );
            let wait = ClusterProblem { text, ..ClusterProblem::default() };
            let cause = ClusterProblem {
                group: self.group.as_deref().map(Into::into),
                text: self.describe_cause(),
                ..ClusterProblem::default()
            };
            node.set_problems(ProblemSource::Restore, vec![wait, cause]);
            tokio::time::sleep(self.left(started).min(REPORT_INTERVAL)).await;
        }
        node.set_problems(ProblemSource::Restore, Vec::new());
    }
}
