//! Every release assigns the same partitions to the same group. Otherwise an upgrade would move
//! partitions in all groups, and nodes with different versions would compute different targets. A
//! changed digest is an intended change that needs an entry in the changelog.
use baton_coordinator::{
    assign::{ASSIGNOR_NAMES, Assignment, AssignmentInput},
    types::ids::*,
};
use baton_shard_harness::run_assignor;
use baton_testkit::Rng;
use std::collections::{BTreeMap, BTreeSet};

const GROUPS: u64 = 400;
const ROUNDS: u64 = 4;

/// FNV-1a.
fn add(digest: &mut u64, bytes: &[u8]) {
    for b in bytes {
        *digest = (*digest ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3);
    }
}
fn add_all(digest: &mut u64, out: &Assignment) {
    for (m, ps) in out {
        add(digest, format!("{m}{ps:?}").as_bytes());
    }
}

fn topic(t: u64) -> TopicName {
    TopicName::from(format!("t{t}"))
}
fn partitions(topics: &BTreeMap<TopicName, i32>) -> Vec<Partition> {
    topics.iter().flat_map(|(t, n)| (0..*n).map(move |p| Partition::new(t.clone(), p))).collect()
}
fn racks(r: &mut Rng) -> BTreeSet<String> {
    (0..r.below(3)).map(|_| format!("r{}", r.below(3))).collect()
}

/// A random group with all inputs of an assignor. Its members and subscriptions change over time.
struct RandomGroup {
    r: Rng,
    input: AssignmentInput,
    equal_subscriptions: bool,
    topics: u64,
}
impl RandomGroup {
    fn new(seed: u64) -> RandomGroup {
        let mut r = Rng(seed);
        let topics = 1 + r.below(8);
        let counts: BTreeMap<TopicName, i32> =
            (0..topics).map(|t| (topic(t), 1 + r.below(12) as i32)).collect();
        let zones = partitions(&counts).into_iter().map(|p| (p, racks(&mut r))).collect();
        let weights = partitions(&counts)
            .into_iter()
            .filter_map(|p| (!r.one_in(3)).then(|| (p, 1 + r.below(9) as u32)))
            .collect();
        let mut group = RandomGroup {
            input: AssignmentInput { topics: counts, zones, weights, ..AssignmentInput::default() },
            equal_subscriptions: r.one_in(3),
            topics,
            r,
        };
        for _ in 0..=group.r.below(14) {
            group.join();
        }
        group
    }
    fn subscription(&mut self) -> BTreeSet<TopicName> {
        let same =
            self.input.subscriptions.values().next().filter(|_| self.equal_subscriptions).cloned();
        let each: Vec<bool> = (0..self.topics).map(|_| !self.r.one_in(3)).collect();
        same.unwrap_or_else(|| {
            each.iter().zip(0..).filter(|(on, _)| **on).map(|(_, t)| topic(t)).collect()
        })
    }
    fn join(&mut self) {
        let (m, subscribed) =
            (MemberId::from(format!("m{}", self.r.below(40))), self.subscription());
        let (r, input) = (&mut self.r, &mut self.input);
        input.subscriptions.insert(m.clone(), subscribed);
        if !r.one_in(3) {
            input.racks.insert(m.clone(), format!("r{}", r.below(3)));
        }
        if r.one_in(3) {
            input.instances.insert(m.clone(), format!("i{m}").as_str().into());
        }
        if r.one_in(2) {
            input.capacities.insert(m, r.below(4) as u32);
        }
    }
    /// Members leave, join and change their subscriptions.
    fn change_members(&mut self) {
        for _ in 0..self.r.below(4) {
            let all: Vec<MemberId> = self.input.subscriptions.keys().cloned().collect();
            let m = all[self.r.below(all.len() as u64) as usize].clone();
            match self.r.below(3) {
                0 if all.len() > 1 => drop(self.input.subscriptions.remove(&m)),
                1 if !self.equal_subscriptions => {
                    let subscribed = self.subscription();
                    self.input.subscriptions.insert(m, subscribed);
                }
                _ => self.join(),
            }
        }
        let here: BTreeSet<MemberId> = self.input.subscriptions.keys().cloned().collect();
        self.input.racks.retain(|m, _| here.contains(m));
        self.input.instances.retain(|m, _| here.contains(m));
        self.input.capacities.retain(|m, _| here.contains(m));
        self.input.moves_max = self.r.one_in(3).then(|| self.r.below(6) as usize);
    }
}

#[test]
fn server_assignors_have_the_same_results_as_before() {
    let mut digests = [0xcbf2_9ce4_8422_2325_u64; ASSIGNOR_NAMES.len()];
    for (name, digest) in ASSIGNOR_NAMES.iter().zip(&mut digests) {
        for seed in 0..GROUPS {
            let mut group = RandomGroup::new(seed);
            for _ in 0..ROUNDS {
                let out = run_assignor(name, &group.input);
                add_all(digest, &out);
                group.input.previous = out;
                group.change_members();
            }
        }
    }
    assert_eq!(
        digests,
        [
            0xd38b_7cb7_43b7_d66e,
            0x79b5_24f5_3ede_85f8,
            0x2601_826d_c8b6_0fd8,
            0xce80_cc38_d434_528a,
            0xce80_cc38_d434_528a, // without measurements, `load` is `weighted`
        ],
        "of {ASSIGNOR_NAMES:?}"
    );
}
