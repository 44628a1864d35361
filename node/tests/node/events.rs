//! Event streams of three nodes in one process.

use crate::common::*;
use baton_coordinator::{command::*, shard::shard_of};
use baton_node::{Event, EventReader, Node};
use baton_testkit::PATIENCE;

/// The next event that `wanted` accepts.
async fn next<T>(reader: &mut EventReader, wanted: impl Fn(Event) -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = wanted(reader.next().await) {
                return found;
            }
        }
    };
    tokio::time::timeout(PATIENCE, found).await.expect("an event")
}

/// The next `count` history records.
async fn records(reader: &mut EventReader, count: usize) -> Vec<HistoryRecord> {
    let mut all = Vec::new();
    while all.len() < count {
        let record = next(reader, |event| match event {
            Event::Recorded { record, .. } => Some(record),
            Event::Reset => panic!("the reader missed changes after {all:?}"),
            _ => None,
        });
        all.push(record.await);
    }
    all
}

async fn history(node: &Node) -> Vec<HistoryRecord> {
    match ask_until_available(node, "g", Command::History { since: 0, key: None, until: None })
        .await
    {
        Response::History(records) => records,
        other => panic!("unexpected response: {other:?}"),
    }
}

/// A reader that moves to another node after every record gets each record exactly once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_continue_at_another_node() {
    check_events(NodeHarness::start(3).await).await;
}

/// As above, but some nodes do not have the data of the group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_report_events_of_shards_that_others_hold() {
    let w = NodeHarness::start(5).await;
    w.wait_until_on_three_nodes().await;
    check_events(w).await;
}

async fn check_events(w: NodeHarness) {
    declare(w.any(0), 6).await;
    let mut reader = w.any(0).events(None, None);
    next(&mut reader, |event| matches!(event, Event::Cluster(_)).then_some(())).await;
    let mut members = vec![Member::new("m1"), Member::new("m2"), Member::new("m3")];
    rebalance(&w, &mut members).await;
    members.pop();
    ask_until_available(w.any(1), "g", Command::RemoveMember { member: "m3".into() }).await;
    let expected = history(w.any(1)).await;
    assert!(expected.len() >= 4, "{expected:?}");

    let mut all = Vec::new();
    for i in 1..=expected.len() {
        all.extend(records(&mut reader, 1).await);
        reader = w.any(i).events(None, Some(&reader.cursor()));
    }
    assert_eq!(all, expected);

    ask_until_available(w.any(2), "g", Command::RemoveMember { member: "m2".into() }).await;
    // The state comes before the record, so that a reader which continues after the record has it.
    next(&mut reader, |event| match event {
        Event::Group(group) => (group.members == 1).then_some(()),
        Event::Recorded { record, .. } => panic!("twice, or before the state: {record:?}"),
        _ => None,
    })
    .await;
    assert_eq!(records(&mut reader, 1).await[0].member, Some("m2".into()));
    w.stop_all().await;
}

/// Deletes a group while a reader is behind, and creates it again with as many records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_groups_are_reported() {
    let w = NodeHarness::start(1).await;
    let node = w.any(0);
    declare(node, 6).await;
    let mut reader = node.events(Some("g".into()), None);
    let is_deleted = |event| matches!(event, Event::GroupDeleted(_)).then_some(());
    next(&mut reader, is_deleted).await;
    let start = reader.cursor();

    rebalance(&w, &mut [Member::new("old")]).await;
    let old = records(&mut reader, 1).await;
    assert_eq!(old[0].member, Some("old".into()));
    ask_until_available(node, "g", Command::RemoveMember { member: "old".into() }).await;
    ask_until_available(node, "g", Command::DeleteGroup { force: true }).await;
    next(&mut reader, is_deleted).await;

    rebalance(&w, &mut [Member::new("new")]).await;
    let expected = history(node).await;
    let mut late = node.events(Some("g".into()), Some(&start));
    assert_eq!(late.next().await, Event::GroupDeleted("g".into()));
    assert!(matches!(late.next().await, Event::Group(group) if group.members == 1));
    assert_eq!(records(&mut late, expected.len()).await, expected);
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_readers_learn_that_they_missed_changes() {
    let w = NodeHarness::start(1).await;
    let node = w.any(0);
    declare(node, 6).await;
    extend_sessions(node, "g0").await;
    let mut slow = node.events(None, None);
    next(&mut slow, |event| matches!(event, Event::Cluster(_)).then_some(())).await;
    // The state and at least three records for each group, all in the same shard.
    let names =
        (0..).map(|n| format!("g{n}")).filter(|name| shard_of(&name.as_str().into(), 4) == 0);
    let names: Vec<_> = names.take(1_500).collect();
    // The shard refuses joins while too many of them wait.
    let joins = names.chunks(50).map(|groups| {
        let (node, groups) = (node.clone(), groups.to_vec());
        tokio::spawn(async move {
            for group in groups {
                let join = Member::new("m").next_heartbeat();
                ask_until_available(&node, &group, Command::Heartbeat(join)).await;
            }
        })
    });
    for join in joins.collect::<Vec<_>>() {
        join.await.unwrap();
    }
    let first = next(&mut slow, |event| match event {
        // On a busy machine the first members are reported as silent by now.
        Event::Cluster(_) | Event::Group(_) => None,
        event => Some(event),
    });
    assert_eq!(first.await, Event::Reset);
    ask_until_available(node, "g0", Command::RemoveMember { member: "m".into() }).await;
    // On a busy machine the members of the other groups expire meanwhile.
    let record = next(&mut slow, |event| match event {
        Event::Recorded { group, record, .. } if group.as_str() == "g0" => Some(record),
        Event::Reset => panic!("the reader missed changes again"),
        _ => None,
    });
    assert_eq!(record.await.kind.as_str(), "removed");
    w.stop_all().await;
}
