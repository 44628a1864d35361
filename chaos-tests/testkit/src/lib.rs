//! Helpers that the tests of several crates share.

mod counts;
mod files;
mod ports;
mod wait;

use std::{io::Write, process::Command};

pub use counts::{Count, Counts};
pub use files::{source_files, workspace_root};
pub use ports::{reserve_address, reserve_ports};
pub use wait::{Attempt, PATIENCE, eventually, eventually_async, try_eventually};

/// Starts each line that [`skip`] prints.
pub const SKIPPED: &str = "SKIPPED: ";

/// Says that something is not tested, for example because a program is missing. An error if the
/// variable `BATON_NO_SKIPS` is set, as in CI.
pub fn skip(what: &str) -> Result<(), String> {
    if std::env::var_os("BATON_NO_SKIPS").is_some() {
        return Err(format!("{what}, and BATON_NO_SKIPS is set"));
    }
    // `cargo test` would hide the output of `eprintln!`.
    std::io::stderr().write_all(format!("{SKIPPED}{what}\n").as_bytes()).map_err(|e| e.to_string())
}

/// Removes what cargo has said about its package to the program that starts this command. `ring`
/// reads these variables: with others, cargo compiles it and everything that uses it again.
pub fn without_package(command: &mut Command) -> &mut Command {
    let is_of_package =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_of_package))
    {
        command.env_remove(name);
    }
    command
}

/// A deterministic random number generator (splitmix64). The field is its state, at first the seed.
///
/// Recorded digests depend on the sequence, so it must not change.
#[derive(Clone, Debug)]
pub struct Rng(pub u64);

impl Rng {
    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
    /// A number from 0 to `n` - 1, or 0 if `n` is 0.
    pub fn below(&mut self, n: u64) -> u64 {
        if n == 0 { 0 } else { self.bits() % n }
    }
    /// A number from `lo` to `hi`, both included.
    pub fn range(&mut self, lo: u64, hi: u64) -> u64 {
        lo + self.below(hi - lo + 1)
    }
    /// True with a probability of `n` in a million.
    pub fn ppm(&mut self, n: u64) -> bool {
        self.below(1_000_000) < n
    }
    /// True with a probability of `n` percent.
    pub fn pct(&mut self, n: u64) -> bool {
        self.below(100) < n
    }
    /// True with a probability of one in `n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
    /// One of `items`, or `None` if there are none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len() as u64) as usize)
    }
}
