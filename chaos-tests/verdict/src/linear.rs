//! A linearizability checker. It searches for one order of all calls to an object that explains
//! every response and in which a call that had returned precedes every call that started later.
//!
//! **Algorithm:** the search of Wing and Gong with the improvements by Lowe. It walks the history
//! forward and keeps the *set* of possible configurations: the state and the calls that took effect
//! before they returned. A call takes effect as late as possible. When no call is open, only states
//! are left, usually one. Objects are checked separately, because a history is linearizable if the
//! history of each object is.
//!
//! **Unknown outcomes:** a call without a definite response may take effect at any later time, or
//! never. Such calls stay open until the end of the history, and existing checkers become slow or
//! do not accept them. Here every object is a register: a call reads or writes it as a whole. An
//! open write therefore only matters directly before a call that the state does not explain; at any
//! other time the next write would hide it.
//!
//! **Shortcuts** that do not change the result: a read that matches the state takes effect at once.
//! Of equal open calls, the one that returns first takes effect first.
//!
//! The number of steps is limited. A history that needs more is `Undecided`, which is reported and
//! never counts as correct.

pub mod groups;
pub mod history;
pub mod monotone;
pub mod offsets;
pub mod settings;
pub mod topics;

pub use history::{CallHistory, Report};

use crate::seconds;
use std::{collections::BTreeSet, fmt::Debug};

/// An object and the effect of calls on its state. Every operation either reads or writes the whole
/// state.
pub trait Model {
    type State: Clone + Ord + Debug;
    /// A call, with the response if it is known.
    type Op: Clone + PartialEq + Debug;
    fn initial() -> Self::State;
    /// The state after the operation, or `None` if the operation is impossible in this state.
    fn step(state: &Self::State, op: &Self::Op) -> Option<Self::State>;
    /// Whether the operation leaves the state unchanged.
    fn is_read(op: &Self::Op) -> bool;
    /// Whether `write`, directly before `call`, may make `call` possible. This only reduces the
    /// search.
    fn explains(write: &Self::Op, call: &Self::Op) -> bool;
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// It took effect once, before this time.
    Returned(u64),
    /// It takes effect once at any later time, or never.
    Unknown,
    /// It takes effect any number of times.
    Repeats,
}

/// One call to one object.
#[derive(Clone, Debug)]
pub struct RecordedCall<O> {
    pub op: O,
    pub invoked: u64,
    pub end: CallOutcome,
}

/// The result of [`check`].
#[derive(Clone, Debug, PartialEq)]
pub enum Linearizability {
    Linearizable,
    /// No order explains the call with this index.
    Not {
        call: usize,
        why: String,
    },
    /// The limit of steps was reached.
    Undecided,
}

/// The default limit of search steps for one object.
pub const STEPS: usize = 200_000;

/// A configuration: the state, the open calls that have taken effect, and the calls with an unknown
/// outcome that have.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Config<S> {
    state: S,
    done: Vec<u32>,
    used: Vec<u32>,
}

/// Checks the history of one object. The calls may be in any order. Two calls that touch at one
/// instant overlap.
pub fn check<M: Model>(calls: &[RecordedCall<M::Op>], steps: usize) -> Linearizability {
    // At equal times, calls start before others return: they overlap.
    let mut events: Vec<(u64, bool, u32)> = Vec::new();
    for (n, c) in calls.iter().enumerate() {
        let answered = matches!(c.end, CallOutcome::Returned(_));
        // A read without a response proves nothing.
        if answered || !M::is_read(&c.op) {
            events.push((c.invoked, false, n as u32));
        }
        if let CallOutcome::Returned(at) = c.end {
            events.push((at.max(c.invoked), true, n as u32));
        }
    }
    events.sort_unstable();
    let mut search = Search::<M> { calls, open: BTreeSet::new(), unknown: Vec::new(), left: steps };
    let mut configs =
        BTreeSet::from([Config { state: M::initial(), done: Vec::new(), used: Vec::new() }]);
    for (_, returns, n) in events {
        match (returns, calls[n as usize].end) {
            (false, CallOutcome::Returned(_)) => {
                search.open.insert(n);
            }
            (false, _) => search.unknown.push(n),
            (true, _) => {
                let Some(next) = search.returned(&configs, n) else {
                    return Linearizability::Undecided;
                };
                if next.is_empty() {
                    return Linearizability::Not {
                        call: n as usize,
                        why: search.describe_failure(&configs, n),
                    };
                }
                search.open.remove(&n);
                configs = next;
            }
        }
    }
    Linearizability::Linearizable
}

struct Search<'a, M: Model> {
    calls: &'a [RecordedCall<M::Op>],
    /// Calls that have started and will return later.
    open: BTreeSet<u32>,
    /// Calls that have started and have an unknown outcome.
    unknown: Vec<u32>,
    left: usize,
}

