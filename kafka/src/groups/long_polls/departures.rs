//! The order in which members with long polls learn that their group has another leader.
//!
//! Each of them then looks for its coordinator and connects to it. Thousands that do so at the same
//! moment keep all other groups waiting, so the members of a group get the news one after another.

use super::locked;
use baton_coordinator::types::ids::GroupId;
use baton_node::LongPoll;
use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// The time between two members of a group: 10,000 leave in 2 s.
const GAP: Duration = Duration::from_micros(200);

/// The next free turn of each group whose members are leaving.
#[derive(Debug, Default)]
pub struct Departures(Mutex<BTreeMap<GroupId, Instant>>);

impl Departures {
    /// Delays the refusal of a heartbeat, at most until its long poll ends.
    pub async fn wait_for_turn(&self, group: &str, arrived: Instant, mut long_poll: LongPoll) {
        let latest = arrived + Duration::from_millis(long_poll.for_ms);
        let wait = self.take_turn(group, Instant::now(), latest);
        if !wait.is_zero() {
            let _ = timeout(wait, long_poll.is_over.wait_for(|is_over| *is_over)).await;
        }
    }

    /// How long one more member of the group has to wait. It takes no turn after `latest`, because
    /// its client would give up.
    fn take_turn(&self, group: &str, now: Instant, latest: Instant) -> Duration {
        let mut turns = locked(&self.0);
        turns.retain(|_, next| *next > now);
        let next = turns.entry(group.into()).or_insert(now);
        let turn = latest.min(*next);
        *next += GAP;
        turn.saturating_duration_since(now)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn another_request_ends_the_wait() {
        let (departures, now) = (Departures::default(), Instant::now());
        locked(&departures.0).insert("large".into(), now + Duration::from_secs(3_600));
        let (interrupted, is_over) = tokio::sync::watch::channel(false);
        let long_poll = LongPoll { for_ms: 3_600_000, is_over };
        let mut waiting = Box::pin(departures.wait_for_turn("large", now, long_poll));
        assert!(timeout(Duration::from_millis(20), &mut waiting).await.is_err());
        interrupted.send_replace(true);
        assert!(timeout(Duration::from_secs(60), waiting).await.is_ok());
    }

    #[test]
    fn members_wait_only_for_those_of_their_own_group() {
        let (departures, now) = (Departures::default(), Instant::now());
        let late = now + 1_000 * GAP;
        let waits = [(); 3].map(|()| departures.take_turn("large", now, late));
        assert_eq!(waits, [Duration::ZERO, GAP, 2 * GAP]);
        assert_eq!(departures.take_turn("small", now, late), Duration::ZERO);
        assert_eq!(departures.take_turn("large", now, now + GAP), GAP, "it would give up");
        assert_eq!(departures.take_turn("large", now + 4 * GAP, late), Duration::ZERO);
        assert_eq!(locked(&departures.0).len(), 1, "the small group is forgotten");
    }
}
