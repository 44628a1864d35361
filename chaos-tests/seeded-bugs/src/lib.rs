//! Switches for seeded bugs: wrong behavior that the simulations must detect.
//!
//! Product code has no switches. The patches in `patches/` add them to a copy of the workspace,
//! which `cargo xtask bugs` builds.

mod elsewhere;
mod in_core;

use std::{cell::Cell, sync::LazyLock};

thread_local! {
    static BUG: Cell<u8> = const { Cell::new(0) };
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

/// The bug that is on in every thread, from the environment variable `SEEDED_BUG`.
static EVERYWHERE: LazyLock<u8> =
    LazyLock::new(|| std::env::var("SEEDED_BUG").ok().and_then(|n| n.parse().ok()).unwrap_or(0));

/// Turns one bug on in this thread; 0 turns it off.
pub fn set(bug: u8) {
    BUG.set(bug);
    REACHED.set(0);
}

/// Whether bug `number` is on. Counts how often an active bug is reached.
pub fn on(number: u8) -> bool {
    let hit = BUG.get() == number || *EVERYWHERE == number;
    if hit {
        REACHED.set(REACHED.get() + 1);
    }
    hit
}

/// How often the active bug was reached in this thread.
pub fn reached() -> u64 {
    REACHED.get()
}

/// A seeded bug and what must detect it.
pub struct SeededBug {
    pub number: u8,
    /// What goes wrong.
    pub what: &'static str,
    /// The rule of `docs/internals/safety.md` that it breaks.
    pub rule: u8,
    pub found_by: FoundBy,
}

/// The test layer that must detect a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundBy {
    /// The simulation of the core, by one of these invariants (`docs/internals/invariants.md`).
    Core(&'static [&'static str]),
    /// The simulated cluster, by one of these invariants.
    Cluster(&'static [&'static str]),
    /// The simulation of rewound disks.
    Rewinds,
    /// A default run of `baton stress`, by this invariant.
    Stress(&'static str),
    /// A test target of a package, which fails with `SEEDED_BUG` set. `lib`: the unit tests.
    /// A filter for test names may follow the target, after a space.
    Test { package: &'static str, target: &'static str },
}

/// One bug for each rule that a test layer guards.
pub fn all() -> impl Iterator<Item = &'static SeededBug> {
    in_core::BUGS.iter().chain(elsewhere::BUGS)
}

/// The bug with this number.
pub fn find(number: u8) -> Option<&'static SeededBug> {
    all().find(|b| b.number == number)
}
