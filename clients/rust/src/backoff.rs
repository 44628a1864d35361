//! The pauses between the attempts of a function that keeps failing.

use crate::random::entropy;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Backoff {
    pub first: Duration,
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff { first: Duration::from_secs(1), max: Duration::from_secs(10) }
    }
}

impl Backoff {
    /// The pause doubles with each failure in a row. Jitter shortens it by up to a fifth, so that
    /// partitions that failed together do not retry together.
    pub fn pause_after(self, failures: u32) -> Duration {
        let doublings = failures.saturating_sub(1).min(31);
        let pause = self.first.saturating_mul(1 << doublings).min(self.max);
        let thousandths = (entropy() % 200) as u32;
        pause - pause / 1_000 * thousandths
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn pauses_double_up_to_the_limit_and_jitter_only_shortens_them() {
        let minute = Backoff { max: Duration::from_secs(60), ..Backoff::default() };
        let usual = Backoff::default();
        for (backoff, failures, seconds) in
            [(usual, 1, 1), (usual, 4, 8), (usual, 5, 10), (usual, u32::MAX, 10), (minute, 7, 60)]
        {
            let full = Duration::from_secs(seconds);
            let pauses: BTreeSet<_> = (0..100).map(|_| backoff.pause_after(failures)).collect();
            assert!(pauses.len() > 1);
            assert!(pauses.iter().all(|pause| (full / 5 * 4..=full).contains(pause)), "{pauses:?}");
        }
    }
}
