//! Enumerates the states of three nodes, and checks the single rules.

use super::*;
use crate::{
    messages::status::{FailedWrite, OverdueWrite, UpstreamLink, Vitals},
    raft_group::META,
    view::testing::{BROKEN, GOOD, SLOW, STEADY_MS},
};

const NODES: [NodeId; 3] = [1, 2, 3];
const LINKS: [(NodeId, NodeId); 3] = [(1, 2), (1, 3), (2, 3)];
const SHARD: RaftGroup = RaftGroup(1);

/// It has been steady for long enough to balance, but its flapping is not forgotten yet.
const FLAPPING: Condition = Condition { is_flapping: true, ..GOOD };
const KAFKA: UpstreamLink =
    UpstreamLink { steady_ms: STEADY_MS, answered_ms_ago: Some(0), broken_ms: None };
const NO_KAFKA: UpstreamLink =
    UpstreamLink { steady_ms: 0, answered_ms_ago: None, broken_ms: Some(9_000) };

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    Down,
    Stalled,
    Outvoted,
    Stopped,
    Removed,
    DiskFull,
    Draining,
    /// Whatever it leads has an overdue write that does not advance.
    Stuck,
    /// The same, but the write advances.
    Thin,
    FailedWrite,
    Behind,
    NoMetaLeader,
    SlowDisk,
    NoUpstream,
}
const FAULTS: [Fault; 15] = [
    Fault::None,
    Fault::Down,
    Fault::Stalled,
    Fault::Outvoted,
    Fault::Stopped,
    Fault::Removed,
    Fault::DiskFull,
    Fault::Draining,
    Fault::Stuck,
    Fault::Thin,
    Fault::FailedWrite,
    Fault::Behind,
    Fault::NoMetaLeader,
    Fault::SlowDisk,
    Fault::NoUpstream,
];

/// Three nodes that all have the same view.
#[derive(Clone, Debug)]
struct Cluster {
    faults: [Fault; 3],
    links: [Condition; 3],
    /// The leader of each shard.
    leaders: Vec<NodeId>,
    failed_writes: BTreeMap<NodeId, FailedWrite>,
}

impl Cluster {
    fn new(faults: [Fault; 3], links: [Condition; 3], leaders: &[NodeId]) -> Cluster {
        let mut cluster =
            Cluster { faults, links, leaders: leaders.into(), failed_writes: BTreeMap::new() };
        for node in NODES.into_iter().filter(|n| faults[*n as usize - 1] == Fault::FailedWrite) {
            cluster.fail_write(node);
        }
        cluster
    }

    fn fail_write(&mut self, node: NodeId) {
        self.failed_writes.insert(node, FailedWrite { ms_ago: 0, cleared_ms_ago: None });
    }

    fn shards(&self) -> impl Iterator<Item = (RaftGroup, NodeId)> {
        (0..).map(RaftGroup::of).zip(self.leaders.iter().copied())
    }

    fn vitals(&self, node: NodeId, fault: Fault) -> Vitals {
        let links = LINKS.into_iter().zip(self.links).filter_map(|((a, b), condition)| {
            [a, b].contains(&node).then_some((a + b - node, condition))
        });
        let write = OverdueWrite { waited_ms: 3_000, is_advancing: fault == Fault::Thin };
        let is_overdue = matches!(fault, Fault::Stuck | Fault::Thin);
        let overdue = self.shards().filter(|(_, leader)| is_overdue && *leader == node);
        let all_if = |is: bool| self.shards().filter(|_| is).map(|(shard, _)| shard).collect();
        Vitals {
            disk: if fault == Fault::SlowDisk { SLOW } else { GOOD },
            links: links.collect(),
            has_meta_leader: fault != Fault::NoMetaLeader,
            meta_silence_ms: (fault == Fault::NoMetaLeader).then_some(5_000),
            overdue: overdue.map(|(shard, _)| (shard, write)).collect(),
            behind: all_if(fault == Fault::Behind),
            stopped: all_if(fault == Fault::Stopped),
            failed_write: self.failed_writes.get(&node).copied(),
            is_new: false,
            is_shedding: false,
            is_starved: false,
            upstream_link: Some(if fault == Fault::NoUpstream { NO_KAFKA } else { KAFKA }),
        }
    }

