//! The fixed times that decide where a partition goes, in ms. They run on the leader's clock, and
//! start again under a new leader, unless they say otherwise.
//!
//! Elsewhere are `GIVEN_UP_MS` in `types/statements.rs`, which a lower layer needs, the times of
//! `load`, which are part of its measurement, and the backoff of `schedule_retry`.

use crate::types::ids::Millis;

/// The longest time between two heartbeats of a library.
pub const POLL_MS: Millis = 2_500;
/// The pause before a first retry. A give-up that long after the first report follows a retry.
pub const RETRY_MS: Millis = 1_000;
/// The time between two reviews of a group that has trouble. A review computes no target.
pub const REVIEW_MS: Millis = 1_000;
/// The least time between two targets for partitions that fail or recover one after another.
pub const SETTLE_MS: Millis = 30_000;
/// A failure or a postponement needs attention after this time. A single error is forgotten sooner.
pub const FAILING_MS: Millis = 10_000;
/// A handler has succeeded once it has run this much longer than the one that failed, and no failure
/// counts as over any sooner. A member is proven when its heartbeats span this time. It is two
/// heartbeats, so that bad news has had time to arrive.
pub const PROOF_MS: Millis = 2 * POLL_MS;
/// A handler that has run for this time has started, whatever happens later. The libraries reset
/// their count of failures then. The age of a grant is measured on the wall clock.
pub const START_MS: Millis = 60_000;
/// A failure is over on the next owner after this time at the latest. A failure can take a minute,
/// and so can the next report of a library that only gives up.
pub const RECOVERY_MAX_MS: Millis = 75_000;
/// A partition that every member has given up stays with each for at least this long, so that it
/// moves at most twice a minute.
pub const TURN_MS: Millis = 30_000;
/// Failures that begin within this time can have a common cause.
pub const TOGETHER_MS: Millis = 60_000;
/// A member is in doubt for this long for each failure that counts against it, so that a worse
/// member is tried less often. For give-ups, it runs in the shard's time.
pub const DOUBT_MS: Millis = 60_000;
/// Strikes are forgotten this long after the key's last strike or suspension. Kubernetes restarts a
/// crashing pod at least twice in that time.
pub const STRIKES_MS: Millis = 600_000;
/// The length of a key's first, second and later automatic suspensions, on the wall clock. The first
/// is short because the key may be innocent.
pub const SUSPENSIONS_MS: [Millis; 3] = [60_000, 240_000, 960_000];
/// A group whose last member has crashed needs attention for a day, on the wall clock. After that,
/// it has probably been shut down on purpose.
pub const ABANDONED_MS: Millis = 86_400_000;

// A single error ends before it needs attention.
const _: () = assert!(RETRY_MS + PROOF_MS + POLL_MS < FAILING_MS);
