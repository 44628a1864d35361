//! A cluster in which every node decides from a view of its own.
//!
//! Links are cut in one or both directions, permanently or periodically. Statuses arrive up to two
//! seconds late, and nodes learn of other shards only from them. Raft is reduced to elections: a
//! leader that reaches no quorum is replaced.

use crate::{
    messages::status::{NodeStatus, ShardReport},
    raft_group::{META, RaftGroup},
    state::peers::Peers,
    view::{
        GroupFacts, NodeFacts, View,
        testing::{GOOD, SLOW, STEADY_MS},
    },
    voters::{Nodes, VOTERS, is_majority},
};
use baton_raft::{NodeId, Timings};
use baton_testkit::Rng;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The calls from one node to another fail for `down` seconds, then work for `up`, and so on.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    from: NodeId,
    to: NodeId,
    down: u64,
    up: u64,
}

struct Member {
    peers: Peers,
    links: BTreeMap<NodeId, Timings>,
    answered_at: BTreeMap<NodeId, u64>,
    /// The Raft groups in which it votes, as their leaders last showed them, and when.
    groups: BTreeMap<RaftGroup, (ShardReport, u64)>,
    /// Its last statuses, the newest first.
    statuses: VecDeque<Arc<NodeStatus>>,
}

pub struct World {
    pub second: u64,
    pub cluster: Nodes,
    /// The true state of the Raft groups.
    pub groups: BTreeMap<RaftGroup, ShardReport>,
    /// When each group's term began.
    pub led_since: BTreeMap<RaftGroup, u64>,
    pub cuts: Vec<Cut>,
    slow_disk: Option<NodeId>,
    has_zones: bool,
    members: BTreeMap<NodeId, Member>,
    start: Instant,
    random: Rng,
}

impl World {
    pub fn draw(seed: u64) -> World {
        let mut random = Rng(seed);
        let size = random.range(3, 6);
        let cluster: Nodes = (1..=size).collect();
        let mut groups = BTreeMap::from([(META, led_by(1, cluster.clone()))]);
        for shard in 0..size as u16 + 1 {
            let first = random.below(size);
            let voters = (first..).take(VOTERS).map(|index| index % size + 1).collect();
            groups.insert(RaftGroup::of(shard), led_by(first + 1, voters));
        }
        let member = || Member {
            peers: Peers::new(0),
            links: BTreeMap::new(),
            answered_at: BTreeMap::new(),
            groups: BTreeMap::new(),
            statuses: VecDeque::new(),
        };
        World {
            second: 0,
            led_since: groups.keys().map(|group| (*group, 0)).collect(),
            groups,
            cuts: (0..random.range(1, 2)).flat_map(|_| draw_cuts(&mut random, size)).collect(),
            slow_disk: random.pct(25).then(|| random.range(1, size)),
            has_zones: random.pct(40),
            members: cluster.iter().map(|node| (*node, member())).collect(),
            cluster,
            start: Instant::now(),
            random,
        }
    }

    pub fn can_call(&self, from: NodeId, to: NodeId) -> bool {
        let is_down = |cut: &Cut| self.second % (cut.down + cut.up) < cut.down;
        !self.cuts.iter().any(|cut| cut.from == from && cut.to == to && is_down(cut))
    }

    fn reached_voters(&self, node: NodeId, group: RaftGroup) -> Nodes {
        self.groups[&group].voters.iter().copied().filter(|to| self.can_call(node, *to)).collect()
    }

    pub fn can_lead(&self, node: NodeId, group: RaftGroup) -> bool {
        let voters = &self.groups[&group].voters;
        voters.contains(&node) && is_majority(self.reached_voters(node, group).len(), voters.len())
    }

    pub fn set_leader(&mut self, group: RaftGroup, leader: NodeId) {
        let report = self.groups.get_mut(&group).unwrap();
        report.leader = Some(leader);
        report.term += 1;
        self.led_since.insert(group, self.second);
    }

    pub fn pass_second(&mut self) {
        self.second += 1;
        for group in Vec::from_iter(self.groups.keys().copied()) {
            self.elect_if_needed(group);
            self.replicate(group);
        }
        for node in self.cluster.clone() {
            let status = Arc::new(self.status(node));
            let statuses = &mut self.members.get_mut(&node).unwrap().statuses;
            statuses.push_front(status);
            statuses.truncate(3);
        }
        for from in self.cluster.clone() {
            for to in &self.cluster - &[from].into() {
                self.call(from, to);
            }
        }
    }

    pub fn elect_if_needed(&mut self, group: RaftGroup) {
        let report = &self.groups[&group];
        if report.leader.is_some_and(|leader| self.can_lead(leader, group)) {
            return;
        }
        let voters = report.voters.iter().copied();
        let candidates: Vec<NodeId> = voters.filter(|node| self.can_lead(*node, group)).collect();
        match self.random.pick(&candidates) {
            Some(winner) => self.set_leader(group, *winner),
            None => self.groups.get_mut(&group).unwrap().leader = None,
        }
    }

