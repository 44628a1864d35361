//! Finds the nodes that disagree with the others about who may use the cluster.

use crate::messages::status::{ClusterStatus, PrincipalsInUse};
use std::cmp::Reverse;

/// Time for a changed file to reach all nodes.
const GRACE_MS: u64 = 30_000;

impl ClusterStatus {
    /// The live nodes whose principals differ from those of most nodes.
    pub fn nodes_with_other_principals(&self) -> Vec<u64> {
        let alive = self.nodes.iter().filter(|n| n.alive);
        find_minority(
            &alive.filter_map(|n| Some((n.id, n.profile.principals?))).collect::<Vec<_>>(),
        )
    }
}

/// In a tie, the newest principals count as right.
fn find_minority(nodes: &[(u64, PrincipalsInUse)]) -> Vec<u64> {
    let all = || nodes.iter().map(|(_, principals)| principals);
    let sharing = |digest| all().filter(move |p| p.digest == digest);
    let usual = all().max_by_key(|p| (sharing(p.digest).count(), Reverse(p.age_ms)));
    let Some(usual) = usual.filter(|p| sharing(p.digest).any(|p| p.age_ms >= GRACE_MS)) else {
        return Vec::new();
    };
    let others = nodes.iter().filter(|(_, p)| p.digest != usual.digest && p.age_ms >= GRACE_MS);
    others.map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minority(nodes: &[(Option<u64>, u64)]) -> Vec<u64> {
        let nodes = nodes.iter().map(|&(digest, s)| PrincipalsInUse { digest, age_ms: s * 1_000 });
        find_minority(&(1..).zip(nodes).collect::<Vec<_>>())
    }

    #[test]
    fn only_a_lasting_difference_names_a_node() {
        let (old, new) = (Some(1), Some(2));
        assert!(minority(&[(old, 90), (old, 90), (old, 90)]).is_empty());
        assert!(minority(&[(new, 29), (old, 90), (old, 90)]).is_empty());
        assert!(minority(&[(new, 29), (new, 9), (old, 90)]).is_empty());
        assert_eq!(minority(&[(new, 30), (old, 90), (old, 90)]), [1]);
        assert_eq!(minority(&[(new, 30), (new, 9), (old, 90)]), [3]);
        assert_eq!(minority(&[(new, 30), (old, 90)]), [2]);
        assert_eq!(minority(&[(old, 90), (None, 90), (old, 90)]), [2]);
    }
}