    fn view(&self) -> View {
        let mut view = View::healthy(3, "");
        for (node, fault) in NODES.into_iter().zip(self.faults) {
            *view.status_mut(node).vitals_mut() = self.vitals(node, fault);
            match fault {
                Fault::Down => view.facts_mut(node).contact = Contact::Silent,
                Fault::Removed => view.facts_mut(node).is_removed = true,
                Fault::Draining => view.status_mut(node).draining = true,
                Fault::Stalled => view.status_mut(node).details.stall = Some("why".into()),
                Fault::DiskFull => view.status_mut(node).details.disk_full = true,
                Fault::Outvoted => view.status_mut(node).set_outvoted(META),
                _ => {}
            }
        }
        let group = |(shard, leader)| (shard, GroupFacts::healthy(leader, &NODES.into()));
        view.groups = self.shards().map(group).collect();
        view
    }

    /// All nodes act on the same view. Returns the number of transfers.
    fn act(&mut self) -> usize {
        let view = self.view();
        let mut moves = Vec::new();
        for node in NODES {
            let handovers = view.handovers(node);
            for Handover { group, reason, successors } in &handovers {
                let own = view.fitness(node, *group);
                assert!(successors.iter().all(|to| view.fitness(*to, *group) > own), "{self:?}");
                if reason.is_about_writes() {
                    assert!(!view.may_campaign(node, *group), "{self:?}");
                    self.fail_write(node);
                }
                moves.push((*group, successors[0]));
            }
            let balancing = view.next_steady_move(node, |_| true);
            if let Some((group, to)) = balancing.filter(|_| handovers.is_empty()) {
                assert!(view.fitness(to, group) >= view.fitness(node, group), "{self:?}");
                moves.push((group, to));
            }
        }
        for (group, to) in &moves {
            assert!(view.may_campaign(*to, *group), "{self:?}");
            self.leaders[usize::from(group.shard())] = *to;
        }
        moves.len()
    }

    /// Returns the number of transfers until no node wants another.
    fn settle(&mut self) -> usize {
        let mut total = 0;
        for _ in 0..6 {
            match self.act() {
                0 => return total,
                moves => total += moves,
            }
        }
        panic!("the leaderships keep moving: {self:?}");
    }
}

/// Every way to choose three of these items in order.
fn triples<T: Copy>(items: &[T]) -> impl Iterator<Item = [T; 3]> {
    let pairs = items.iter().flat_map(move |a| items.iter().map(move |b| (*a, *b)));
    pairs.flat_map(move |(a, b)| items.iter().map(move |c| [a, b, *c]))
}

/// `act` checks that no transfer goes to a worse node.
#[test]
fn every_state_of_three_nodes_settles() {
    for faults in triples(&FAULTS) {
        // The policy treats all nodes alike, so node 1 as the only leader stands for the others.
        for links in triples(&[GOOD, SLOW, BROKEN]) {
            Cluster::new(faults, links, &[1]).settle();
        }
        for links in [[GOOD; 3], [GOOD, FLAPPING, FLAPPING], [GOOD, GOOD, FLAPPING]] {
            Cluster::new(faults, links, &[1, 1, 1, 2]).settle();
        }
    }
}

#[test]
fn a_fault_that_all_nodes_share_does_not_keep_shards_moving() {
    for (fault, link) in FAULTS.into_iter().flat_map(|f| [GOOD, SLOW, BROKEN].map(|l| (f, l))) {
        assert!(Cluster::new([fault; 3], [link; 3], &NODES).settle() <= 3, "{fault:?}");
        // Only a leader can find out that it cannot commit.
        let expected = usize::from(matches!(fault, Fault::Stuck | Fault::Thin) && link == GOOD);
        assert_eq!(Cluster::new([fault; 3], [link; 3], &[1]).settle(), expected, "{fault:?}");
    }
}

#[test]
fn one_faulty_leader_gives_way_unless_it_still_does_its_work() {
    for fault in FAULTS {
        let mut cluster = Cluster::new([fault, Fault::None, Fault::None], [GOOD; 3], &[1]);
        let stays = matches!(fault, Fault::None | Fault::Behind | Fault::SlowDisk);
        assert_eq!(cluster.settle(), usize::from(!stays), "{fault:?}");
    }
}

