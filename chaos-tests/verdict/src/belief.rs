//! Checks that no two members believe that they own the same partition at the same time.
//!
//! [`check_single_believer`] checks one instant of a running simulation. The other functions work
//! on the records that worker processes have written. Their times are nanoseconds of
//! CLOCK_BOOTTIME, which all processes of a machine share.
//!
//! A belief starts with the grant. It ends when the member stops using the partition, at the
//! member's lease deadline, or when its process is killed, whichever is first. If the member uses
//! the partition later than that, the belief lasts until this use.

use crate::{
    CheckResult, seconds, violation,
    worker_log::{WorkerLog, WorkerRecord},
};
use std::{collections::BTreeMap, fmt};

/// At most one member believes that it owns a partition. `beliefs` yields (partition, token,
/// member).
pub fn check_single_believer<'a, P: Ord + fmt::Debug>(
    now_ms: u64,
    beliefs: impl Iterator<Item = (P, u64, &'a str)>,
) -> CheckResult {
    let mut all: Vec<(P, u64, &str)> = beliefs.collect();
    all.sort_by(|(a, ..), (b, ..)| a.cmp(b));
    match all.windows(2).find(|two| two[0].0 == two[1].0) {
        Some([(partition, t, other), (_, token, who)]) => violation(
            "one-believer",
            format!(
                "at {now_ms} ms {other} (token {t}) and {who} (token {token}) both believe that they \
                 own {partition:?}"
            ),
        ),
        _ => Ok(()),
    }
}

/// Why a belief ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BeliefEnd {
    Stopped,
    Lapsed,
    Killed,
    UsedAfter,
    Open,
}

/// The time in which one member believed that it owned one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Belief {
    pub partition: String,
    pub member: String,
    pub token: u64,
    pub from: u64,
    pub to: u64,
    pub end: BeliefEnd,
}

/// A broken invariant in the records of workers.
#[derive(Clone, Debug, PartialEq)]
pub enum BeliefViolation {
    /// Two members believed at the same time that they owned the partition.
    TwoOwners { first: Belief, second: Belief },
    /// A later grant has a token that is not greater.
    TokenNotGreater { first: Belief, second: Belief },
    /// A stop or a use without a grant, so the records are incomplete.
    WithoutGrant { at: u64, member: String, partition: String, token: u64 },
}
impl BeliefViolation {
    /// The name of the broken invariant.
    pub fn invariant(&self) -> &'static str {
        match self {
            BeliefViolation::TwoOwners { .. } | BeliefViolation::WithoutGrant { .. } => {
                "one-believer"
            }
            BeliefViolation::TokenNotGreater { .. } => "fencing",
        }
    }
}
impl fmt::Display for BeliefViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BeliefViolation::TwoOwners { first, second } => {
                let until = match first.to.min(second.to) {
                    u64::MAX => "the end of the run".into(),
                    at => seconds(at),
                };
                write!(
                    f,
                    "{}: from {} to {until}, it was owned both by {} under fencing token {} and by \
                     {} under token {}",
                    first.partition,
                    seconds(second.from),
                    first.member,
                    first.token,
                    second.member,
                    second.token
                )?;
                if first.end == BeliefEnd::UsedAfter {
                    write!(f, ", because {} kept using it when it had to stop", first.member)?;
                }
                Ok(())
            }
            BeliefViolation::TokenNotGreater { first, second } => write!(
                f,
                "{}: {} was granted fencing token {} at {}, which is not greater than token {}, \
                 granted to {} at {}",
                first.partition,
                second.member,
                second.token,
                seconds(second.from),
                first.token,
                first.member,
                seconds(first.from)
            ),
            BeliefViolation::WithoutGrant { at, member, partition, token } => write!(
                f,
                "{partition}: {member} acted as its owner at {} under fencing token {token}, \
                 which it had not been granted",
                seconds(*at)
            ),
        }
    }
}

/// The times of the grant, the first stop and the last use.
type Usage = (u64, Option<u64>, Option<u64>);

