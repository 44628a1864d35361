//! What the leader lease needs from openraft (`safety.md` 20).

use super::*;

impl Follower {
    /// Starts a follower whose promises outlast the test.
    async fn start_with_long_promises() -> Follower {
        let (election_min_ms, election_max_ms) = (600_000, 1_200_000);
        Follower::start_with(RaftConfig {
            election_min_ms,
            election_max_ms,
            ..RaftConfig::default()
        })
        .await
    }

    async fn follow(&self, leader: Vote) {
        let reply = within("a heartbeat", self.append_as(leader, 0..0, None)).await.unwrap();
        assert_eq!(reply, Ok(AppendResponse::Success));
    }

    /// Whether a candidate with a complete log gets the vote or the pre-vote.
    async fn grants(&self, kind: u8, vote: Vote, leadership_transfer: bool) -> bool {
        let request = wire::VoteRequest { vote, last_log_id: Some(id(99)), leadership_transfer };
        let reply = self.send::<VoteResponse<TypeConfig>>(kind, &request);
        within("a vote", reply).await.unwrap().unwrap().vote_granted
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_ends_only_the_promise_to_the_leader_that_asked_for_it() {
    let follower = Follower::start_with_long_promises().await;
    follower.follow(Vote::new_committed(5, LEADER)).await;
    let late = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(4, LEADER), 3, None);
    let reply = follower.send::<TransferLeaderResponse<TypeConfig>>(TRANSFER, &late);
    assert_eq!(within("a late transfer", reply).await.unwrap(), Ok(Ok(())));
    assert!(!follower.grants(VOTE, Vote::new(6, 3), false).await);
    assert!(!follower.grants(PRE_VOTE, Vote::new(6, 3), true).await);
    for term in [0, 5, 7] {
        assert!(!follower.grants(VOTE, Vote::new(term, 3), true).await, "term {term}");
    }
    assert!(follower.grants(VOTE, Vote::new(6, 3), true).await);
    follower.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_vote_request_of_the_leader_does_not_end_the_promise() {
    let follower = Follower::start_with_long_promises().await;
    follower.follow(Vote::new_committed(5, LEADER)).await;
    assert!(!follower.grants(VOTE, Vote::new(5, LEADER), false).await);
    assert!(!follower.grants(PRE_VOTE, Vote::new(6, LEADER), false).await);
    assert!(!follower.grants(VOTE, Vote::new(6, 3), false).await);
    assert!(follower.grants(VOTE, Vote::new(6, LEADER), false).await, "it has left term 5");
    follower.node.shutdown().await;
}

/// The only voter needs no replies for its lease, so nothing but the transfer keeps it from serving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_serves_only_in_a_new_term_after_its_transfer_has_expired() {
    let node = Follower::start().await.node;
    node.initialize(GROUP, [(1, "127.0.0.1:0".into())].into()).await.unwrap();
    let group = node.group(GROUP).unwrap();
    let lease = async || eventually_async("a lease", async || group.check_lease().await).await;
    let term = lease().await;
    group.allow_elections(false);
    group.raft().trigger().transfer_leader(9).await.unwrap();
    let end = Instant::now() + 2 * Duration::from_millis(RaftConfig::default().election_max_ms);
    while Instant::now() < end {
        assert!(group.check_lease().await.is_err() && group.barrier().await.is_err());
        assert!(!group.propose(vec![7]).await.unwrap_err().outcome_unknown);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    group.allow_elections(true);
    assert!(lease().await > term);
    node.shutdown().await;
}

/// The leader counts the reply to a snapshot towards its lease, even if nothing is installed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reply_to_a_repeated_snapshot_is_a_promise() {
    let follower = Follower::start_with_long_promises().await;
    let group = follower.node.group(GROUP).unwrap();
    let promised_at =
        async || group.raft().with_raft_state(|s| s.vote_last_modified()).await.unwrap();
    let file = SentFile::new(&follower, 5, 1_000);
    file.part(0, &file.bytes).await;
    assert_eq!(file.install(vote()).await, Ok(vote()));
    let first = promised_at().await;
    assert_eq!(file.install(vote()).await, Ok(vote()));
    assert!(promised_at().await > first, "the promise is not renewed");
    let next = Vote::new_committed(2, 3);
    assert_eq!(file.install(next).await, Ok(next));
    assert_eq!(file.install(vote()).await, Ok(next));
    follower.node.shutdown().await;
}