#[test]
fn a_leader_that_cannot_commit_needs_two_healthy_voters_that_reach_each_other() {
    for other in FAULTS {
        let view = Cluster::new([Fault::Stuck, Fault::None, other], [GOOD; 3], &[1]).view();
        // Node 3 leads nothing, so it has no overdue write.
        let is_healthy = matches!(
            other,
            Fault::None | Fault::Draining | Fault::Stuck | Fault::Thin | Fault::NoUpstream
        );
        assert_eq!(view.handovers(1).len(), usize::from(is_healthy), "{other:?}");
        assert_eq!(view.may_campaign(1, SHARD), !is_healthy, "{other:?}");
    }
    let faults = [Fault::Stuck, Fault::None, Fault::None];
    let view = Cluster::new(faults, [GOOD, GOOD, BROKEN], &[1]).view();
    assert!(view.handovers(1).is_empty() && view.may_campaign(1, SHARD));
}

#[test]
fn a_successor_keeps_an_advancing_write_even_if_its_predecessor_has_been_cleared() {
    for (fault, ms_ago, moves) in
        [(Fault::Thin, 62_999, 0), (Fault::Thin, 63_000, 1), (Fault::Stuck, 5_000, 1)]
    {
        let mut cluster = Cluster::new([fault, Fault::None, Fault::None], [GOOD; 3], &[1]);
        cluster.failed_writes.insert(3, FailedWrite { ms_ago, cleared_ms_ago: Some(0) });
        assert_eq!(cluster.settle(), moves, "{fault:?} after {ms_ago} ms");
    }
}

#[test]
fn a_drain_shares_the_shards_out_and_takes_a_sick_node_only_as_a_last_resort() {
    for (third, leaders) in [(Fault::None, [3, 2, 3, 2]), (Fault::SlowDisk, [2; 4])] {
        let mut cluster =
            Cluster::new([Fault::Draining, Fault::None, third], [GOOD; 3], &[1, 1, 1, 2]);
        cluster.settle();
        assert_eq!(cluster.leaders, leaders);
    }
    let mut cluster =
        Cluster::new([Fault::Draining, Fault::Down, Fault::SlowDisk], [GOOD; 3], &[1]);
    cluster.settle();
    assert_eq!(cluster.leaders, [3]);
}

#[test]
fn leaderships_return_only_after_a_cleared_node_has_been_steady() {
    for (cleared_ms_ago, moves) in [(None, 0), (Some(STEADY_MS - 1), 0), (Some(STEADY_MS), 1)] {
        let mut cluster = Cluster::new([Fault::None; 3], [GOOD; 3], &[1, 1, 2]);
        cluster.failed_writes.insert(3, FailedWrite { ms_ago: 900_000, cleared_ms_ago });
        assert_eq!(cluster.settle(), moves, "{cleared_ms_ago:?}");
    }
}

#[test]
fn slow_links_depose_a_leader_but_just_repaired_ones_do_not() {
    for (links, moves) in
        [([SLOW, SLOW, GOOD], 1), ([SLOW, GOOD, GOOD], 0), ([BROKEN, BROKEN, GOOD], 0)]
    {
        assert_eq!(Cluster::new([Fault::None; 3], links, &[1]).settle(), moves, "{links:?}");
    }
}

#[test]
fn a_leader_gives_way_to_load_only_if_no_other_voter_shares_it() {
    for (fault, links) in [(Fault::None, [SLOW, SLOW, GOOD]), (Fault::Stuck, [GOOD; 3])] {
        for (overloaded, gives_way) in [(&[1][..], true), (&[2, 3], true), (&[1, 2], false)] {
            let mut view = Cluster::new([fault, Fault::None, Fault::None], links, &[1]).view();
            for &node in overloaded {
                let vitals = view.status_mut(node).vitals_mut();
                (vitals.is_shedding, vitals.is_starved) = (node == 1, node != 1);
            }
            assert_eq!(!view.handovers(1).is_empty(), gives_way, "{fault:?}, {overloaded:?}");
        }
    }
}

fn codes(view: &View) -> [&'static str; 3] {
    NODES.map(|node| view.sickness(node).map_or("", |sickness| sickness.code))
}

