//! Descriptions of Kafka Streams applications.

use baton_api_types as api;
use baton_coordinator::{
    command::{OwnerView, StreamsGroupView},
    types::{
        ids::TopicName,
        streams::{Subtopology, subtopology_topic},
    },
};

/// `tasks`: all active tasks of the group.
pub fn topology(v: StreamsGroupView, tasks: &[OwnerView]) -> api::StreamsView {
    let (topology, has_members) = (v.description.topology, !v.description.members.is_empty());
    let subtopology = |(id, s): (String, Subtopology)| {
        let topic = subtopology_topic(&id);
        api::SubtopologyView {
            tasks: tasks.iter().filter(|t| t.partition.topic == topic).count() as u64,
            subtopology_id: id,
            source_topics: names(s.sources),
            repartition_source_topics: names(s.repartition_sources.into_keys()),
            repartition_sink_topics: names(s.repartition_sinks),
            state_changelog_topics: names(s.changelogs.into_keys()),
        }
    };
    let problems: Vec<String> = v.statuses.into_iter().map(|s| s.detail).collect();
    api::StreamsView {
        topology_epoch: topology.epoch,
        subtopologies: topology.subtopologies.into_iter().map(subtopology).collect(),
        problem: (has_members && !problems.is_empty()).then(|| problems.join("; ")),
    }
}

fn names(topics: impl IntoIterator<Item = TopicName>) -> Vec<String> {
    topics.into_iter().map(String::from).collect()
}
