//! How often Baton asks the upstream for all its topics.

use std::time::Duration;

/// In a large cluster a request takes long. Baton waits this many times as long for the next one.
const REST: u32 = 50;
/// Far more than the answer costs: a request that takes longer was delayed by something else.
const REST_MAX_PER_PARTITION: Duration = Duration::from_millis(1);

/// Keeps the load on the upstream low. A broker that is slow for another reason than its size, such
/// as a garbage collection, must not hide new topics from groups for minutes.
#[derive(Debug, Default)]
pub struct Pace {
    /// How long the previous request took.
    previous: Duration,
}

impl Pace {
    /// The pause after a request that `took` this long for so many partitions.
    pub fn pause(&mut self, took: Duration, partitions: usize) -> Duration {
        let usual = took.min(std::mem::replace(&mut self.previous, took));
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        (usual * REST).min(REST_MAX_PER_PARTITION * partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses_ms<const N: usize>(partitions: usize, took_ms: [u64; N]) -> [u128; N] {
        let mut pace = Pace::default();
        took_ms.map(|ms| pace.pause(Duration::from_millis(ms), partitions).as_millis())
    }

    #[test]
    fn one_slow_answer_does_not_lengthen_the_pause_of_a_large_cluster() {
        assert_eq!(pauses_ms(100_000, [200, 200, 4_000, 200]), [0, 10_000, 10_000, 10_000]);
    }

    #[test]
    fn a_small_cluster_is_asked_often_even_if_it_is_always_slow() {
        assert_eq!(pauses_ms(300, [2_000; 3]), [0, 300, 300]);
    }
}
