//! Draws the steps and settings of the runs that require progress during their fault.

use super::{Ms, Plan, ZONES, fault::Draw};
use crate::{
    sickness::{Cut, Outage, Sickness},
    step::Step,
};
use baton_raft::faults::links::LinkFaults;

/// How many sessions a sickness lasts.
const SESSIONS: u64 = 6;

/// Everything else is healthy, members keep their defaults, and every node leads a shard.
pub(super) fn masked_fault(plan: &mut Plan) {
    *plan = Plan {
        must_mask: true,
        // The first group is then on shard 0, which the balancer moves first.
        shards: 4,
        members: plan.members.min(3),
        session_ms: if plan.strict { plan.session_ms } else { 45_000 },
        long_poll_ms: if plan.long_poll_ms == 0 { 10_000 } else { 0 },
        copies: (0, 0),
        wait_for_copies_ms: 0,
        half_open: 0,
        slow_answers: (0, 0),
        peer_copies: (0, 0),
        late_timers: (0, 0),
        readers: 0,
        has_warm_group: false,
        ..plan.clone()
    };
}

pub(super) fn six_nodes(plan: &mut Plan) {
    masked_fault(plan);
    plan.has_zones = true;
}

/// A failover has several elections, and commits keep the disks busy.
pub(super) fn slow_failover(plan: &mut Plan) {
    masked_fault(plan);
    plan.shards = 8;
    plan.commit_pct = 40;
}

/// The simulated network adds about 10 ms.
pub(super) fn distant_nodes(plan: &mut Plan) {
    slow_failover(plan);
    plan.round_trip_ms = 190;
}

impl Draw<'_> {
    /// Draws from a range in which each doubling is equally likely.
    fn scale(&mut self, low: Ms, high: Ms) -> Ms {
        let from = low << self.range(0, ((high - 1) / low).ilog2().into());
        self.range(from, high.min(2 * from))
    }

    /// Any of the 15 cuts, but more often the complete one.
    fn cut(&mut self) -> Cut {
        let bits = self.range(1, 20).min(15);
        let [a, b, c, d] = [1, 2, 4, 8].map(|bit| bits & bit != 0);
        Cut { incoming: [a, b], outgoing: [c, d] }
    }

    fn sicken(&mut self, sickness: Sickness) -> Step {
        let ms = SESSIONS * self.plan.session_ms;
        Step::SickenNode { node: self.node_or_leader(70), sickness, ms }
    }

    fn bad_links(&mut self, faults: LinkFaults) -> Step {
        let peers = self.pick(&[1, 2, 2, 2]);
        self.sicken(Sickness::BadLinks { faults, peers })
    }

    fn recurring(&mut self, outage: Outage) -> Step {
        let down = self.scale(100, 12_000);
        let up = self.scale(200, 4 * self.plan.session_ms);
        self.sicken(Sickness::Recurring { outage, down, up })
    }
}

pub(super) fn slow_links(draw: &mut Draw) -> Step {
    // In the narrow range, the leader's lease has gaps but its followers still hear from it.
    let round_trip_ms = if draw.pct(35) { draw.range(240, 600) } else { draw.scale(50, 2_000) };
    draw.bad_links(LinkFaults { round_trip_ms, ..LinkFaults::default() })
}

pub(super) fn lossy_links(draw: &mut Draw) -> Step {
    let loss_pct = draw.scale(1, 60);
    draw.bad_links(LinkFaults { loss_pct, ..LinkFaults::default() })
}

pub(super) fn thin_links(draw: &mut Draw) -> Step {
    let kbit_per_s = Some(draw.scale(1_000, 32_000));
    draw.bad_links(LinkFaults { kbit_per_s, ..LinkFaults::default() })
}

pub(super) fn refused_connections(draw: &mut Draw) -> Step {
    draw.bad_links(LinkFaults { refuses_connections: true, ..LinkFaults::default() })
}

pub(super) fn stalled_connections(draw: &mut Draw) -> Step {
    draw.recurring(Outage::StalledConnection)
}

pub(super) fn cut_links(draw: &mut Draw) -> Step {
    let cut = draw.cut();
    draw.sicken(Sickness::Cut(cut))
}

pub(super) fn slow_disk(draw: &mut Draw) -> Step {
    let sync_ms = draw.scale(50, 6_000);
    draw.sicken(Sickness::SlowDisk { sync_ms })
}

pub(super) fn crashes(draw: &mut Draw) -> Step {
    draw.recurring(Outage::Crash)
}

pub(super) fn pauses(draw: &mut Draw) -> Step {
    draw.recurring(Outage::Pause)
}

pub(super) fn cuts(draw: &mut Draw) -> Step {
    let cut = draw.cut();
    draw.recurring(Outage::Cut(cut))
}

/// The followers' replies are delayed long enough to end the lease, but not to start an election.
pub(super) fn lapses(draw: &mut Draw) -> Step {
    let outage = Outage::Cut(Cut { incoming: [true; 2], outgoing: [false; 2] });
    let (down, up) = (draw.range(380, 500), draw.range(2_000, 7_000));
    draw.sicken(Sickness::Recurring { outage, down, up })
}

pub(super) fn any_sickness(draw: &mut Draw) -> Step {
    let kinds: [fn(&mut Draw) -> Step; 11] = [
        slow_links,
        lossy_links,
        thin_links,
        refused_connections,
        stalled_connections,
        cut_links,
        slow_disk,
        crashes,
        pauses,
        cuts,
        lapses,
    ];
    draw.pick(&kinds)(draw)
}

/// The shorter outages end before the other nodes take over the zone's replicas.
pub(super) fn lost_zones(draw: &mut Draw) -> Step {
    let cut = Outage::Cut(Cut { incoming: [true; 2], outgoing: [true; 2] });
    let outage = draw.pick(&[Outage::Crash, Outage::Pause, cut]);
    Step::LoseZones { first: draw.range(1, ZONES), outage, ms: draw.range(8_000, 30_000) }
}
