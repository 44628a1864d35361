//! Records the calls of a run and their outcomes, to check them object by object at the end.

use super::{CallOutcome, Linearizability, Model, RecordedCall, STEPS, check};
use crate::{CheckResult, InvariantViolation, violation};
use std::{collections::BTreeMap, fmt::Debug, ops::AddAssign};

/// Whether a call to many objects affects this one.
type Which<K> = Box<dyn Fn(&K) -> bool + Send>;
enum Scope<K> {
    One(K),
    All(Which<K>),
}

/// The calls of a run to objects named by `K`. Times come from one clock, or are numbers that grow
/// with every event.
pub struct CallHistory<K, M: Model> {
    calls: Vec<(Scope<K>, RecordedCall<M::Op>, bool)>,
}
impl<K, M: Model> Default for CallHistory<K, M> {
    fn default() -> Self {
        CallHistory { calls: Vec::new() }
    }
}

/// Identifies a call, to set its outcome later. Until then the outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallId(usize);

impl<K: Ord + Clone + Debug, M: Model> CallHistory<K, M> {
    /// Records the start of a call.
    pub fn begin_call(&mut self, at: u64, object: K, op: M::Op) -> CallId {
        self.push(Scope::One(object), at, op)
    }
    /// Records a call that affects each object for which `which` is true.
    pub fn begin_call_for_all(
        &mut self,
        at: u64,
        which: impl Fn(&K) -> bool + Send + 'static,
        op: M::Op,
    ) -> CallId {
        self.push(Scope::All(Box::new(which)), at, op)
    }
    fn push(&mut self, scope: Scope<K>, invoked: u64, op: M::Op) -> CallId {
        self.calls.push((scope, RecordedCall { op, invoked, end: CallOutcome::Unknown }, true));
        CallId(self.calls.len() - 1)
    }
    /// The call took effect and returned at `at`.
    pub fn complete_call(&mut self, call: CallId, at: u64) {
        self.calls[call.0].1.end = CallOutcome::Returned(at);
    }
    /// The same, with a response that was not known at the start.
    pub fn complete_call_with(&mut self, call: CallId, at: u64, op: M::Op) {
        self.calls[call.0].1.op = op;
        self.complete_call(call, at);
    }
    /// The call was refused and had no effect.
    pub fn discard_call(&mut self, call: CallId) {
        self.calls[call.0].2 = false;
    }
    /// The call may take effect repeatedly.
    pub fn repeats(&mut self, call: CallId) {
        self.calls[call.0].1.end = CallOutcome::Repeats;
    }

    /// Checks all objects.
    pub fn check(&self) -> (Report, CheckResult) {
        self.check_within(STEPS)
    }
    /// The same with another limit of steps for each object.
    pub fn check_within(&self, steps: usize) -> (Report, CheckResult) {
        self.check_and_explain(steps, |object, _, _, why| InvariantViolation {
            invariant: "linearizable",
            details: format!("{object:?}: {why}"),
        })
    }
    /// The same with the caller's words for a violation. `explain` gets the object, its calls, the
    /// index of the call that no order explains, and the state of the search as text.
    pub fn check_and_explain(
        &self,
        steps: usize,
        explain: impl Fn(&K, &[RecordedCall<M::Op>], usize, &str) -> InvariantViolation,
    ) -> (Report, CheckResult) {
        let counted = || self.calls.iter().filter(|c| c.2);
        let mut by: BTreeMap<&K, Vec<RecordedCall<M::Op>>> = BTreeMap::new();
        for (scope, ..) in counted() {
            if let Scope::One(k) = scope {
                by.entry(k).or_default();
            }
        }
        let mut report = Report::default();
        let mut found: Option<InvariantViolation> = None;
        let objects: Vec<&K> = by.keys().copied().collect();
        for (scope, call, _) in counted() {
            match scope {
                Scope::One(k) => by.entry(k).or_default().push(call.clone()),
                Scope::All(which) => objects
                    .iter()
                    .filter(|k| which(k))
                    .for_each(|k| by.entry(k).or_default().push(call.clone())),
            }
        }
        for (object, calls) in by {
            report.objects += 1;
            report.calls += calls.len();
            report.unknown +=
                calls.iter().filter(|c| !matches!(c.end, CallOutcome::Returned(_))).count();
            match check::<M>(&calls, steps) {
                Linearizability::Linearizable => {}
                Linearizability::Undecided => {
                    report.undecided.push(format!("{object:?}, {} calls", calls.len()))
                }
                Linearizability::Not { call, why } => {
                    let at = if let CallOutcome::Returned(at) = calls[call].end {
                        at
                    } else {
                        calls[call].invoked
                    };
                    if report.broke.is_none_or(|b| at < b) {
                        report.broke = Some(at);
                        found = Some(explain(object, &calls, call, &why));
                    }
                }
            }
        }
        (report, found.map_or(Ok(()), |b| violation(b.invariant, b.details)))
    }
}

