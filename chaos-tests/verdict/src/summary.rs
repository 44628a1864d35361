//! The verdict that ends a run with real processes.

use crate::InvariantViolation;
use std::{collections::BTreeSet, fmt};

/// The text lists at most this many violations.
const LISTED_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    /// Nothing was violated, but the run did not test enough to pass.
    Inconclusive,
    Violated,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Inconclusive => "inconclusive",
            Verdict::Violated => "violated",
        }
    }

    pub fn exit_code(self) -> u8 {
        match self {
            Verdict::Passed => 0,
            Verdict::Inconclusive => 1,
            Verdict::Violated => 3,
        }
    }
}

/// What a run did and found.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// What the workers own: `key` or `partition`.
    pub unit: &'static str,
    pub faults: u64,
    pub grants: u64,
    pub commits: u64,
    /// The details of a violation that concerns one key have the form `KEY: sentence`.
    pub violations: Vec<InvariantViolation>,
    /// Why the run cannot pass, even without a violation.
    pub incomplete: Vec<String>,
    /// The lines above the verdict.
    pub headlines: Vec<String>,
}

impl Summary {
    pub fn verdict(&self) -> Verdict {
        if !self.violations.is_empty() {
            Verdict::Violated
        } else if !self.incomplete.is_empty() {
            Verdict::Inconclusive
        } else {
            Verdict::Passed
        }
    }

    /// The number of keys that violate one of these invariants. A check reports only the first of
    /// a key's lost commits, so the number of violations would mean nothing.
    fn count_keys(&self, invariants: &[&str]) -> usize {
        let keys: BTreeSet<&str> = self
            .violations
            .iter()
            .filter(|found| invariants.contains(&found.invariant))
            .map(|found| found.details.rsplit_once(": ").map_or(&*found.details, |(key, _)| key))
            .collect();
        keys.len()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = self.unit;
        writeln!(f, "{:>8}  faults injected", self.faults)?;
        writeln!(f, "{:>8}  grants of a {unit}", self.grants)?;
        writeln!(f, "{:>8}  acknowledged commits", self.commits)?;
        for (invariants, what) in [
            (&["one-believer"][..], "a second owner"),
            (&["fencing"], "an old fencing token granted or accepted"),
            (&["durable", "linearizable"], "a lost commit or stale read"),
        ] {
            writeln!(f, "{:>8}  {unit}s with {what}", self.count_keys(invariants))?;
        }
        for violation in self.violations.iter().take(LISTED_MAX) {
            writeln!(f, "violation: {}", violation.details)?;
        }
        if self.violations.len() > LISTED_MAX {
            writeln!(f, "violations not listed: {}", self.violations.len() - LISTED_MAX)?;
        }
        for reason in &self.incomplete {
            writeln!(f, "incomplete: {reason}")?;
        }
        for headline in &self.headlines {
            writeln!(f, "{headline}")?;
        }
        write!(f, "verdict: {}", self.verdict().name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_outweighs_a_doubt() {
        let mut summary = Summary { unit: "key", ..Summary::default() };
        assert_eq!(summary.verdict().exit_code(), 0);
        summary.incomplete.push("interrupted".into());
        assert_eq!(summary.verdict().exit_code(), 1);
        let violation = InvariantViolation { invariant: "one-believer", details: "k: a, b".into() };
        summary.violations = vec![violation; 12];
        assert_eq!(summary.verdict().exit_code(), 3);
        let text = summary.to_string();
        assert!(text.ends_with("listed: 2\nincomplete: interrupted\nverdict: violated"), "{text}");
    }

    #[test]
    fn a_key_counts_once_however_many_checks_report_it() {
        let violations = [("durable", "k: x"), ("linearizable", "k: y"), ("durable", "l: x")]
            .map(|(invariant, details)| InvariantViolation { invariant, details: details.into() });
        let summary = Summary { unit: "key", violations: violations.into(), ..Summary::default() };
        let text = summary.to_string();
        assert!(text.contains(" 0  keys with a second owner\n"), "{text}");
        assert!(text.contains(" 2  keys with a lost commit or stale read\n"), "{text}");
    }
}
