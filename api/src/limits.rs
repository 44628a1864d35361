//! Limits of requests.

use std::time::Duration;

/// Maximum size of a request body in bytes.
pub const BODY_MAX: usize = 1 << 20;
/// The same for a heartbeat or a layout with a `content-length`. They can list every partition.
pub const LARGE_BODY_MAX: usize = 8 << 20;
/// The same for keys: 100,000 names of the maximum length, with room for escapes.
pub const KEYS_BODY_MAX: usize = 64 << 20;
/// Maximum size of the request headers in bytes.
pub const HEADERS_MAX: usize = 16 << 10;
/// Number of items on a page of a list.
pub const PAGE_MAX: usize = 1_000;
/// Default of `timeout_ms`.
pub const TIMEOUT_MS: u64 = 5_000;
/// The time limit of a large read, which may wait for the leader's other large reads.
pub const LARGE_READ_TIMEOUT_MS: u64 = 20_000;
/// Longer values of `timeout_ms` are reduced to this.
pub const TIMEOUT_MS_MAX: u64 = 30_000;
/// The longest wait of any long poll. Operators set their proxies' timeouts by it.
pub const WAIT_MS_MAX: u64 = 10_000;

/// Returns the budget of a request in ms, after which no node starts to process it, and the time
/// limit of the response, which is the budget plus the long poll.
pub fn time_limits(timeout_ms: Option<u64>, wait_ms: u64) -> (u64, Duration) {
    let budget = timeout_ms.unwrap_or(TIMEOUT_MS).clamp(1, TIMEOUT_MS_MAX);
    (budget, Duration::from_millis(budget + wait_ms.min(WAIT_MS_MAX)))
}
