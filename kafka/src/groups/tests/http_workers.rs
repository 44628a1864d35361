//! Every request that names or lists a group, sent to groups of HTTP workers.

use super::{call, classic_join, commit, heartbeat, start};
use crate::{
    codec::{api, messages::*},
    error_codes::*,
    groups::{GroupService, NodeGroups},
    test_upstream::TOPIC,
};
use baton_coordinator::{
    command::{Command, Commit, CommitOffset, Heartbeat, KeysChange, KeysCommand},
    consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    types::{
        ids::{FencingToken, Incarnation, Partition},
        topics::MetaCommand,
    },
};
use std::collections::BTreeSet;

/// A topic that exists only in Baton. It sorts before Kafka's.
const OWN: &str = "jobs";
const KEYS: &str = "@keys";

/// The group `g`, with an offset for each topic.
struct Workers {
    groups: NodeGroups,
    topics: &'static [&'static str],
    is_running: bool,
}

impl Workers {
    async fn start(topics: &'static [&'static str], is_running: bool) -> Self {
        let (groups, _) = start().await;
        let declare = MetaCommand::DeclareTopic { name: OWN.into(), partitions: 1, id_if_new: 9 };
        groups.node.change_metadata(declare).await.expect("declared");
        if topics.contains(&KEYS) {
            let change = KeysChange { add: [("acme".into(), None)].into(), ..Default::default() };
            groups.request("g", Command::Keys(KeysCommand::Change(change))).await.expect("added");
        }
        let offset = |topic: &&str| CommitOffset {
            partition: Partition::new(*topic, 0),
            token: FencingToken(0),
            offset: 7,
            metadata: String::new(),
            leader_epoch: None,
        };
        let commit = Commit { member: None, offsets: topics.iter().map(offset).collect() };
        groups.request("g", Command::Commit(commit)).await.expect("committed");
        if is_running {
            let join = Heartbeat {
                member: "worker".into(),
                incarnation: Incarnation(1),
                rebalance_timeout_ms: Some(60_000),
                subscribed_topics: Some(topics.iter().map(|t| (*t).into()).collect()),
                owned: Some(BTreeSet::new()),
                ..Default::default()
            };
            groups.request("g", Command::Heartbeat(join)).await.expect("joined");
        }
        Self { groups, topics, is_running }
    }

    fn is_visible(&self) -> bool {
        self.topics.contains(&TOPIC)
    }

    fn count_offsets(&self) -> Option<usize> {
        self.groups.node.read_group(&"g".into(), |g| g.offsets.len())
    }

    async fn check_lists(&self) {
        let expected = usize::from(self.is_visible());
        let all = ListGroupsRequest::default();
        assert_eq!(call(&self.groups, 5, &all).await.groups.len(), expected);
        assert_eq!(self.groups.all_groups().await.expect("listed").len(), expected);
        let namesake = ListGroupsResponseListedGroup { group_id: "g".into(), ..Default::default() };
        let at_broker = self.groups.list_groups(Some(1), vec![namesake], all).await;
        assert_eq!(at_broker.groups.len(), 1 - expected);
    }

    fn check_description(&self, code: i16, shown: &BTreeSet<String>) {
        assert_eq!(code, if self.is_visible() { NONE } else { GROUP_ID_NOT_FOUND });
        let expected: &[&str] = if self.is_visible() && self.is_running { &[TOPIC] } else { &[] };
        assert_eq!(Vec::from_iter(shown), expected);
    }

    async fn check_classic_description(&self) {
        let describe = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
        let group = call(&self.groups, 6, &describe).await.groups.remove(0);
        let mut shown = BTreeSet::new();
        for m in group.members {
            let subscribed = ConsumerProtocolSubscription::decode(&m.member_metadata);
            shown.extend(subscribed.expect("valid").topics.iter().map(ToString::to_string));
            let assigned = ConsumerProtocolAssignment::decode(&m.member_assignment);
            shown.extend(assigned.expect("valid").partitions.iter().map(|p| p.topic.to_string()));
        }
        self.check_description(group.error_code, &shown);
    }

    async fn check_consumer_description(&self) {
        let describe =
            ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
        let group = call(&self.groups, 1, &describe).await.groups.remove(0);
        let mut shown = BTreeSet::new();
        for m in group.members {
            shown.extend(m.subscribed_topic_names);
            for assignment in [m.assignment, m.target_assignment] {
                assert!(!assignment.topic_partitions.is_empty());
                shown.extend(assignment.topic_partitions.into_iter().map(|t| t.topic_name));
            }
        }
        self.check_description(group.error_code, &shown);
    }

    async fn check_offset_fetch(&self) {
        let fetch = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
        let fetched = call(&self.groups, 7, &fetch).await;
        assert_eq!(fetched.error_code, NONE);
        assert!(fetched.topics.iter().all(|t| t.partitions.is_empty()));
    }

    async fn check_deletion(&self) {
        let delete = DeleteGroupsRequest { groups_names: vec!["g".into()] };
        let code = call(&self.groups, 2, &delete).await.results[0].error_code;
        let expected = match (self.is_visible(), self.is_running) {
            (false, _) => GROUP_ID_NOT_FOUND,
            (true, true) => NON_EMPTY_GROUP,
            (true, false) => NONE,
        };
        assert_eq!(code, expected);
        assert_eq!(self.count_offsets().is_none(), code == NONE);
    }

    /// Sends a request that has to be refused, and returns its error code.
    async fn send_refused(&self, key: i16) -> i16 {
        let groups = &self.groups;
        let group_id = String::from("g");
        let member_id = String::from("worker");
        match key {
            api::OFFSET_COMMIT => commit(groups, "", -1, 0).await,
            api::OFFSET_DELETE => {
                let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
                let topics =
                    vec![OffsetDeleteRequestTopic { name: self.topics[0].into(), partitions }];
                call(groups, 0, &OffsetDeleteRequest { group_id, topics }).await.error_code
            }
            api::TXN_OFFSET_COMMIT => {
                let partitions = vec![TxnOffsetCommitRequestPartition::default()];
                let topic = TxnOffsetCommitRequestTopic {
                    name: TOPIC.into(),
                    partitions,
                    ..Default::default()
                };
                let commit = TxnOffsetCommitRequest {
                    group_id,
                    member_id,
                    topics: vec![topic],
                    ..Default::default()
                };
                call(groups, 3, &commit).await.topics[0].partitions[0].error_code
            }
            api::JOIN_GROUP => call(groups, 3, &classic_join()).await.error_code,
            api::CONSUMER_GROUP_HEARTBEAT => call(groups, 1, &heartbeat(0)).await.error_code,
            api::SYNC_GROUP => {
                let sync = SyncGroupRequest { group_id, member_id, ..Default::default() };
                call(groups, 3, &sync).await.error_code
            }
            api::HEARTBEAT => {
                let heartbeat = HeartbeatRequest { group_id, member_id, ..Default::default() };
                call(groups, 3, &heartbeat).await.error_code
            }
            api::LEAVE_GROUP => {
                let leave = LeaveGroupRequest { group_id, member_id, ..Default::default() };
                call(groups, 1, &leave).await.error_code
            }
            api::STREAMS_GROUP_HEARTBEAT => {
                let leave = StreamsGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch: -1,
                    ..Default::default()
                };
                call(groups, 0, &leave).await.error_code
            }
            api::STREAMS_GROUP_DESCRIBE => {
                let describe =
                    StreamsGroupDescribeRequest { group_ids: vec![group_id], ..Default::default() };
                call(groups, 0, &describe).await.groups[0].error_code
            }
            _ => panic!("decide what API {key} does for a group of HTTP workers"),
        }
    }

    async fn check_all_requests(&self) {
        for (key, _) in self.groups.versions() {
            match key {
                api::LIST_GROUPS => self.check_lists().await,
                api::DESCRIBE_GROUPS => self.check_classic_description().await,
                api::CONSUMER_GROUP_DESCRIBE => self.check_consumer_description().await,
                api::OFFSET_FETCH => self.check_offset_fetch().await,
                // It comes last.
                api::DELETE_GROUPS => {}
                // Settings name no topic, and apply to HTTP workers too.
                api::DESCRIBE_CONFIGS
                | api::ALTER_CONFIGS
                | api::INCREMENTAL_ALTER_CONFIGS
                | api::LIST_CONFIG_RESOURCES => {}
                // Only the upstream answers these, for its own share groups.
                api::SHARE_GROUP_HEARTBEAT
                | api::SHARE_GROUP_DESCRIBE
                | api::DESCRIBE_SHARE_GROUP_OFFSETS
                | api::ALTER_SHARE_GROUP_OFFSETS
                | api::DELETE_SHARE_GROUP_OFFSETS => {}
                _ => {
                    let code = self.send_refused(key).await;
                    assert!(code != NONE && !RETRIABLE.contains(&code), "API {key}: code {code}");
                }
            }
            assert_eq!(self.count_offsets(), Some(self.topics.len()));
        }
        self.check_deletion().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_see_only_kafka_topics_and_change_no_offsets_of_workers() {
    let mut cases = Vec::new();
    for topics in [&[KEYS][..], &[OWN], &[TOPIC], &[OWN, TOPIC]] {
        for is_running in [false, true] {
            cases.push(async move {
                Workers::start(topics, is_running).await.check_all_requests().await
            });
        }
    }
    futures_util::future::join_all(cases).await;
}
