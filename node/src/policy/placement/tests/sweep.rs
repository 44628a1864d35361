//! Clusters of 3 to 12 nodes in 1 to 4 zones go through random failures, returns and removals.

use super::*;
use baton_testkit::Rng;

const BUDGET: u64 = 1_000;

struct Cluster {
    shards: Shards,
    hosts: Hosts,
    random: Rng,
}

impl Cluster {
    /// A new cluster has all its nodes as the voters of every shard.
    fn draw(seed: u64) -> Cluster {
        let mut random = Rng(seed);
        let (all, zones) = (nodes(1..=random.range(3, 12)), random.range(1, 4));
        let (is_equal, is_sized) = (random.pct(50), random.pct(40));
        let mut host = |node: &NodeId| {
            let zone = if is_equal { node % zones } else { random.below(zones) };
            (*node, Host { zone: Some(zone.to_string()), budget_bytes: BUDGET, ..Host::default() })
        };
        let hosts = all.iter().map(&mut host).collect();
        let numbers = (1..=random.range(1, 16) as u16).map(RaftGroup);
        let mut shards = shards_at(&numbers.map(|group| (group, all.clone())).collect());
        for shard in shards.values_mut().filter(|_| is_sized) {
            let most = if random.pct(30) { 600 } else { 100 };
            shard.size.state_bytes = random.below(most);
        }
        Cluster { shards, hosts, random }
    }

    fn change(&mut self) {
        let node = *self.random.pick(&Vec::from_iter(self.hosts.keys().copied())).unwrap();
        let (host, newest) = (self.hosts[&node].clone(), *self.hosts.keys().last().unwrap());
        let health = *self.random.pick(&[Health::Lost, Health::Unsteady, Health::Steady]).unwrap();
        // The cluster refuses to remove a node that a shard without a quorum needs.
        let is_needed =
            self.shards.values().any(|s| s.voters.contains(&node) && self.lost(&s.voters) > 1);
        match self.random.below(10) {
            0..3 => self.hosts.entry(node).or_default().health = health,
            3..5 => {
                let in_zone = self.hosts.values_mut().filter(|other| other.zone == host.zone);
                in_zone.for_each(|other| other.health = health);
            }
            5 if !is_needed && self.working().count() > VOTERS => drop(self.hosts.remove(&node)),
            6 if self.hosts.len() < 12 => {
                self.hosts.insert(newest + 1, Host { health: Health::Steady, ..host });
            }
            _ => self.hosts.values_mut().for_each(|host| host.health = Health::Steady),
        }
    }

    /// In each round, some leaders carry out their part of the placement.
    fn settle(&mut self) {
        for _ in 0..200 {
            let placed = place(&self.shards, &self.hosts);
            self.check_moves(&placed);
            let complete = self.moved(&placed, |_| true);
            assert_eq!(place(&complete, &self.hosts), placed, "a placement is final");
            if complete == self.shards {
                return;
            }
            let acts: Vec<bool> = (0..=placed.len()).map(|_| self.random.pct(60)).collect();
            self.shards = self.moved(&placed, |group| acts[usize::from(group.0)]);
        }
        panic!("the placement does not settle");
    }

    fn moved(&self, placed: &Placement, moves: impl Fn(RaftGroup) -> bool) -> Shards {
        let mut shards = self.shards.clone();
        for (group, shard) in shards.iter_mut().filter(|(group, _)| moves(**group)) {
            (shard.voters, shard.members) = (placed[group].clone(), placed[group].clone());
        }
        shards
    }

    /// A move is needless if the placement is as good without it.
    fn check_moves(&self, placed: &Placement) {
        let cost = self.cost(placed);
        for (group, shard) in &self.shards {
            for old in
                shard.voters.difference(&placed[group]).filter(|n| self.hosts.contains_key(n))
            {
                for new in placed[group].difference(&shard.voters) {
                    let mut without = placed.clone();
                    without.insert(*group, &placed[group] ^ &nodes([*old, *new]));
                    let overflows = self.bytes(&without, *old) > BUDGET;
                    assert!(overflows || self.cost(&without) > cost, "{group}: {old} to {new}");
                }
            }
        }
    }

