//! Heartbeat responses to a member never go back.
//!
//! The value is a register that only the coordinator writes and only forward. All calls are reads,
//! so no search is needed: a call that starts after another has returned must not return less.

use crate::{CheckResult, violation};
use std::{collections::BTreeMap, fmt::Debug};

/// The greatest response so far for each object, for example (assignment revision, epoch) of a
/// member.
#[derive(Clone, Debug)]
pub struct Monotone<K, V>(BTreeMap<K, V>);
impl<K, V> Default for Monotone<K, V> {
    fn default() -> Self {
        Monotone(BTreeMap::new())
    }
}

/// The greatest response at the time when a call started.
#[derive(Clone, Debug)]
pub struct Floor<V>(Option<V>);
impl<V> Default for Floor<V> {
    fn default() -> Self {
        Floor(None)
    }
}

impl<K: Ord + Clone + Debug, V: Ord + Clone + Debug> Monotone<K, V> {
    /// Call this when a request starts; [`Self::answered`] needs the result.
    pub fn ask(&self, object: &K) -> Floor<V> {
        Floor(self.0.get(object).cloned())
    }
    /// Checks a response.
    pub fn answered(&mut self, object: &K, asked: &Floor<V>, found: V) -> CheckResult {
        if asked.0.as_ref().is_some_and(|floor| found < *floor) {
            return violation(
                "linearizable",
                format!(
                    "{object:?}: a response has {found:?}, but an earlier one had {:?}",
                    asked.0
                ),
            );
        }
        if self.0.get(object).is_none_or(|v| *v < found) {
            self.0.insert(object.clone(), found);
        }
        Ok(())
    }
    /// Forgets objects, for example the members of a deleted group.
    pub fn forget(&mut self, which: impl Fn(&K) -> bool) {
        self.0.retain(|k, _| !which(k));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_requests_never_return_less() {
        let mut m: Monotone<&str, u64> = Monotone::default();
        let (first, second) = (m.ask(&"m"), m.ask(&"m"));
        assert_eq!((m.answered(&"m", &second, 5), m.answered(&"m", &first, 3)), (Ok(()), Ok(())));
        let later = m.ask(&"m");
        assert_eq!(m.answered(&"m", &later, 5), Ok(()));
        assert!(m.answered(&"m", &later, 4).is_err_and(|b| b.invariant == "linearizable"));
        assert_eq!(m.answered(&"other", &m.ask(&"other"), 1), Ok(()));
        m.forget(|k| *k == "m");
        assert_eq!(m.answered(&"m", &m.ask(&"m"), 1), Ok(()));
    }
}
