//! Lets entries carry the commit position.
//!
//! After every commit, openraft sends each follower a *notice*: a request without entries. The next
//! entry would wait for its response, and the follower would apply entries one by one. So a notice
//! waits briefly for a request that replaces it, and entries advance the position only in steps.
//! Both apply only to entries that are proposed with [`CommitNotice::Deferred`].
//!
//! This is safe because a follower may always be told a lower commit position. Heartbeats never
//! wait, because each is the first request of its stream.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::{EntryPayload, raft::AppendEntriesRequest};
use tokio::time::{Instant, timeout};

use crate::types::{CommitNotice, Entry, LogId, TypeConfig};

type Append = AppendEntriesRequest<TypeConfig>;

/// How long a notice waits for the next request.
const NOTICE_DELAY: Duration = Duration::from_millis(5);
/// How often requests with entries advance the commit position.
const STEP_INTERVAL: Duration = Duration::from_millis(10);

pub fn merge(requests: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> {
    stream::unfold((requests.fuse(), Sent::default()), |(mut requests, mut sent)| async move {
        let mut request = requests.next().await?;
        if request.entries.is_empty()
            && sent.may_defer()
            && let Ok(Some(next)) = timeout(NOTICE_DELAY, requests.next()).await
        {
            request = next;
        }
        Some((sent.hold_back(request, Instant::now()), (requests, sent)))
    })
}

/// What one stream has sent to its follower.
#[derive(Default)]
struct Sent {
    /// The commit position of the last step, and when it was sent.
    step: Option<(Option<LogId>, Instant)>,
    /// The last entry that may need an immediate notice.
    urgent: Option<LogId>,
}

impl Sent {
    fn may_defer(&self) -> bool {
        self.step.is_some_and(|(position, _)| position >= self.urgent)
    }

    fn hold_back(&mut self, mut request: Append, now: Instant) -> Append {
        if let Some(entry) = request.entries.iter().rfind(|entry| !is_deferred(entry)) {
            self.urgent = Some(entry.log_id);
        } else if self.step.is_none() {
            // The entries of earlier streams are unknown.
            self.urgent = request.prev_log_id;
        }
        // The commit of the last entry causes another request, which makes up for this one.
        let more_follows = request.entries.last().map(|e| e.log_id) > request.leader_commit;
        match self.step {
            Some((sent, at)) if more_follows && self.may_defer() && now < at + STEP_INTERVAL => {
                request.leader_commit = sent;
            }
            _ => self.step = Some((request.leader_commit, now)),
        }
        request
    }
}

fn is_deferred(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(p) if p.notice == CommitNotice::Deferred)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::types::{Payload, Vote};
    use CommitNotice::{Deferred, Immediate};
    use futures_util::FutureExt;
    use openraft::testing::log_id;

    fn id(index: u64) -> LogId {
        log_id::<TypeConfig>(1, 1, index)
    }

    fn notice(commit: u64) -> Append {
        let (vote, position) = (Vote::new_committed(1, 1), Some(id(commit)));
        Append { vote, prev_log_id: position, entries: Vec::new(), leader_commit: position }
    }

    fn entry(index: u64, kind: CommitNotice, commit: u64) -> Append {
        let payload = EntryPayload::Normal(Payload { bytes: [].into(), notice: kind });
        let entries = vec![Entry { log_id: id(index), payload }];
        Append { prev_log_id: Some(id(index - 1)), entries, ..notice(commit) }
    }

    #[tokio::test]
    async fn entries_replace_only_a_deferred_notice_and_the_last_notice_is_sent() {
        for (kind, expected) in [(Deferred, &[1, 1, 0][..]), (Immediate, &[1, 0, 1, 0])] {
            let requests = [entry(2, kind, 1), notice(2), entry(3, Deferred, 2), notice(3)];
            let sent = merge(stream::iter(requests).chain(stream::pending())).take(expected.len());
            assert_eq!(sent.map(|r| r.entries.len()).collect::<Vec<_>>().await, expected);
        }
    }

    #[tokio::test]
    async fn heartbeats_and_notices_of_urgent_or_unknown_entries_do_not_wait() {
        for requests in [
            vec![notice(1)],
            vec![entry(2, Immediate, 1), notice(2)],
            vec![entry(2, Immediate, 1), entry(3, Deferred, 1), notice(3)],
            vec![entry(3, Deferred, 1), notice(2)],
        ] {
            let count = requests.len();
            let sent = merge(stream::iter(requests).chain(stream::pending())).take(count);
            assert_eq!(sent.count().now_or_never(), Some(count));
        }
    }

    #[test]
    fn the_position_is_held_back_briefly_if_more_follows_and_nothing_is_urgent() {
        let (start, mut sent) = (Instant::now(), Sent::default());
        for (ms, request, position) in [
            (0, entry(2, Deferred, 1), 1),
            (9, entry(3, Deferred, 2), 1),
            (10, entry(4, Deferred, 3), 3),
            (11, entry(5, Deferred, 5), 5),
            (12, entry(6, Immediate, 5), 5),
            (13, entry(7, Deferred, 6), 6),
            (14, entry(8, Deferred, 7), 6),
        ] {
            let request = sent.hold_back(request, start + Duration::from_millis(ms));
            assert_eq!(request.leader_commit, Some(id(position)), "at {ms} ms");
        }
    }
}
