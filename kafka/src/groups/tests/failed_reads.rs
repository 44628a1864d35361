//! A failed read of offsets never looks like a partition without an offset.

use super::{call, start};
use crate::{
    codec::messages::*,
    error_codes::*,
    groups::NodeGroups,
    test_upstream::{FakeUpstream, TOPIC},
};
use baton_coordinator::types::topics::MetaCommand;
use futures_util::future::join_all;
use std::sync::{Arc, atomic::Ordering::Relaxed};

/// The id of [`TOPIC`] at the upstream. The node follows it under another id.
const UPSTREAM_ID: u128 = 7;
/// librdkafka's `RD_KAFKA_OFFSET_STORED`.
const STORED: i64 = -1000;

/// The error code of the group, and each partition's offset and error code.
type Answer = (i16, Vec<(i64, i16)>);

async fn start_with_offset() -> (NodeGroups, Arc<FakeUpstream>) {
    let (groups, upstream) = start().await;
    upstream.group().offsets.insert(0, 5);
    (groups, upstream)
}

fn followed_id(groups: &NodeGroups) -> u128 {
    groups.node.metadata().topics[&TOPIC.into()].id
}

/// Asks for partition 0 of these topics, or for all offsets.
fn asking(ids: Option<&[u128]>) -> OffsetFetchRequestGroup {
    let topic = |id: &u128| OffsetFetchRequestTopics {
        name: TOPIC.into(),
        topic_id: *id,
        partition_indexes: vec![0],
    };
    let topics = ids.map(|ids| ids.iter().map(topic).collect());
    OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() }
}

async fn read_groups(
    groups: &NodeGroups,
    version: i16,
    asked: Vec<OffsetFetchRequestGroup>,
) -> Vec<OffsetFetchResponseGroup> {
    call(groups, version, &OffsetFetchRequest { groups: asked, ..Default::default() }).await.groups
}

fn answer(group: &OffsetFetchResponseGroup) -> Answer {
    let partitions = group.topics.iter().flat_map(|t| &t.partitions);
    (group.error_code, partitions.map(|p| (p.committed_offset, p.error_code)).collect())
}

/// Reads partition 0 with any version.
async fn read(groups: &NodeGroups, version: i16) -> Answer {
    if version >= 8 {
        let id = followed_id(groups);
        let group = read_groups(groups, version, vec![asking(Some(&[id]))]).await.remove(0);
        assert!(group.topics.iter().all(|t| t.name == TOPIC || t.topic_id == id));
        return answer(&group);
    }
    let topics =
        Some(vec![OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0] }]);
    let request = OffsetFetchRequest { group_id: "g".into(), topics, ..Default::default() };
    let response = call(groups, version, &request).await;
    let partitions = response.topics.iter().flat_map(|t| &t.partitions);
    (response.error_code, partitions.map(|p| (p.committed_offset, p.error_code)).collect())
}

pub(super) async fn check_temporary_error(groups: &NodeGroups, code: i16) {
    let answers = join_all((1..=10).map(|version| read(groups, version))).await;
    for (version, answer) in (1..).zip(answers) {
        let expected = match version {
            1 => (NONE, vec![(-1, code)]),
            2..=8 => (code, vec![(-1, code)]),
            _ => (code, vec![(STORED, UNSTABLE_OFFSET_COMMIT)]),
        };
        assert_eq!(answer, expected, "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_lead_fails_each_partition() {
    let (groups, _upstream) = start_with_offset().await;
    groups.node.shutdown().await;
    check_temporary_error(&groups, NOT_COORDINATOR).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_upstream_fails_each_partition() {
    let (groups, upstream) = start_with_offset().await;
    upstream.group().fetch_errors = (COORDINATOR_NOT_AVAILABLE, NONE);
    check_temporary_error(&groups, COORDINATOR_LOAD_IN_PROGRESS).await;
    upstream.is_hung.store(true, Relaxed);
    check_temporary_error(&groups, COORDINATOR_LOAD_IN_PROGRESS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_versions_have_any_error_in_each_partition() {
    const UNKNOWN_SERVER_ERROR: i16 = -1;
    let (groups, upstream) = start_with_offset().await;
    upstream.group().fetch_errors = (UNKNOWN_SERVER_ERROR, NONE);
    for version in 1..=8 {
        assert_eq!(read(&groups, version).await.1, [(-1, UNKNOWN_SERVER_ERROR)]);
    }
    assert_eq!(read(&groups, 9).await, (UNKNOWN_SERVER_ERROR, vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_makes_librdkafka_ask_again() {
    let (groups, upstream) = start_with_offset().await;
    upstream.group().fetch_errors = (NONE, UNSTABLE_OFFSET_COMMIT);
    for version in 7..=10 {
        assert_eq!(read(&groups, version).await, (NONE, vec![(STORED, UNSTABLE_OFFSET_COMMIT)]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_named_twice_gets_its_offsets_or_an_error() {
    let (groups, _upstream) = start_with_offset().await;
    let named = asking(Some(&[followed_id(&groups)]));
    let found = (NONE, vec![(5, NONE)]);
    for version in 8..=10 {
        let asked = vec![named.clone(), asking(None), named.clone(), asking(None)];
        let answers = Vec::from_iter(read_groups(&groups, version, asked).await.iter().map(answer));
        let refused = (INVALID_REQUEST, vec![]);
        assert_eq!(answers, [found.clone(), found.clone(), found.clone(), refused]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_id_is_unknown_only_if_the_upstream_says_so() {
    let (groups, upstream) = start_with_offset().await;
    let read = async |id| answer(&read_groups(&groups, 10, vec![asking(Some(&[id]))]).await[0]);
    let temporary = (COORDINATOR_LOAD_IN_PROGRESS, vec![(STORED, UNSTABLE_OFFSET_COMMIT)]);
    assert_eq!(read(99).await, (NONE, vec![(-1, UNKNOWN_TOPIC_ID)]));
    assert_eq!(read(10).await, temporary, "Baton's account may not describe this topic");
    upstream.is_hung.store(true, Relaxed);
    assert_eq!(read(99).await, temporary);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_is_answered_under_the_ids_in_the_request() {
    let (groups, _upstream) = start_with_offset().await;
    for ids in [vec![UPSTREAM_ID], vec![followed_id(&groups), UPSTREAM_ID]] {
        let group = read_groups(&groups, 10, vec![asking(Some(&ids))]).await.remove(0);
        assert_eq!(Vec::from_iter(group.topics.iter().map(|t| t.topic_id)), ids);
        assert_eq!(answer(&group), (NONE, vec![(5, NONE); ids.len()]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_offsets_include_topics_that_the_node_does_not_follow() {
    let (groups, _upstream) = start_with_offset().await;
    let delete = MetaCommand::DeleteTopic { name: TOPIC.into() };
    groups.node.change_metadata(delete).await.expect("deleted");
    let group = read_groups(&groups, 10, vec![asking(None)]).await.remove(0);
    assert_eq!(answer(&group), (NONE, vec![(5, NONE)]));
    assert_eq!(group.topics[0].topic_id, UPSTREAM_ID);
}
