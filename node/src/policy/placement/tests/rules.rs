//! One example for each rule of the placement.

use super::*;

struct Case {
    shards: Shards,
    hosts: Hosts,
}

impl Case {
    /// `zones` has a letter for each node, or `-` for no zone. `voters` has a word for each shard.
    fn new(zones: &str, voters: &str) -> Case {
        let host =
            |zone: char| Host { zone: (zone != '-').then(|| zone.into()), ..Host::default() };
        let ids = |word: &str| word.bytes().map(|digit| NodeId::from(digit - b'0')).collect();
        let voters = (1..).map(RaftGroup).zip(voters.split(' ').map(ids)).collect();
        Case { shards: shards_at(&voters), hosts: (1..).zip(zones.chars().map(host)).collect() }
    }

    fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).unwrap()
    }

    fn with(mut self, health: Health, nodes: &[NodeId]) -> Case {
        nodes.iter().for_each(|node| self.host(*node).health = health);
        self
    }

    /// Every node has a budget of 100 bytes.
    fn sized(mut self, sizes: &[u64]) -> Case {
        self.hosts.values_mut().for_each(|host| host.budget_bytes = 100);
        for (shard, bytes) in self.shards.values_mut().zip(sizes) {
            shard.size = ShardSize { state_bytes: *bytes, disk_bytes: 10 * bytes };
        }
        self
    }

    fn placed(&self) -> String {
        let word = |voters: Nodes| voters.iter().map(NodeId::to_string).collect::<String>();
        place(&self.shards, &self.hosts).into_values().map(word).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn only_a_lost_node_is_replaced_and_only_by_a_working_one() {
    let case = || Case::new("----", "123");
    assert_eq!(case().with(Health::Lost, &[2]).placed(), "134");
    assert_eq!(case().with(Health::Lost, &[2]).with(Health::Unsteady, &[4]).placed(), "134");
    assert_eq!(case().with(Health::Lost, &[2]).with(Health::Failing, &[4]).placed(), "123");
    assert_eq!(case().with(Health::Failing, &[2]).placed(), "123");
    assert_eq!(case().with(Health::Unsteady, &[2]).placed(), "123");
}

#[test]
fn a_shard_without_a_quorum_stays_while_others_are_repaired() {
    assert_eq!(Case::new("-----", "123 134").with(Health::Lost, &[1, 2]).placed(), "123 345");
}

#[test]
fn redundancy_comes_before_spread_and_room() {
    assert_eq!(Case::new("abcabc", "123").with(Health::Lost, &[1, 4]).placed(), "235");
    let full = Case::new("------", "123 456").sized(&[56, 56]);
    assert_eq!(full.with(Health::Lost, &[6]).placed(), "123 145");
}

#[test]
fn spread_comes_before_room_and_counts_and_does_not_wait() {
    let case = Case::new("abbcc", "124 234").sized(&[60, 60]).with(Health::Unsteady, &[1]);
    assert_eq!(case.placed(), "125 134");
}

#[test]
fn a_leader_that_has_restarted_needs_no_zone_of_a_dead_node() {
    for health in [Health::Failing, Health::Lost] {
        let placed = |zones| Case::new(zones, "123 124 235 236").with(health, &[1, 4]).placed();
        assert_eq!(placed("-bc-bc"), placed("abcabc"));
    }
}

#[test]
fn only_redundancy_gives_a_replica_to_a_node_that_a_voter_does_not_hear_from() {
    let cut = |mut case: Case| {
        case.host(1).silent_peers = nodes([4]);
        case
    };
    for (zones, voters, bytes) in
        [("abbc", "123", 0), ("----", "123 123", 0), ("------", "123 156", 60)]
    {
        let case = || Case::new(zones, voters).sized(&[bytes; 2]);
        assert!(case().placed().contains('4'), "{voters}");
        assert_eq!(cut(case()).placed(), voters);
    }
    assert_eq!(cut(Case::new("abbcc", "123")).placed(), "125");
    assert_eq!(cut(Case::new("-----", "123").with(Health::Lost, &[2])).placed(), "135");
    assert_eq!(cut(Case::new("----", "123").with(Health::Lost, &[2])).placed(), "134");
}

#[test]
fn counts_even_out_only_toward_steady_nodes() {
    assert_eq!(Case::new("----", "123 123").placed(), "124 123");
    assert_eq!(Case::new("----", "123 123").with(Health::Unsteady, &[4]).placed(), "123 123");
}

#[test]
fn only_a_node_over_budget_sheds_and_only_to_where_it_fits() {
    let case = |sizes| Case::new("------", "123 145").sized(sizes).with(Health::Unsteady, &[6]);
    assert_eq!(case(&[50, 50]).placed(), "123 145");
    assert_eq!(case(&[60, 50]).placed(), "123 456");
    let mut small = case(&[60, 50]);
    small.host(6).budget_bytes = 49;
    assert_eq!(small.placed(), "123 145");
}

#[test]
fn a_node_keeps_its_small_shards_if_moving_them_is_not_enough() {
    let case = Case::new("-----", "123 145 123").sized(&[60, 60, 1]);
    assert_eq!(case.with(Health::Unsteady, &[2, 3, 4, 5]).placed(), "123 145 123");
}

#[test]
fn counts_even_out_with_shards_that_fit() {
    let mut case = Case::new("----", "123 123").sized(&[60, 10]);
    case.host(4).budget_bytes = 50;
    assert_eq!(case.placed(), "123 124");
}

#[test]
fn a_node_gets_only_the_replicas_that_fit_on_its_disk() {
    let placed = |disk_bytes, sizes| {
        let mut case = Case::new("----", "123 123").sized(sizes).with(Health::Lost, &[3]);
        case.host(4).disk_bytes = disk_bytes;
        case.placed()
    };
    assert_eq!(placed(0, &[0, 0]), "123 123");
    assert_eq!(placed(150, &[10, 10]), "124 123");
    assert_eq!(placed(250, &[10, 10]), "124 124");
}

#[test]
fn a_copy_continues_although_it_uses_up_the_space() {
    let mut case = Case::new("----", "123").sized(&[10]).with(Health::Lost, &[3]);
    case.host(4).disk_bytes = 20;
    case.shards.values_mut().for_each(|shard| _ = shard.members.insert(4));
    assert_eq!(case.placed(), "124");
}

#[test]
fn a_stuck_target_is_the_last_resort_of_a_repair_and_gets_no_other_move() {
    let stuck = |mut case: Case| {
        case.shards.get_mut(&RaftGroup(1)).unwrap().stuck_targets = nodes([4]);
        case.placed()
    };
    assert_eq!(Case::new("-----", "123").with(Health::Lost, &[2]).placed(), "134");
    assert_eq!(stuck(Case::new("-----", "123").with(Health::Lost, &[2])), "135");
    assert_eq!(stuck(Case::new("----", "123").with(Health::Lost, &[2])), "134");
    assert_eq!(stuck(Case::new("abbc", "123")), "123");
    assert_eq!(stuck(Case::new("----", "123 123")), "123 124");
}
