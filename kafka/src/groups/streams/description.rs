//! Translates StreamsGroupDescribe.

use super::{DescribedGroup, by_subtopology};
use crate::{
    codec::messages::{
        StreamsGroupDescribeResponseAssignment as Assignment,
        StreamsGroupDescribeResponseEndpoint as EndpointData,
        StreamsGroupDescribeResponseKeyValue as KeyValue,
        StreamsGroupDescribeResponseMember as DescribedMember,
        StreamsGroupDescribeResponseSubtopology as DescribedSubtopology,
        StreamsGroupDescribeResponseTaskIds as TaskIds,
        StreamsGroupDescribeResponseTaskOffset as TaskOffset,
        StreamsGroupDescribeResponseTopicInfo as TopicInfo,
        StreamsGroupDescribeResponseTopology as DescribedTopology,
    },
    groups::member_ids::client_instance,
};
use baton_coordinator::{
    assign::tasks::ASSIGNOR,
    command::{StreamsDescription, StreamsMemberView, Tasks},
    types::{ids::*, streams::*},
};
use std::collections::{BTreeMap, BTreeSet};

pub fn described(group_id: String, d: StreamsDescription) -> DescribedGroup {
    let subtopologies = d.topology.subtopologies.into_iter();
    DescribedGroup {
        group_id,
        group_state: d.state,
        group_epoch: d.epoch,
        assignment_epoch: d.target_epoch,
        topology: Some(DescribedTopology {
            epoch: d.topology.epoch,
            subtopologies: Some(subtopologies.map(subtopology).collect()),
        }),
        members: d.members.into_iter().map(member).collect(),
        assignor_name: Some(ASSIGNOR.into()),
        ..Default::default()
    }
}

fn subtopology((id, s): (String, Subtopology)) -> DescribedSubtopology {
    let names = |topics: BTreeSet<TopicName>| topics.iter().map(ToString::to_string).collect();
    DescribedSubtopology {
        subtopology_id: id,
        source_topics: names(s.sources),
        repartition_sink_topics: names(s.repartition_sinks),
        state_changelog_topics: topics(s.changelogs),
        repartition_source_topics: topics(s.repartition_sources),
    }
}

fn topics(topics: BTreeMap<TopicName, InternalTopic>) -> Vec<TopicInfo> {
    let topics = topics.into_iter().map(|(name, t)| TopicInfo {
        name: name.to_string(),
        partitions: t.partitions,
        replication_factor: t.replication_factor,
        topic_configs: pairs(t.configs),
    });
    topics.collect()
}

fn pairs(all: BTreeMap<String, String>) -> Vec<KeyValue> {
    all.into_iter().map(|(key, value)| KeyValue { key, value }).collect()
}

fn member(m: StreamsMemberView) -> DescribedMember {
    let endpoint = m.metadata.endpoint;
    DescribedMember {
        member_id: m.member.into(),
        member_epoch: m.epoch,
        instance_id: m.instance_id.as_ref().map(client_instance),
        rack_id: m.rack,
        client_id: m.client.id,
        client_host: m.client.host,
        topology_epoch: m.metadata.topology_epoch,
        process_id: m.metadata.process,
        user_endpoint: endpoint.map(|e| EndpointData { host: e.host, port: e.port }),
        client_tags: pairs(m.metadata.tags),
        task_offsets: offsets(m.offsets.offsets),
        task_end_offsets: offsets(m.offsets.end_offsets),
        assignment: assignment(&m.tasks),
        target_assignment: assignment(&m.target),
        is_classic: false,
    }
}

fn offsets(all: BTreeMap<Partition, i64>) -> Vec<TaskOffset> {
    let offsets = all.into_iter().map(|(t, offset)| TaskOffset {
        subtopology_id: subtopology_of(&t).into(),
        partition: t.partition,
        offset,
    });
    offsets.collect()
}

fn assignment(tasks: &Tasks) -> Assignment {
    Assignment {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: Vec::new(),
    }
}

fn task_ids(tasks: &BTreeSet<Partition>) -> Vec<TaskIds> {
    let ids = by_subtopology(tasks).into_iter();
    ids.map(|(id, partitions)| TaskIds { subtopology_id: id.into(), partitions }).collect()
}