    /// Lost voters, missing zones, and the unevenness of the counts.
    fn cost(&self, placed: &Placement) -> (usize, usize, usize) {
        (
            placed.values().map(|voters| self.lost(voters)).sum(),
            placed.values().map(|voters| VOTERS - self.zones(voters.iter().copied())).sum(),
            self.hosts.keys().map(|node| count(placed, *node).pow(2)).sum(),
        )
    }

    fn check_settled(&self) {
        let placed = place(&self.shards, &self.hosts);
        let best_spread = self.zones(self.working()).min(VOTERS);
        for (group, voters) in &placed {
            assert!(voters.len() == VOTERS && voters.iter().all(|n| self.hosts.contains_key(n)));
            match self.lost(voters) {
                0 => assert_eq!(self.zones(voters.iter().copied()), best_spread, "{group}"),
                1 => assert!(self.working().count() < VOTERS, "{group} is not repaired"),
                _ => {}
            }
        }
        // Within a zone, nothing but room can keep a shard from moving.
        for (group, voters) in placed.iter().filter(|(_, voters)| self.lost(voters) == 0) {
            let bytes = self.shards[group].size.state_bytes;
            for (from, to) in voters.iter().flat_map(|a| self.working().map(move |b| (*a, b))) {
                let fits = self.bytes(&placed, to) + bytes <= BUDGET;
                if !fits || voters.contains(&to) || self.zones([from, to].into_iter()) > 1 {
                    continue;
                }
                let used = self.bytes(&placed, from);
                assert!(used <= BUDGET || used - bytes > BUDGET, "{from} could shed {group}");
                let is_even = count(&placed, from) <= count(&placed, to) + 1;
                assert!(is_even || self.hosts[&to].health != Health::Steady, "{from} and {to}");
            }
        }
    }

    fn working(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.iter().filter(|(_, host)| host.health != Health::Lost).map(|(node, _)| *node)
    }

    fn lost(&self, voters: &Nodes) -> usize {
        let hosts = voters.iter().filter_map(|node| self.hosts.get(node));
        hosts.filter(|host| host.health == Health::Lost).count()
    }

    fn zones(&self, nodes: impl Iterator<Item = NodeId>) -> usize {
        nodes.map(|node| &self.hosts[&node].zone).collect::<BTreeSet<_>>().len()
    }

    fn bytes(&self, placed: &Placement, node: NodeId) -> u64 {
        let hosted = self.shards.iter().filter(|(group, _)| placed[group].contains(&node));
        hosted.map(|(_, shard)| shard.size.state_bytes).sum()
    }
}

fn count(placed: &Placement, node: NodeId) -> usize {
    placed.values().filter(|voters| voters.contains(&node)).count()
}

#[test]
fn placement_settles_with_the_best_spread_and_without_needless_moves() {
    for seed in 0..40 {
        let run = std::panic::catch_unwind(|| {
            let mut cluster = Cluster::draw(seed);
            for _ in 0..20 {
                cluster.settle();
                cluster.check_settled();
                cluster.change();
            }
        });
        assert!(run.is_ok(), "seed {seed}");
    }
}

/// In equal zones, only the replicas of the rebooted node move, and as many move back.
#[test]
fn a_reboot_moves_no_other_replica() {
    for (size, shard_count) in [6, 9, 12].into_iter().flat_map(|n| [(n, 8), (n, 64)]) {
        let host =
            |node: NodeId| (node, Host { zone: Some((node % 3).to_string()), ..Host::default() });
        let all = (1..=shard_count).map(|group| (RaftGroup(group), nodes(1..=size))).collect();
        let mut hosts: Hosts = (1..=size).map(host).collect();
        let mut placed = place(&shards_at(&all), &hosts);
        for node in 1..=size {
            let share = count(&placed, node);
            for health in [Health::Lost, Health::Unsteady, Health::Steady] {
                hosts.entry(node).or_default().health = health;
                let next = place(&shards_at(&placed), &hosts);
                let moves: usize = next.iter().map(|(group, v)| (v - &placed[group]).len()).sum();
                let expected = if health == Health::Lost { share } else { count(&next, node) };
                assert_eq!(moves, expected, "node {node} of {size} is {health:?}");
                placed = next;
            }
            assert!(count(&placed, node).abs_diff(share) <= 1);
        }
    }
}
