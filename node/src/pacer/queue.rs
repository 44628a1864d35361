//! The order in which waiting work is admitted.

use super::Deferrable;
use baton_coordinator::types::ids::GroupId;
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::oneshot;

/// Resolves when the work is admitted.
pub type Turn = oneshot::Receiver<()>;

/// One queue for each kind of work. They take turns.
#[derive(Debug, Default)]
pub struct Queues {
    kinds: [Queue; Deferrable::KINDS.len()],
    last_kind: usize,
}

/// Work that was refused or dropped stays until it reaches an end of its group's line. Every wait
/// has a limit, so only the arrivals within that limit are kept.
#[derive(Debug, Default)]
struct Queue {
    /// The groups that have a line, the next one first.
    groups: VecDeque<GroupId>,
    lines: BTreeMap<GroupId, VecDeque<Waiter>>,
}

#[derive(Debug)]
struct Waiter {
    cost: usize,
    turn: oneshot::Sender<()>,
}

impl Queues {
    pub fn push(&mut self, work: Deferrable, group: &GroupId) -> Turn {
        let queue = &mut self.kinds[work.kind()];
        let line = queue.lines.entry(group.clone()).or_insert_with(|| {
            queue.groups.push_back(group.clone());
            VecDeque::new()
        });
        while line.pop_front_if(|waiter| waiter.turn.is_closed()).is_some() {}
        let (turn, receiver) = oneshot::channel();
        line.push_back(Waiter { cost: work.cost(), turn });
        receiver
    }

    #[cfg(test)]
    pub fn kept(&self) -> usize {
        self.kinds.iter().flat_map(|queue| queue.lines.values()).map(VecDeque::len).sum()
    }

    /// Returns false if no join waits.
    pub fn admit_join(&mut self) -> bool {
        self.kinds[Deferrable::Join.kind()].admit_next(false).is_some()
    }

    /// Admits the next work and returns its cost. None: nothing waits.
    pub fn admit_next(&mut self, skips_joins: bool) -> Option<usize> {
        (0..self.kinds.len()).find_map(|_| {
            self.last_kind = (self.last_kind + 1) % self.kinds.len();
            if skips_joins && self.last_kind == Deferrable::Join.kind() {
                return None;
            }
            // A connection is wasted unless its client also has time for a request. In order of
            // arrival, a long line would serve only clients that are about to give up.
            let newest_first = self.last_kind == Deferrable::Connection { has_tls: true }.kind();
            self.kinds[self.last_kind].admit_next(newest_first)
        })
    }
}

impl Queue {
    fn admit_next(&mut self, newest_first: bool) -> Option<usize> {
        loop {
            let group = self.groups.front()?;
            let line = self.lines.get_mut(group)?;
            let waiter = if newest_first { line.pop_back() } else { line.pop_front() }?;
            let is_admitted = waiter.turn.send(()).is_ok();
            if line.is_empty() {
                self.lines.remove(group);
                self.groups.pop_front();
            } else if is_admitted {
                self.groups.rotate_left(1);
            }
            if is_admitted {
                return Some(waiter.cost);
            }
        }
    }
}