#[test]
fn health_names_the_faulty_node_and_no_other() {
    for fault in FAULTS {
        let code = match fault {
            Fault::Stuck | Fault::Thin | Fault::FailedWrite => "cannot_commit",
            Fault::Behind => "behind",
            Fault::NoMetaLeader => "no_meta_leader",
            Fault::SlowDisk => "slow_disk",
            Fault::NoUpstream => "no_upstream",
            _ => "",
        };
        let view = Cluster::new([fault, Fault::None, Fault::None], [GOOD; 3], &[1]).view();
        assert_eq!(codes(&view), [code, "", ""], "{fault:?}");
    }
    let mut view = Cluster::new([Fault::NoMetaLeader; 3], [GOOD; 3], &[1]).view();
    assert_eq!(codes(&view), [""; 3], "a lost quorum is no node's sickness");
    view.status_mut(2).vitals_mut().disk = FLAPPING;
    assert_eq!(codes(&view), ["", "hanging_disk", ""]);
}

#[test]
fn bad_links_are_blamed_on_the_node_that_has_more_of_them() {
    let view = |fault, links| Cluster::new([Fault::None, Fault::None, fault], links, &[1]).view();
    let slow = view(Fault::None, [GOOD, SLOW, SLOW]);
    assert_eq!(codes(&slow), ["", "", "slow_link"]);
    assert!(slow.sickness(3).unwrap().text.contains("to node 1 and node 2 take 300 ms"));

    let one_link = view(Fault::None, [GOOD, SLOW, GOOD]);
    assert_eq!(codes(&one_link), ["slow_link", "", "slow_link"]);
    assert!(one_link.sickness(1).unwrap().text.contains("between node 1 and node 3"));

    let crash_loop = view(Fault::Down, [GOOD, FLAPPING, FLAPPING]);
    assert_eq!(codes(&crash_loop), ["", "", "flapping_link"]);
}

#[test]
fn a_node_is_steady_unless_the_fault_is_its_own() {
    let steady = |fault, links| {
        let view = Cluster::new([fault, Fault::None, Fault::None], links, &[2]).view();
        NODES.map(|node| view.is_node_steady(node))
    };
    assert_eq!(steady(Fault::None, [GOOD; 3]), [true; 3]);
    assert_eq!(steady(Fault::None, [SLOW, SLOW, GOOD]), [false, true, true]);
    let faults = [Fault::Down, Fault::Draining, Fault::FailedWrite, Fault::SlowDisk];
    for fault in faults.into_iter().chain([Fault::Stalled, Fault::NoMetaLeader]) {
        assert_eq!(steady(fault, [GOOD; 3]), [false, true, true], "{fault:?}");
    }
    let mut view = Cluster::new([Fault::None; 3], [GOOD; 3], &[2]).view();
    for is_new in [false, true] {
        let vitals = view.status_mut(1).vitals_mut();
        (vitals.is_new, vitals.disk.steady_ms) = (is_new, 1_000);
        assert_eq!(view.is_node_steady(1), is_new);
    }
}

#[test]
fn a_node_waits_for_the_news_of_other_full_disks() {
    let faults = [Fault::DiskFull, Fault::None, Fault::None];
    let mut view = Cluster::new(faults, [GOOD; 3], &[1]).view();
    assert_eq!(view.handovers(1).len(), 1);
    view.local.has_disk_just_filled = true;
    assert!(view.handovers(1).is_empty() && view.may_campaign(1, SHARD));
}

#[test]
fn a_node_without_kafka_gives_way_to_any_peer_that_can_serve() {
    for (peers, links, moves) in [
        (Fault::None, [GOOD, GOOD, FLAPPING], 1),
        (Fault::SlowDisk, [GOOD; 3], 1),
        (Fault::NoMetaLeader, [GOOD; 3], 0),
        (Fault::Draining, [GOOD; 3], 0),
    ] {
        let mut cluster = Cluster::new([Fault::NoUpstream, peers, peers], links, &[1]);
        assert_eq!(cluster.settle(), moves, "{peers:?}");
    }
}

#[test]
fn a_leader_that_loses_its_vote_names_the_fittest_of_the_next_voters() {
    let mut view = View::healthy(4, "123 324");
    let successors = |view: &View| view.successors_after_move(SHARD, &[2, 3, 4].into());
    view.status_mut(2).vitals_mut().disk = FLAPPING;
    assert_eq!(successors(&view), [4, 3, 2]);
    for node in 2..=4 {
        view.status_mut(node).draining = true;
    }
    assert!(successors(&view).is_empty());
}
