//! The verdict that ends a run with real processes.

use crate::InvariantViolation;
use std::fmt;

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
    pub violations: Vec<InvariantViolation>,
    /// Why the run cannot pass, even without a violation.
    pub doubts: Vec<String>,
}

impl Summary {
    pub fn verdict(&self) -> Verdict {
        if !self.violations.is_empty() {
            Verdict::Violated
        } else if !self.doubts.is_empty() {
            Verdict::Inconclusive
        } else {
            Verdict::Passed
        }
    }

    fn count(&self, invariants: &[&str]) -> usize {
        self.violations.iter().filter(|found| invariants.contains(&found.invariant)).count()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = self.unit;
        writeln!(f, "{:>8}  faults", self.faults)?;
        writeln!(f, "{:>8}  grants of a {unit}", self.grants)?;
        writeln!(f, "{:>8}  acknowledged commits", self.commits)?;
        writeln!(f, "{:>8}  times a {unit} had two owners", self.count(&["one-believer"]))?;
        writeln!(f, "{:>8}  fencing tokens out of order", self.count(&["fencing"]))?;
        let lost = self.count(&["durable", "linearizable"]);
        writeln!(f, "{lost:>8}  lost commits or stale reads")?;
        for violation in self.violations.iter().take(LISTED_MAX) {
            writeln!(f, "violation: {violation}")?;
        }
        if self.violations.len() > LISTED_MAX {
            writeln!(f, "and {} more", self.violations.len() - LISTED_MAX)?;
        }
        for doubt in &self.doubts {
            writeln!(f, "incomplete: {doubt}")?;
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
        summary.doubts.push("interrupted".into());
        assert_eq!(summary.verdict().exit_code(), 1);
        let violation = InvariantViolation { invariant: "one-believer", details: "a, b".into() };
        summary.violations = vec![violation; 12];
        assert_eq!(summary.verdict().exit_code(), 3);
        let text = summary.to_string();
        assert!(text.contains(" 12  times a key had two owners\n       0  fencing"), "{text}");
        assert!(text.ends_with("and 2 more\nincomplete: interrupted\nverdict: violated"), "{text}");
    }
}
