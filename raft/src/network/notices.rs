//! Lets entries carry the commit position.
//!
//! After every commit, openraft sends each follower a *notice*: a request without entries. The next
//! entry would wait for its response, and the follower would apply entries one by one. So a notice
//! waits briefly for a request that replaces it, and entries advance the position only in steps.
//!
//! This is safe because a follower may always be told a lower commit position. Heartbeats never
//! wait, because no request follows them in their stream.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout};

use crate::types::{LogId, TypeConfig};

type Append = AppendEntriesRequest<TypeConfig>;

/// How long a notice waits for the next request.
const NOTICE_DELAY: Duration = Duration::from_millis(5);
/// How often requests with entries advance the commit position.
const STEP_INTERVAL: Duration = Duration::from_millis(10);

pub fn merge(requests: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> {
    let merged = stream::unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;
        if request.entries.is_empty()
            && let Ok(Some(next)) = timeout(NOTICE_DELAY, requests.next()).await
        {
            request = next;
        }
        Some((request, requests))
    });
    let mut position = SentPosition::default();
    merged.map(move |request| position.hold_back(request, Instant::now()))
}

/// The commit position of the last step, and when it was sent.
#[derive(Default)]
struct SentPosition(Option<(Option<LogId>, Instant)>);

impl SentPosition {
    fn hold_back(&mut self, mut request: Append, now: Instant) -> Append {
        // The commit of the last entry causes another request, which makes up for this one.
        let more_follows = request.entries.last().map(|e| e.log_id) > request.leader_commit;
        match self.0 {
            Some((sent, at)) if more_follows && now < at + STEP_INTERVAL => {
                request.leader_commit = sent;
            }
            _ => self.0 = Some((request.leader_commit, now)),
        }
        request
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::types::{Entry, Vote};
    use futures_util::FutureExt;
    use openraft::{entry::RaftEntry, testing::log_id};

    fn append(entry: Option<u64>, commit: u64) -> Append {
        let id = |index| log_id::<TypeConfig>(1, 1, index);
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: entry.map(|index| Entry::new_blank(id(index))).into_iter().collect(),
            leader_commit: Some(id(commit)),
        }
    }

    #[tokio::test]
    async fn entries_replace_a_notice_but_the_last_notice_is_sent() {
        let requests = stream::iter([append(None, 1), append(Some(2), 1), append(None, 2)]);
        let sent = merge(requests.chain(stream::pending())).take(2);
        let sent = sent.map(|r| (r.entries.len(), r.leader_commit.unwrap().index));
        assert_eq!(sent.collect::<Vec<_>>().await, [(1, 1), (0, 2)]);
    }

    #[tokio::test]
    async fn a_heartbeat_does_not_wait() {
        assert_eq!(merge(stream::iter([append(None, 1)])).count().now_or_never(), Some(1));
    }

    #[test]
    fn the_position_is_held_back_only_briefly_and_only_if_more_follows() {
        let start = Instant::now();
        let mut position = SentPosition::default();
        for (ms, entry, commit, sent) in
            [(0, Some(2), 1, 1), (9, Some(3), 2, 1), (10, Some(4), 3, 3), (11, Some(5), 5, 5)]
        {
            let now = start + Duration::from_millis(ms);
            let request = position.hold_back(append(entry, commit), now);
            assert_eq!(request.leader_commit.unwrap().index, sent);
        }
    }
}
