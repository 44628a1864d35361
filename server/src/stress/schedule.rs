//! Draws the faults of a run from its seed.
//!
//! Each minute begins with a takeover. The nodes are spared until it is over, because a new leader
//! restarts all sessions. The other faults follow in random order. One of them keeps a leader down
//! for longer than a lease, so that the workers keep their leases only if the cluster fails over.

use super::{NODES, Options};
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(60);
/// A default session, and time to recover.
const TAKEOVER: Duration = Duration::from_secs(20);
const SPACING: Duration = Duration::from_secs(5);

/// Workers are identified by their position. A replacement takes its predecessor's position.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    Takeover { killed: usize, frozen: usize },
    RestartWorker(usize),
    KillNode(Target, Duration),
    FreezeNode(Target, Duration),
    KillAllNodes,
    Command(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Target {
    /// The node with this index.
    Node(usize),
    /// The leader of this group, modulo the number of groups.
    Leader(usize),
}

/// A fault and its earliest start. It waits until the keys have recovered from the previous fault.
pub type Step = (Duration, Fault);

pub fn draw(options: &Options, seed: u64, lease: Duration) -> Vec<Step> {
    let mut random = Random(seed);
    let workers = options.workers as usize;
    let mut steps = Vec::new();
    for start in (0..).map(|round| ROUND * round).take_while(|at| *at < options.duration) {
        let killed = random.below(workers);
        let frozen = (killed + 1 + random.below(workers - 1)) % workers;
        steps.push((start, Fault::Takeover { killed, frozen }));
        let mut faults: Vec<_> =
            (0..3).map(|_| Fault::RestartWorker(random.below(workers))).collect();
        if options.is_temporary() {
            faults.extend(node_faults(&mut random, lease));
        }
        let mut at = start + TAKEOVER;
        while !faults.is_empty() && at < options.duration {
            steps.push((at, faults.swap_remove(random.below(faults.len()))));
            at += SPACING;
        }
    }
    let first = TAKEOVER.min(options.duration);
    for (command, index) in options.faults.iter().zip(0..) {
        let at = first + (options.duration - first) * index / options.faults.len() as u32;
        steps.push((at, Fault::Command(command.clone())));
    }
    steps.sort_by_key(|(at, _)| *at);
    steps
}

fn node_faults(random: &mut Random, lease: Duration) -> Vec<Fault> {
    let mut faults = vec![Fault::KillAllNodes];
    for fault in [Fault::KillNode, Fault::FreezeNode] {
        for target in [Target::Leader(random.below(256)), Target::Node(random.below(NODES.into()))]
        {
            // Long enough for the other nodes to elect a leader.
            let length = Duration::from_millis(1_500 + random.below(1_500) as u64);
            faults.push(match fault(target, length) {
                Fault::KillNode(Target::Leader(_), _) => Fault::KillNode(target, lease + length),
                other => other,
            });
        }
    }
    faults
}

/// Knuth's linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }
}

#[cfg(test)]
mod tests {
    use super::{super::options::tests::parse, *};

    const LEASE: Duration = Duration::from_millis(12_750);

    #[test]
    fn the_seed_orders_the_faults_but_omits_none() {
        let options = parse("--workers 2");
        for seed in 0..50 {
            let steps = draw(&options, seed, LEASE);
            assert_eq!(steps, draw(&options, seed, LEASE));
            assert_ne!(steps, draw(&options, seed + 1, LEASE));
            assert!(matches!(steps[0].1, Fault::Takeover { killed, frozen } if killed != frozen));
            for kind in ["RestartWorker", "KillNode(Leader", "FreezeNode(Leader", "KillAllNodes"] {
                assert!(format!("{steps:?}").contains(kind), "{kind} in {steps:?}");
            }
        }
    }

    #[test]
    fn a_seed_keeps_its_order_and_only_the_leaders_kill_outlasts_a_lease() {
        let ms = Duration::from_millis;
        let steps = draw(&parse(""), 7, LEASE);
        let faults: Vec<Fault> = steps.into_iter().skip(1).map(|(_, fault)| fault).collect();
        let expected = [
            Fault::RestartWorker(1),
            Fault::KillAllNodes,
            Fault::KillNode(Target::Leader(3), LEASE + ms(1_764)),
            Fault::FreezeNode(Target::Node(1), ms(2_132)),
            Fault::FreezeNode(Target::Leader(118), ms(1_575)),
            Fault::KillNode(Target::Node(1), ms(2_239)),
            Fault::RestartWorker(1),
            Fault::RestartWorker(1),
        ];
        assert_eq!(faults, expected);
    }

    #[test]
    fn only_the_users_commands_touch_the_users_nodes() {
        for duration in ["1s", "10m"] {
            let line = format!("--servers 127.0.0.1:1 --fault b --fault a --duration {duration}");
            let faults = draw(&parse(&line), 1, LEASE).into_iter().map(|(_, fault)| fault);
            let others: Vec<_> = faults
                .filter(|fault| !matches!(fault, Fault::Takeover { .. } | Fault::RestartWorker(_)))
                .collect();
            assert_eq!(others, ["b", "a"].map(|command| Fault::Command(command.into())));
        }
    }
}