/// All beliefs, sorted by partition and start, and the records that contradict each other.
pub fn beliefs(processes: &[WorkerLog]) -> (Vec<Belief>, Vec<BeliefViolation>) {
    let (mut all, mut violations) = (Vec::new(), Vec::new());
    for process in processes {
        let mut leases: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
        for r in &process.records {
            if let WorkerRecord::Lease { at, member, deadline } = r {
                leases.entry(member).or_default().push((*at, *deadline));
            }
        }
        // The key is (member, partition, token).
        let mut usage: BTreeMap<(&str, &str, u64), Usage> = BTreeMap::new();
        for r in &process.records {
            match r {
                WorkerRecord::Grant { at, member, partition, token } => {
                    usage.entry((member, partition, *token)).or_insert((*at, None, None));
                }
                WorkerRecord::Stop { at, member, partition, token }
                | WorkerRecord::Use { at, member, partition, token } => {
                    let is_stop = matches!(r, WorkerRecord::Stop { .. });
                    match usage.get_mut(&(member.as_str(), partition.as_str(), *token)) {
                        Some((_, stop, _)) if is_stop => *stop = stop.or(Some(*at)),
                        Some((_, _, used)) => *used = (*used).max(Some(*at)),
                        None => violations.push(BeliefViolation::WithoutGrant {
                            at: *at,
                            member: member.clone(),
                            partition: partition.clone(),
                            token: *token,
                        }),
                    }
                }
                WorkerRecord::Lease { .. }
                | WorkerRecord::Fenced { .. }
                | WorkerRecord::Acked { .. }
                | WorkerRecord::CommitSent { .. }
                | WorkerRecord::FetchSent { .. }
                | WorkerRecord::CallAnswered { .. } => {}
            }
        }
        for ((member, partition, token), (from, stop, used)) in usage {
            let mut ends: Vec<(u64, BeliefEnd)> = Vec::new();
            ends.extend(stop.map(|t| (t, BeliefEnd::Stopped)));
            ends.extend(leases.get(member).map(|l| (lease_end(l, from), BeliefEnd::Lapsed)));
            ends.extend(process.killed_at.map(|t| (t, BeliefEnd::Killed)));
            let (mut to, mut end) = ends.into_iter().min().unwrap_or((u64::MAX, BeliefEnd::Open));
            if let Some(u) = used
                && u > to
            {
                (to, end) = (u, BeliefEnd::UsedAfter);
            }
            all.push(Belief {
                partition: partition.into(),
                member: member.into(),
                token,
                from,
                to: to.max(from),
                end,
            });
        }
    }
    all.sort_by(|a, b| (&a.partition, a.from, a.token).cmp(&(&b.partition, b.from, b.token)));
    (all, violations)
}

/// The lease deadline of a belief that started at `from`. Only renewals before the previous
/// deadline extend it.
fn lease_end(leases: &[(u64, u64)], from: u64) -> u64 {
    let mut deadline = leases
        .iter()
        .rev()
        .find(|(at, _)| *at <= from)
        .or(leases.first())
        .map_or(u64::MAX, |l| l.1);
    for (at, next) in leases {
        if *at < from {
            continue;
        }
        if *at > deadline {
            break;
        }
        deadline = deadline.max(*next);
    }
    deadline
}

/// Checks for overlapping beliefs and tokens that do not grow. `beliefs` must be sorted as
/// [`beliefs`] returns them.
pub fn check_beliefs(beliefs: &[Belief]) -> Vec<BeliefViolation> {
    let mut violations = Vec::new();
    // The earlier belief in this partition that ends last.
    let mut longest: Option<&Belief> = None;
    let mut previous: Option<&Belief> = None;
    for b in beliefs {
        if let Some(p) = previous.filter(|p| p.partition == b.partition)
            && b.token <= p.token
        {
            violations
                .push(BeliefViolation::TokenNotGreater { first: p.clone(), second: b.clone() });
        }
        match longest.filter(|l| l.partition == b.partition) {
            // A member may receive a new token before it records the stop of the old one.
            Some(l) if b.from < l.to && b.member != l.member => {
                violations.push(BeliefViolation::TwoOwners { first: l.clone(), second: b.clone() })
            }
            _ => {}
        }
        if longest.is_none_or(|l| l.partition != b.partition || l.to <= b.to) {
            longest = Some(b);
        }
        previous = Some(b);
    }
    violations
}

/// The times without an owner between two beliefs, in ns: first those after a stop, then those
/// after a kill or an expired lease. Both lists are sorted.
pub fn times_without_owner(beliefs: &[Belief]) -> (Vec<u64>, Vec<u64>) {
    let (mut after_stop, mut after_failure) = (Vec::new(), Vec::new());
    for pair in beliefs.windows(2) {
        let [a, b] = pair else { continue };
        if a.partition != b.partition || b.from < a.to {
            continue;
        }
        if a.end == BeliefEnd::Stopped {
            after_stop.push(b.from - a.to)
        } else {
            after_failure.push(b.from - a.to)
        }
    }
    after_stop.sort_unstable();
    after_failure.sort_unstable();
    (after_stop, after_failure)
}

