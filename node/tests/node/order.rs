//! A request never overtakes the commits of its group, whether a round has taken them or they are
//! waiting for the next one.

use crate::common::*;
use baton_coordinator::command::*;
use baton_node::Node;
use baton_testkit::{PATIENCE, eventually_async};
use futures_util::future::join_all;
use tokio::runtime::Handle;

/// A node on the test's only thread, and a member that owns all 6 partitions.
async fn start() -> (NodeHarness, Member) {
    let mut w = NodeHarness::stopped(1);
    w.configure = Box::new(|config| config.commits_without_rounds = 1);
    let w = w.start_stopped(&[Handle::current()]).await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(0), 6).await;
    let mut members = [Member::new("m")];
    rebalance(&w, &mut members).await;
    let [member] = members;
    (w, member)
}

/// Sends two commits of `member` and then `later`, all before the driver can run. The first commit
/// starts a round, so the second has to wait. Both must be accepted.
async fn send_after_commits(node: &Node, member: &Member, later: Vec<Command>) {
    let commits = [1, 2].map(|n| member.commit(n, member.owned.clone(), 10 * n as i64, ""));
    let sent = commits.into_iter().chain(later);
    let sent = sent.map(|command| node.request_as_leader(request("g", command), PATIENCE));
    for result in join_all(sent).await {
        if let (_, Response::Committed(results)) = result.unwrap() {
            assert!(results.iter().all(|(_, result)| result.is_ok()), "{results:?}");
        }
    }
}

async fn committed(node: &Node) -> Vec<i64> {
    let Response::Offsets(offsets) = ask_until_available(node, "g", fetch_offsets()).await else {
        panic!("the response has no offsets")
    };
    offsets.iter().map(|view| view.offset).collect()
}

fn leave(member: &Member) -> Command {
    Command::Leave(Leave {
        member: member.id.as_str().into(),
        incarnation: member.incarnation,
        assignment_revision: member.revision,
        is_static: false,
    })
}

#[tokio::test]
async fn leave_follows_the_last_commits() {
    let (w, member) = start().await;
    send_after_commits(w.any(0), &member, vec![leave(&member)]).await;
    assert_eq!(committed(w.any(0)).await, [20; 6]);
    w.stop_all().await;
}

#[tokio::test]
async fn confirmed_revocation_follows_the_last_commits() {
    let (w, mut member) = start().await;
    let (node, owner) = (w.any(0), member.clone());
    Member::new("other").heartbeat(node).await.unwrap();
    eventually_async("partitions are revoked", async || {
        member.heartbeat(node).await.is_ok() && member.owned.len() == 3
    })
    .await;
    send_after_commits(node, &owner, vec![Command::Heartbeat(member.next_heartbeat())]).await;
    assert_eq!(committed(node).await, [20; 6]);

    ask_until_available(node, "g", owner.commit(3, owner.owned.clone(), 30, "")).await;
    let accepted = committed(node).await.into_iter().filter(|offset| *offset == 30);
    assert_eq!(accepted.count(), 3, "the heartbeat has confirmed the revocation");
    w.stop_all().await;
}

#[tokio::test]
async fn reset_follows_the_last_commits() {
    let (w, member) = start().await;
    send_after_commits(w.any(0), &member, vec![leave(&member), admin_commit(3, 0, "")]).await;
    assert_eq!(committed(w.any(0)).await, [0, 0, 0, 20, 20, 20]);
    w.stop_all().await;
}
