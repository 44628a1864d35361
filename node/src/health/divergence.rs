//! Compares the replicas of this node with those of its peers (`safety.md` 26).
//!
//! Nothing is repaired automatically, because the minority may have the acknowledged writes.

use crate::{
    locks::lock,
    placement::Nodes,
    raft_group::RaftGroup,
    replica::checksums::{ChecksumReport, Standing},
    state::inner::{Inner, Node},
};
use baton_raft::NodeId;
use std::collections::BTreeMap;

impl Inner {
    pub fn checksum_reports(&self) -> BTreeMap<RaftGroup, ChecksumReport> {
        // A diverged replica is kept after its shard has moved.
        let is_kept = |no| self.standing(self.config.node, no) != Standing::Sound;
        let hosted = self.raft_groups().filter(|no| self.hosts(*no) || is_kept(*no));
        hosted.filter_map(|no| Some((no, self.checksums(no).report()?))).collect()
    }

    /// Continues with the verdicts of earlier processes.
    pub fn restore_verdicts(&self) {
        for no in self.raft_groups().filter(|no| self.config.raft.refusal_store.was_outvoted(no.0))
        {
            self.checksums(no).restore_verdict();
            log_standing(no, Standing::Outvoted, &BTreeMap::new());
        }
    }

    /// Takes the checksums in a peer's status, and takes outvoted replicas out of use.
    pub fn compare_checksums(&self, from: NodeId, reports: &BTreeMap<RaftGroup, ChecksumReport>) {
        let now = self.now();
        let alive: Nodes =
            lock(&self.peers).iter().filter(|(_, p)| p.is_alive(now)).map(|(id, _)| *id).collect();
        for no in self.raft_groups() {
            let Some(group) = self.group(no) else { continue };
            let voters = group.voters();
            let (before, standing, differing) = {
                let mut checksums = self.checksums(no);
                let before = checksums.standing();
                checksums.receive(from, reports.get(&no));
                checksums.judge(&voters, |node| alive.contains(&node));
                (before, checksums.standing(), checksums.differing())
            };
            group.follow_verdicts(|no| self.is_out_of_use(RaftGroup(no)));
            if standing != before {
                if standing == Standing::Outvoted {
                    self.store_verdict(no);
                }
                log_standing(no, standing, &differing);
                self.status_wanted.notify_one();
            }
        }
    }

    fn store_verdict(&self, no: RaftGroup) {
        if let Err(error) = self.config.raft.refusal_store.mark_outvoted(no.0) {
            tracing::error!(
                %error,
                "cannot mark this node's replica of {no} as outvoted: do not restart this node"
            );
        }
    }

    /// The Raft groups in which a node differs from a peer, and is not backed by a quorum.
    pub fn diverged_groups(&self, node: NodeId) -> impl Iterator<Item = RaftGroup> {
        self.raft_groups().filter(move |no| self.standing(node, *no) != Standing::Sound)
    }

    /// The same for people.
    pub fn describe_divergence(&self, node: NodeId) -> Option<String> {
        let groups: Vec<String> = self.diverged_groups(node).map(|no| no.to_string()).collect();
        (!groups.is_empty()).then(|| groups.join(", "))
    }
}

fn log_standing(no: RaftGroup, standing: Standing, differing: &BTreeMap<NodeId, u64>) {
    let consequence = match standing {
        Standing::Sound => return tracing::info!("this node's replica of {no} is not in doubt"),
        Standing::Disputed => "no quorum agrees with either side yet",
        Standing::Outvoted => "this node is outvoted, and its replica is out of use",
    };
    tracing::error!(
        differing_nodes = ?differing.keys(),
        index = differing.values().min(),
        "replicas of {no} have diverged: {consequence}. Keep all data directories, and follow \
         BatonReplicaDiverged in the runbook"
    );
}

impl Node {
    /// Whether some checksum of this node differed from a peer's at the last comparison.
    pub fn differs_from_a_peer(&self) -> bool {
        self.0.raft_groups().any(|no| !self.0.checksums(no).differing().is_empty())
    }
}
