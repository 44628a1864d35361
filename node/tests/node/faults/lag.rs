//! One node reads the offsets of each group, and a failed read or a lost node shows no wrong lag.

use crate::common::*;
use baton_coordinator::{command::*, types::ids::TopicName};
use baton_node::{Node, OffsetSource, PartitionOffsets, TopicOffsets, WantedOffsets};
use baton_raft::BoxFuture;
use baton_testkit::eventually_async;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::runtime::Handle;

const GROUPS: usize = 8;

/// Each group has a lag of 7.
#[derive(Default)]
struct Source {
    is_away: AtomicBool,
}

fn orders() -> TopicOffsets {
    let partitions = vec![PartitionOffsets { partition: 0, committed: Some(3), end: Ok(10) }];
    TopicOffsets { topic: "orders".into(), problem: None, partitions }
}

impl OffsetSource for Source {
    fn read_groups(
        &self,
        groups: Vec<WantedOffsets>,
        _: Duration,
    ) -> BoxFuture<'_, Vec<Result<Vec<TopicOffsets>, String>>> {
        let result =
            if self.is_away.load(Relaxed) { Err("away".into()) } else { Ok(vec![orders()]) };
        Box::pin(std::future::ready(vec![result; groups.len()]))
    }
    fn read_topic(&self, _: TopicName, _: Duration) -> BoxFuture<'_, TopicOffsets> {
        Box::pin(std::future::ready(orders()))
    }
}

/// The series of the lag metric on all nodes.
fn series(w: &NodeHarness) -> Vec<String> {
    let text: String = w.nodes.values().map(scrape).collect();
    let lines = text.lines().filter_map(|line| line.strip_prefix("baton_group_lag_records"));
    let mut all: Vec<String> = lines.map(String::from).collect();
    all.sort();
    all
}

async fn wait_for_each_group_once(w: &NodeHarness) {
    let expected: Vec<_> = (0..GROUPS).map(|n| format!("{{group=\"g{n}\"}} 7")).collect();
    eventually_async("each group has one series, and every node lists it", async || {
        for node in w.nodes.values() {
            let listed = node.lag_totals(None).await;
            if listed.groups.iter().filter(|g| g.total.lag() == Some(7)).count() != GROUPS {
                return Err(format!("{listed:?}"));
            }
        }
        if series(w) == expected { Ok(()) } else { Err(format!("{:?}", series(w))) }
    })
    .await;
}

/// Leaves a group without members and offsets.
async fn create_empty(node: &Node, group: &str) {
    ask_until_available(node, group, admin_commit(1, 0, "")).await;
    ask_until_available(node, group, Command::DeleteOffsets { topic: "orders".into() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn each_lag_is_reported_once_and_only_while_it_can_be_read() {
    let mut w = NodeHarness::stopped(3);
    w.configure = Box::new(|config| config.limits.external_offsets = true);
    let mut w = w.start_stopped(&vec![Handle::current(); 3]).await;
    declare(w.any(0), 1).await;
    for node in w.nodes.values() {
        node.fresh_metadata().await.unwrap();
    }
    for n in 0..GROUPS {
        create_empty(w.any(n), &format!("g{n}")).await;
    }
    ask_until_available(w.any(0), "stored", admin_commit(1, 0, "")).await;
    let source = Arc::new(Source::default());
    w.nodes.values().for_each(|node| node.follow_lag(source.clone()));
    wait_for_each_group_once(&w).await;
    assert_eq!(w.any(0).group_lag("stored".into()).await.unwrap(), None);
    let users = w.any(0).lag_totals(Some("orders".into())).await.groups;
    assert_eq!(users.iter().filter(|g| !g.is_kafka).count(), 1, "{users:?}");

    w.stop(w.leader_of("g0").await).await;
    // If the leadership moves during the outage, the new leader has no earlier reading to show.
    eventually_async("every node shows the last reading with the failure", async || {
        source.is_away.store(false, Relaxed);
        wait_for_each_group_once(&w).await;
        source.is_away.store(true, Relaxed);
        for node in w.nodes.values() {
            let stale = eventually_async("the failure is shown", async || {
                let lag = node.group_lag("g0".into()).await.ok().flatten();
                lag.filter(|lag| lag.problem.as_deref() == Some("away")).ok_or("not yet")
            });
            let topics = stale.await.topics;
            if topics != [orders()] {
                return Err(format!("{topics:?}"));
            }
        }
        Ok(())
    })
    .await;
    assert!(!series(&w).iter().any(|line| line.contains("g0")), "{:?}", series(&w));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_total_of_a_running_group_omits_topics_that_it_no_longer_reads() {
    let mut w = NodeHarness::stopped(1);
    w.configure = Box::new(|config| config.limits.external_offsets = true);
    let w = w.start_stopped(&[Handle::current()]).await;
    let node = w.any(0);
    node.follow_lag(Arc::new(Source::default()));
    for (topic, lag) in [("orders", Some(7)), ("payments", None)] {
        let join = ConsumerHeartbeat {
            member: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topics: Some([topic.into()].into()),
            owned: Some([].into()),
            ..ConsumerHeartbeat::default()
        };
        ask_until_available(node, "g", Command::ConsumerGroupHeartbeat(Box::new(join))).await;
        eventually_async("both totals follow the subscription", async || {
            let one = node.group_lag("g".into()).await.ok()??;
            let listed = node.lag_totals(None).await.groups.first()?.total;
            (one.topics == [orders()] && [one.total().lag(), listed.lag()] == [lag; 2])
                .then_some(())
        })
        .await;
    }
}
