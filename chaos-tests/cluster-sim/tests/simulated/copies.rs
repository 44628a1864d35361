//! A second process of node 3 runs on a copy of its disk.

use baton_cluster_sim::{CopyCase, Survivor};
use baton_core_sim::batch::seeds_of_test;

/// Runs the case with each node as the leader. Returns the runs whose survivor is not allowed.
fn failures(cut_from: &'static [u64], allowed: &[Survivor]) -> String {
    let run = |seed: u64| {
        let case = CopyCase { leader: seed % 3 + 1, cut_from };
        let result = case.run(seed);
        let is_allowed = result.as_ref().is_ok_and(|survivor| allowed.contains(survivor));
        (!is_allowed).then(|| format!("seed {seed}, {case:?}: {result:?}"))
    };
    seeds_of_test(9).filter_map(run).collect::<Vec<_>>().join("\n")
}

#[test]
fn copy_waits_until_one_peer_accepts_it_and_then_replaces_the_original_everywhere() {
    assert_eq!(failures(&[3], &[Survivor::Copy]), "");
}

/// Node 2 seeks a quorum with the copy, while node 1 has one with the original. If these two commit
/// an entry first, the copy exits as outdated, even if it has already displaced the original. That is
/// a known limit of `safety.md` 34.
#[test]
fn copy_and_original_do_not_both_complete_a_quorum() {
    assert_eq!(failures(&[1, 3], &[Survivor::Copy, Survivor::Original, Survivor::Neither]), "");
}