    /// The leader shows the group to the voters that it reaches.
    fn replicate(&mut self, group: RaftGroup) {
        let report = &self.groups[&group];
        let reached = report.leader.map(|leader| self.reached_voters(leader, group));
        let shown = ShardReport { ready: reached.clone(), ..report.clone() };
        for (node, member) in &mut self.members {
            if reached.as_ref().is_some_and(|reached| reached.contains(node)) {
                member.groups.insert(group, (shown.clone(), self.second));
            } else if !shown.voters.contains(node) {
                member.groups.remove(&group);
            }
        }
    }

    fn call(&mut self, from: NodeId, to: NodeId) {
        let is_answered = self.can_call(from, to);
        let now = self.now();
        let caller = self.members.get_mut(&from).unwrap();
        let link = caller.links.entry(to).or_insert_with(Timings::of_link);
        link.record(is_answered.then_some(Duration::from_millis(1)), now);
        if !is_answered {
            return caller.peers.note_late(to);
        }
        caller.answered_at.insert(to, self.second);
        for (sender, receiver) in [(from, to), (to, from)] {
            let statuses = &self.members[&sender].statuses;
            let status = statuses[self.random.below(statuses.len() as u64) as usize].clone();
            let member = &self.members[&receiver];
            let silence = member.answered_at.get(&sender).map(|at| (self.second - at) * 1_000);
            member.peers.receive(sender, status, silence, self.second * 1_000);
        }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_secs(self.second)
    }

    fn own_report(&self, node: NodeId, group: RaftGroup) -> Option<ShardReport> {
        let (report, heard_at) = self.members[&node].groups.get(&group)?;
        Some(ShardReport { quorum: self.second <= heard_at + 1, ..report.clone() })
    }

    fn status(&self, node: NodeId) -> NodeStatus {
        let member = &self.members[&node];
        let mut status = NodeStatus::healthy(node, &self.cluster);
        let shards = self.groups.keys().filter(|group| **group != META);
        status.hosted_shards =
            shards.filter_map(|group| Some((*group, self.own_report(node, *group)?))).collect();

        let meta_silence = self.second - member.groups.get(&META).map_or(0, |(_, at)| *at);
        let links = member.links.iter().map(|(peer, link)| (*peer, link.condition(self.now())));
        let vitals = status.vitals_mut();
        vitals.links = links.collect();
        vitals.disk = if self.slow_disk == Some(node) { SLOW } else { GOOD };
        vitals.has_meta_leader = meta_silence <= 1;
        vitals.meta_silence_ms = (meta_silence > 1).then_some(meta_silence * 1_000);

        let running: Nodes = member.peers.current(self.second * 1_000).into_keys().collect();
        let hosting = status.hosting_mut();
        hosting.zone = self.has_zones.then(|| (node % 3).to_string());
        hosting.silent_peers = &(&self.cluster - &running) - &[node].into();
        status
    }

    pub fn view(&self, this: NodeId) -> View {
        let peers = &self.members[&this].peers;
        let now = self.second * 1_000;
        let mut nodes: BTreeMap<_, _> =
            self.cluster.iter().map(|node| (*node, peers.facts(*node, now))).collect();
        nodes.insert(this, NodeFacts::of(self.status(this)));
        let group = |group: &RaftGroup| {
            let report = self.own_report(this, *group).or_else(|| peers.report(*group, now));
            let ShardReport { leader, quorum, voters, ready, .. } = report.unwrap_or_default();
            let leads = self.groups[group].leader == Some(this);
            let facts = GroupFacts {
                leader: leader.filter(|leader| leads || *leader != this),
                has_quorum: quorum,
                members: voters.clone(),
                voters,
                is_settled: true,
                ready,
            };
            (*group, facts)
        };
        let groups = self.groups.keys().map(group).collect();
        View { this, nodes, groups, steady_ms: STEADY_MS, ..View::default() }
    }
}

fn led_by(leader: NodeId, voters: Nodes) -> ShardReport {
    ShardReport { leader: Some(leader), voters, ..ShardReport::default() }
}

/// One link, in one or both directions. It never works for long enough to count as steady.
fn draw_cuts(random: &mut Rng, size: u64) -> Vec<Cut> {
    let from = random.range(1, size);
    let to = (from + random.below(size - 1)) % size + 1;
    let up = if random.pct(50) { 0 } else { random.range(3, 25) };
    let cut = Cut { from, to, down: random.range(2, 20), up };
    let reverse = random.pct(40).then_some(Cut { from: to, to: from, ..cut });
    reverse.into_iter().chain([cut]).collect()
}