impl<M: Model> Search<'_, M> {
    /// The configurations after the return of call `n`, which has taken effect by then. `None` if
    /// the limit is reached.
    fn returned(
        &mut self,
        configs: &BTreeSet<Config<M::State>>,
        n: u32,
    ) -> Option<BTreeSet<Config<M::State>>> {
        let (mut after, mut seen, mut todo) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        todo.extend(configs.iter().cloned());
        while let Some(c) = todo.pop() {
            self.left = self.left.checked_sub(1)?;
            if let Ok(at) = c.done.binary_search(&n) {
                let mut c = c;
                c.done.remove(at);
                after.insert(c);
                continue;
            }
            if !seen.insert(c.clone()) {
                continue;
            }
            let open: Vec<u32> =
                self.open.iter().copied().filter(|k| c.done.binary_search(k).is_err()).collect();
            let calls = self.calls;
            let op = |k: u32| &calls[k as usize].op;
            let matching_reads: Vec<u32> = open
                .iter()
                .copied()
                .filter(|k| M::is_read(op(*k)) && M::step(&c.state, op(*k)).is_some())
                .collect();
            if !matching_reads.is_empty() {
                let mut done = [c.done, matching_reads].concat();
                done.sort_unstable();
                todo.push(Config { done, ..c });
                continue;
            }
            let end = |k: u32| {
                if let CallOutcome::Returned(at) = calls[k as usize].end {
                    (at, k)
                } else {
                    (u64::MAX, k)
                }
            };
            // Of equal calls, the one that returns now takes effect first.
            let waits = |k: u32| {
                k != n
                    && open
                        .iter()
                        .any(|o| *o != k && op(*o) == op(k) && (*o == n || end(*o) < end(k)))
            };
            for k in open.iter().copied().filter(|k| !waits(*k)) {
                self.take(&c, k, &mut todo)?;
            }
        }
        Some(after)
    }

    /// Adds the configurations in which call `k` takes effect next. If the state does not explain
    /// the call, one or two writes with an unknown outcome take effect before it. `None` if the
    /// limit is reached.
    fn take(
        &mut self,
        c: &Config<M::State>,
        k: u32,
        todo: &mut Vec<Config<M::State>>,
    ) -> Option<()> {
        let calls = self.calls;
        let op = |n: u32| &calls[n as usize].op;
        let mut push = |state: M::State, taken: &[u32]| {
            let (mut done, mut used) = (c.done.clone(), c.used.clone());
            if let Err(at) = done.binary_search(&k) {
                done.insert(at, k);
            }
            for u in taken.iter().filter(|u| calls[**u as usize].end == CallOutcome::Unknown) {
                if let Err(at) = used.binary_search(u) {
                    used.insert(at, *u);
                }
            }
            todo.push(Config { state, done, used });
        };
        if let Some(state) = M::step(&c.state, op(k)) {
            push(state, &[]);
            return Some(());
        }
        let free = |u: &u32| c.used.binary_search(u).is_err();
        let unknown = &self.unknown;
        let mut left = self.left.checked_sub(unknown.len() / 64)?;
        for w in unknown.iter().copied().filter(|w| M::explains(op(*w), op(k)) && free(w)) {
            left = left.checked_sub(1)?;
            if let Some(s) = M::step(&c.state, op(w)) {
                if let Some(state) = M::step(&s, op(k)) {
                    push(state, &[w]);
                }
                continue;
            }
            for u in unknown.iter().copied().filter(|u| M::explains(op(*u), op(w)) && free(u)) {
                left = left.checked_sub(1)?;
                let both = M::step(&c.state, op(u))
                    .and_then(|s| M::step(&s, op(w)))
                    .and_then(|s| M::step(&s, op(k)));
                if let Some(state) = both {
                    push(state, &[u, w]);
                }
            }
        }
        self.left = left;
        Some(())
    }

    fn describe_failure(&self, configs: &BTreeSet<Config<M::State>>, n: u32) -> String {
        let states: BTreeSet<String> =
            configs.iter().take(4).map(|c| format!("{:?}", c.state)).collect();
        let others: Vec<String> = self
            .open
            .iter()
            .filter(|k| **k != n)
            .take(6)
            .map(|k| format!("{:?}", self.calls[*k as usize].op))
            .collect();
        let unknown: Vec<String> = self
            .unknown
            .iter()
            .rev()
            .take(6)
            .map(|k| format!("{:?}", self.calls[*k as usize].op))
            .collect();
        let c = &self.calls[n as usize];
        let end = if let CallOutcome::Returned(at) = c.end { at } else { 0 };
        format!(
            "no order explains {:?} (from {} to {}): the state before it is {}; other open calls: \
             [{}]; calls with an unknown outcome, newest first: [{}]",
            c.op,
            seconds(c.invoked),
            seconds(end),
            states.into_iter().collect::<Vec<_>>().join(" or "),
            others.join(", "),
            unknown.join(", ")
        )
    }
}

#[cfg(test)]
#[path = "linear_tests.rs"]
mod tests;
