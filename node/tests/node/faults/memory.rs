//! The node with the least memory limits the state of the cluster.

use crate::common::*;
use baton_coordinator::{command::*, types::topics::*};
use baton_node::{MetaRequestError, RequestError};
use baton_testkit::eventually_async;
use tokio::runtime::Handle;

const BUDGET: u64 = 200_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn growth_is_refused_above_the_smallest_budget_until_state_is_deleted() {
    let mut w = NodeHarness::stopped(3);
    w.configure = Box::new(|config| config.state_budget = BUDGET << (8 * (3 - config.node)));
    let w = w.start_stopped(&vec![Handle::current(); 3]).await;
    declare(w.any(0), 10).await;
    let commit = async |n: usize| {
        let commit = request(&format!("g{n}"), admin_commit(10, 1, &"x".repeat(2_000)));
        w.any(n).request(commit, WAIT).await
    };
    let groups = std::cell::Cell::new(0);
    eventually_async("a commit is refused", async || match commit(groups.get()).await {
        Err(RequestError::Group(e)) if e.is_over_budget() => Ok(()),
        result => Err(groups.replace(groups.get() + usize::from(result.is_ok()))),
    })
    .await;
    eventually_async("the metric shows it", async || {
        let used = metric(&w.nodes[&3], "baton_state_bytes", "") as u64;
        if used > BUDGET * 8 / 10 { Ok(()) } else { Err(used) }
    })
    .await;
    eventually_async("a larger node shows the room and the sizes", async || {
        let budget = w.nodes[&1].cluster().state_budget;
        let groups = w.nodes[&1].list_groups().await.unwrap_or_default();
        match (budget.total_bytes - budget.used_bytes, groups.first().and_then(|g| g.state_bytes)) {
            (free, Some(20_000..30_000)) if free < BUDGET / 5 => Ok(()),
            other => Err(other),
        }
    })
    .await;

    let layout =
        Layout { zones: vec![(0..16).map(|z| format!("{z:0249}")).collect(); 10], weights: vec![] };
    let set_layout = MetaCommand::SetLayout { name: "orders".into(), layout };
    let refused = async || match w.any(0).change_metadata(set_layout.clone()).await {
        Err(MetaRequestError::Meta(MetaError::LimitReached { limit, .. })) => Ok(limit),
        other => Err(other),
    };
    assert_eq!(eventually_async("a layout is refused", refused).await, STATE_LIMIT);

    eventually_async("an overwriting commit", async || commit(0).await).await;
    for n in 0..groups.get() {
        let delete = request(&format!("g{n}"), Command::DeleteGroup { force: false });
        eventually_async("a deletion", async || {
            match w.any(n).request(delete.clone(), WAIT).await {
                Ok(_) | Err(RequestError::Group(GroupError::UnknownGroup { .. })) => Ok(()),
                Err(e) => Err(e),
            }
        })
        .await;
    }
    eventually_async("a new group", async || commit(1_000).await).await;
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_node_tells_a_member_of_withheld_partitions() {
    let mut w = NodeHarness::stopped(3);
    w.configure = Box::new(|config| config.state_budget = BUDGET);
    let w = w.start_stopped(&vec![Handle::current(); 3]).await;
    declare(w.any(0), 10).await;
    extend_sessions(w.any(0), "g").await;
    let member = std::cell::RefCell::new(Member::new("a"));
    let heartbeat = async |node: usize| {
        let command = Command::Heartbeat(member.borrow().next_heartbeat());
        let response = ask_until_available(w.any(node), "g", command).await;
        member.borrow_mut().receive(response.clone());
        let Response::Heartbeat(view) = response else { panic!("{response:?}") };
        view.withheld.map(|withheld| withheld.partitions)
    };
    assert_eq!(heartbeat(0).await, None);
    declare(w.any(0), 1_000).await;
    for node in 0..3 {
        eventually_async("the response has them", async || match heartbeat(node).await {
            Some(990) => Ok(()),
            other => Err(other),
        })
        .await;
    }
    w.stop_all().await;
}