/// The extent of a check.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    pub objects: usize,
    pub calls: usize,
    /// The number of calls with an unknown outcome.
    pub unknown: usize,
    /// Objects for which the limit of steps was reached.
    pub undecided: Vec<String>,
    /// The time of the first response that no order explains.
    pub broke: Option<u64>,
}
impl AddAssign for Report {
    fn add_assign(&mut self, other: Report) {
        self.objects += other.objects;
        self.calls += other.calls;
        self.unknown += other.unknown;
        self.undecided.extend(other.undecided);
        self.broke = self.broke.into_iter().chain(other.broke).min();
    }
}
impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} objects, {} calls ({} with an unknown outcome), {} objects undecided",
            self.objects,
            self.calls,
            self.unknown,
            self.undecided.len()
        )?;
        if self.undecided.is_empty() {
            Ok(())
        } else {
            write!(f, ": {}", self.undecided.join("; "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::offsets::{OffsetOp, Offsets, Value},
        *,
    };

    fn set(token: u64, seq: u64, n: i64) -> OffsetOp {
        OffsetOp::Commit { token, seq, value: Value::of(n) }
    }

    #[test]
    fn objects_are_checked_separately() {
        let mut h: CallHistory<&str, Offsets> = CallHistory::default();
        for (at, place) in [(1, "a"), (2, "b")] {
            let call = h.begin_call(at * 10, place, set(1, 1, 7));
            h.complete_call(call, at * 10 + 1);
        }
        let gone = h.begin_call_for_all(30, |k| *k == "b", OffsetOp::Clear);
        h.complete_call(gone, 31);
        let refused = h.begin_call(32, "a", set(1, 2, 9));
        h.discard_call(refused);
        for (place, found) in [("a", Some(Value::of(7))), ("b", None)] {
            let call = h.begin_call(40, place, OffsetOp::Fetch { found: None });
            h.complete_call_with(call, 41, OffsetOp::Fetch { found });
        }
        let (report, verdict) = h.check();
        assert_eq!((verdict, report.objects, report.calls, report.unknown), (Ok(()), 2, 5, 0));
        let late = h.begin_call(50, "b", OffsetOp::Fetch { found: None });
        h.complete_call_with(late, 51, OffsetOp::Fetch { found: Some(Value::of(7)) });
        assert!(
            h.check()
                .1
                .is_err_and(|b| b.invariant == "linearizable" && b.details.contains("\"b\""))
        );
    }

    #[test]
    fn undecided_objects_are_reported() {
        let mut h: CallHistory<&str, Offsets> = CallHistory::default();
        for n in 0..4 {
            let call = h.begin_call(0, "a", set(1, n, 1));
            h.complete_call(call, 10);
        }
        let (report, verdict) = h.check_within(3);
        assert_eq!((report.undecided.len(), verdict), (1, Ok(())));
        assert!(report.to_string().ends_with("1 objects undecided: \"a\", 4 calls"), "{report}");
    }
}
