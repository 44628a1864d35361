//! Compares the replicas of this node with those of its peers (`safety.md` 26).
//!
//! Nothing is repaired automatically, because the minority may have the acknowledged writes.

use crate::{
    raft_group::RaftGroup,
    replica::checksums::{ChecksumReport, Standing},
    state::inner::{Inner, Node},
};
use baton_raft::NodeId;
use std::collections::BTreeMap;

impl Inner {
    pub fn checksum_reports(&self) -> BTreeMap<RaftGroup, ChecksumReport> {
        // A diverged replica is kept after its shard has moved.
        let is_kept = |group| self.checksums(group).standing() != Standing::Sound;
        let hosted = self.raft_groups().filter(|group| self.hosts(*group) || is_kept(*group));
        hosted.filter_map(|group| Some((group, self.checksums(group).report()?))).collect()
    }

    /// Continues with the verdicts of earlier processes.
    pub fn restore_verdicts(&self) {
        for group in
            self.raft_groups().filter(|group| self.config.raft.refusal_store.was_outvoted(group.0))
        {
            self.checksums(group).restore_verdict();
            log_standing(group, Standing::Outvoted, &BTreeMap::new());
        }
    }

    /// Takes the checksums in a peer's status, and takes outvoted replicas out of use.
    pub fn compare_checksums(&self, from: NodeId, reports: &BTreeMap<RaftGroup, ChecksumReport>) {
        let running = self.peers.current(self.now());
        for raft_group in self.raft_groups() {
            let Some(group) = self.group(raft_group) else { continue };
            let voters = group.voters();
            let (before, standing, differing) = {
                let mut checksums = self.checksums(raft_group);
                let before = checksums.standing();
                checksums.receive(from, reports.get(&raft_group));
                checksums.judge(&voters, |node| running.contains_key(&node));
                (before, checksums.standing(), checksums.differing())
            };
            group.follow_verdicts(|raft_group| self.is_out_of_use(RaftGroup(raft_group)));
            if standing != before {
                if standing == Standing::Outvoted {
                    self.store_verdict(raft_group);
                }
                log_standing(raft_group, standing, &differing);
                self.status_wanted.notify_one();
            }
        }
    }

    fn store_verdict(&self, group: RaftGroup) {
        if let Err(error) = self.config.raft.refusal_store.mark_outvoted(group.0) {
            tracing::error!(
                %error,
                "cannot mark this node's replica of {group} as outvoted: do not restart this node"
            );
        }
    }
}

fn log_standing(group: RaftGroup, standing: Standing, differing: &BTreeMap<NodeId, u64>) {
    let consequence = match standing {
        Standing::Sound => return tracing::info!("this node's replica of {group} is not in doubt"),
        Standing::Disputed => "no quorum agrees with either side yet",
        Standing::Outvoted => "this node is outvoted, and its replica is out of use",
    };
    tracing::error!(
        differing_nodes = ?differing.keys(),
        index = differing.values().min(),
        "replicas of {group} have diverged: {consequence}. Keep all data directories, and follow \
         BatonReplicaDiverged in the runbook"
    );
}

impl Node {
    /// Whether some checksum of this node differed from a peer's at the last comparison.
    pub fn differs_from_a_peer(&self) -> bool {
        self.0.raft_groups().any(|group| !self.0.checksums(group).differing().is_empty())
    }
}
