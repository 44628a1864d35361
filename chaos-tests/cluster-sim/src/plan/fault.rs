//! A row of the fault table, and the random values from which it draws a step.

use super::{Ms, Plan};
use crate::step::Step;
use baton_testkit::Rng;

/// What a step disturbs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Node,
    Disk,
    Link,
    Clock,
    Member,
    /// The ordinary work of members and operators. Summaries do not count it as a fault.
    Workload,
}

/// The runs in which a fault may meet others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mixing {
    /// Any run that combines faults.
    Free,
    /// Any run, including the single-kind runs of other faults.
    Background,
    /// Every run that changes nodes. These steps occur once each, in the table's order.
    NodeChange,
    /// Only runs that keep their three nodes, for this reason.
    FixedNodes(&'static str),
    /// No run, for this reason.
    Alone(&'static str),
}

/// A named kind of step, and the rules for planning it.
#[derive(Clone, Copy)]
pub struct Fault {
    /// The event that is counted when the step takes effect.
    pub name: &'static str,
    pub target: Target,
    /// The percentage of combined runs that enable the fault.
    pub weight: u64,
    /// The fault's share of the single-kind runs, relative to the other rows.
    pub single_weight: u64,
    pub mixing: Mixing,
    /// The step changes a group's settings or needs an exemption, so strict runs omit it.
    pub is_risky: bool,
    /// Applies the settings that the step needs.
    pub(super) configure: fn(&mut Plan),
    pub(super) draw: fn(&mut Draw) -> Step,
}

/// A fault that mixes freely and needs no settings.
pub(super) const fn row(
    target: Target,
    name: &'static str,
    weight: u64,
    draw: fn(&mut Draw) -> Step,
) -> Fault {
    let mixing = Mixing::Free;
    Fault {
        name,
        target,
        weight,
        single_weight: 0,
        mixing,
        is_risky: false,
        configure: |_| {},
        draw,
    }
}

impl Fault {
    pub(super) const fn single(self, single_weight: u64) -> Fault {
        Fault { single_weight, ..self }
    }

    pub(super) const fn mixing(self, mixing: Mixing) -> Fault {
        Fault { mixing, ..self }
    }

    pub(super) const fn needs(self, configure: fn(&mut Plan)) -> Fault {
        Fault { configure, ..self }
    }

    pub(super) const fn risky(self) -> Fault {
        Fault { is_risky: true, ..self }
    }
}

/// The random values that many steps need.
pub(super) struct Draw<'a> {
    pub plan: &'a Plan,
    pub rng: &'a mut Rng,
}

impl Draw<'_> {
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        self.rng.range(low, high)
    }

    pub fn pct(&mut self, percent: u64) -> bool {
        self.rng.pct(percent)
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *self.rng.pick(items).expect("the list is not empty")
    }

    /// Selects a shard, a group or a member.
    pub fn any(&mut self) -> u64 {
        self.rng.below(1_000)
    }

    /// Selects a node. The range divides evenly among up to six nodes.
    pub fn node(&mut self) -> u64 {
        self.range(1, 60)
    }

    /// Selects a node, or with this probability the leader of shard 0.
    pub fn node_or_leader(&mut self, percent: u64) -> u64 {
        if self.pct(percent) { 0 } else { self.node() }
    }

    /// Selects two different nodes.
    pub fn link(&mut self) -> (u64, u64) {
        let first = self.node();
        (first, first + self.range(1, 2))
    }

    /// How long a node stays down.
    pub fn down(&mut self) -> Ms {
        self.range(1, 4_000)
    }

    /// The length of a short disturbance.
    pub fn short(&mut self) -> Ms {
        self.range(100, 4_000)
    }

    /// About the length of a session.
    pub fn long(&mut self) -> Ms {
        let session = self.plan.session_ms;
        self.range(session / 2, session * if self.plan.strict { 3 } else { 5 } / 2)
    }
}
