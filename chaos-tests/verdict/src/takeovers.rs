//! The exception that a quick takeover makes: a member that was only cut off believes in its
//! partitions until its own deadline, although others have them.

use crate::{
    belief::{Belief, BeliefEnd},
    worker_log::{WorkerLog, WorkerRecord},
};

/// The history has whole milliseconds of another clock, so its times may be this much too late, ns.
const CLOCK_ERROR: u64 = 2_000_000;

/// A `takeover` record of the history. Times are nanoseconds of the clock of the workers' logs.
#[derive(Clone, Debug)]
pub struct Takeover {
    /// The name in the worker's log.
    pub member: String,
    pub at: u64,
    /// The length of the member's lease.
    pub lease: u64,
}

/// The beliefs without the times that the takeovers excuse, and the number of excused beliefs.
pub fn excuse(
    beliefs: &[Belief],
    takeovers: &[Takeover],
    logs: &[WorkerLog],
) -> (Vec<Belief>, usize) {
    let (mut rest, mut excused) = (Vec::new(), 0);
    for b in beliefs {
        let overlaps =
            |c: &Belief| c.partition == b.partition && c.token > b.token && c.from < b.to;
        let covers = |t: &&Takeover| {
            t.member == b.member
                && (t.at..=t.at + t.lease).contains(&b.to)
                && beliefs.iter().any(overlaps)
                && (b.end != BeliefEnd::UsedAfter || ends_under_lease(b, logs))
        };
        let Some(takeover) = takeovers.iter().rfind(covers) else {
            rest.push(b.clone());
            continue;
        };
        excused += 1;
        let to = takeover.at.saturating_sub(CLOCK_ERROR);
        rest.extend((b.from < to).then(|| Belief { to, ..b.clone() }));
    }
    (rest, excused)
}

/// A worker that logs its deadline only before each use can miss a renewal. Its belief then seems to
/// outlast the lease.
fn ends_under_lease(b: &Belief, logs: &[WorkerLog]) -> bool {
    logs.iter().flat_map(|log| &log.records).any(|record| {
        matches!(record, WorkerRecord::Lease { at, member, deadline }
            if *member == b.member && *at == b.to && b.to < *deadline)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::belief::check_beliefs;

    #[test]
    fn two_believers_are_excused_only_between_the_takeover_and_the_deadline() {
        const S: u64 = 1_000_000_000;
        let belief = |member: &str, token, from, to, end| Belief {
            partition: "t:0".into(),
            member: member.into(),
            token,
            from: from * S,
            to: to * S,
            end,
        };
        let is_excused = |member: &str, at: u64, until, end| {
            let beliefs = [belief("a", 1, 1, until, end), belief("b", 2, 10, 99, BeliefEnd::Open)];
            let takeover = Takeover { member: member.into(), at: at * S, lease: 3 * S };
            check_beliefs(&excuse(&beliefs, &[takeover], &[]).0).is_empty()
        };
        assert!(is_excused("a", 9, 12, BeliefEnd::Lapsed));
        assert!(!is_excused("b", 9, 12, BeliefEnd::Lapsed), "another member");
        assert!(!is_excused("a", 11, 12, BeliefEnd::Lapsed), "before the takeover");
        assert!(!is_excused("a", 9, 13, BeliefEnd::Lapsed), "longer than a lease");
        assert!(!is_excused("a", 9, 12, BeliefEnd::UsedAfter), "a use after the deadline");
    }
}