/// All beliefs of all processes and the violations among them.
pub fn check_workers(processes: &[WorkerLog]) -> (Vec<Belief>, Vec<BeliefViolation>) {
    let (all, mut violations) = beliefs(processes);
    violations.extend(check_beliefs(&all));
    (all, violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_believers_at_one_instant_are_reported() {
        let check = |beliefs: &[(&'static str, u64, &'static str)]| {
            super::check_single_believer(5, beliefs.iter().copied())
        };
        assert_eq!(check(&[("t:0", 1, "a"), ("t:1", 2, "b")]), Ok(()));
        assert!(
            check(&[("t:0", 1, "a"), ("t:1", 2, "b"), ("t:0", 3, "b")])
                .is_err_and(|b| b.invariant == "one-believer")
        );
    }

    fn process(lines: &[&str], killed_at: Option<u64>) -> WorkerLog {
        WorkerLog { records: lines.iter().map(|l| l.parse().unwrap()).collect(), killed_at }
    }
    fn violations(processes: &[WorkerLog]) -> Vec<BeliefViolation> {
        check_workers(processes).1
    }
    fn ends(processes: &[WorkerLog]) -> Vec<(u64, BeliefEnd)> {
        beliefs(processes).0.iter().map(|b| (b.to, b.end)).collect()
    }

    #[test]
    fn handover_without_overlap_is_correct() {
        let a = process(
            &["lease 0 a 100", "grant 5 a t:0 1", "use 6 a t:0 1", "stop 20 a t:0 1"],
            None,
        );
        let b = process(&["lease 19 b 200", "grant 21 b t:0 2"], None);
        assert_eq!(violations(&[a.clone(), b.clone()]), vec![]);
        assert_eq!(times_without_owner(&beliefs(&[a, b]).0), (vec![1], vec![]));
    }

    #[test]
    fn overlap_is_reported() {
        let a = process(&["lease 0 a 100", "grant 5 a t:0 1", "stop 20 a t:0 1"], None);
        let b = process(&["lease 0 b 200", "grant 19 b t:0 2"], None);
        assert!(matches!(&violations(&[a, b])[..], [BeliefViolation::TwoOwners { .. }]));
    }

    #[test]
    fn overlap_with_an_earlier_long_belief_is_reported() {
        let a = process(&["grant 1 a t:0 1", "stop 100 a t:0 1"], None);
        let b = process(&["grant 2 b t:0 2", "stop 3 b t:0 2"], None);
        let c = process(&["grant 50 c t:0 3"], None);
        assert_eq!(violations(&[a, b, c]).len(), 2);
    }

    #[test]
    fn kill_and_lease_deadline_end_a_belief() {
        assert_eq!(
            ends(&[process(&["lease 0 a 100", "grant 5 a t:0 1"], Some(50))]),
            vec![(50, BeliefEnd::Killed)]
        );
        assert_eq!(
            ends(&[process(&["lease 0 a 100", "grant 5 a t:0 1"], None)]),
            vec![(100, BeliefEnd::Lapsed)]
        );
        assert_eq!(
            ends(&[process(
                &["lease 0 a 100", "grant 5 a t:0 1", "lease 90 a 190", "stop 150 a t:0 1"],
                None
            )]),
            vec![(150, BeliefEnd::Stopped)]
        );
        // The process was suspended beyond its deadline. The late stop and the late renewal change
        // nothing.
        let late = ["lease 0 a 100", "grant 5 a t:0 1", "stop 300 a t:0 1", "lease 310 a 410"];
        assert_eq!(ends(&[process(&late, None)]), vec![(100, BeliefEnd::Lapsed)]);
        // Without a known lease, only a stop or a kill ends a belief.
        assert_eq!(ends(&[process(&["grant 5 a t:0 1"], None)]), vec![(u64::MAX, BeliefEnd::Open)]);
    }

    #[test]
    fn use_after_the_deadline_extends_the_belief() {
        let a = process(
            &["lease 0 a 100", "grant 5 a t:0 1", "use 300 a t:0 1", "stop 301 a t:0 1"],
            None,
        );
        let b = process(&["lease 110 b 400", "grant 120 b t:0 2"], None);
        assert_eq!(ends(std::slice::from_ref(&a)), vec![(300, BeliefEnd::UsedAfter)]);
        assert!(matches!(&violations(&[a, b])[..], [BeliefViolation::TwoOwners { .. }]));
    }

    #[test]
    fn older_tokens_and_records_without_a_grant_are_reported() {
        let a = process(&["grant 1 a t:0 5", "stop 2 a t:0 5"], None);
        let b = process(&["grant 3 b t:0 5", "stop 4 b t:0 5"], None);
        assert!(matches!(&violations(&[a, b])[..], [BeliefViolation::TokenNotGreater { .. }]));
        assert!(matches!(
            &violations(&[process(&["use 3 b t:0 5"], None)])[..],
            [BeliefViolation::WithoutGrant { .. }]
        ));
        assert!(matches!(
            &violations(&[process(&["stop 3 b t:0 5"], None)])[..],
            [BeliefViolation::WithoutGrant { .. }]
        ));
    }

    #[test]
    fn partitions_are_checked_separately() {
        let a = process(&["grant 1 a t:0 9"], None);
        let b = process(&["grant 2 b t:1 3"], None);
        assert_eq!(violations(&[a, b]), vec![]);
    }
}
