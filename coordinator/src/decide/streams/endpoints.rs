//! Where the state of an application can be queried.

use crate::{
    command::EndpointView,
    types::{ids::*, state::*, streams::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// The partitions at each endpoint.
pub fn endpoints(group: &Group) -> Vec<EndpointView> {
    let Some(s) = group.as_streams() else { return Vec::new() };
    let view = |m: &Member| {
        let streams = m.as_streams()?;
        Some(EndpointView {
            endpoint: streams.metadata.endpoint.clone()?,
            active: partitions(s, m.assigned.keys()),
            standby: partitions(s, streams.standby.iter()),
        })
    };
    group.members.values().filter_map(|m| view(m)).collect()
}

/// The partitions that these tasks read.
fn partitions<'a>(
    streams: &StreamsGroup,
    tasks: impl Iterator<Item = &'a Partition>,
) -> BTreeMap<TopicName, BTreeSet<i32>> {
    let mut partitions: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
    for t in tasks {
        let subtopology = streams.topology.subtopologies.get(subtopology_of(t));
        for topic in subtopology.into_iter().flat_map(Subtopology::inputs) {
            // Topics of one subtopology can have different numbers of partitions.
            if streams.topics.get(topic).is_some_and(|x| t.partition < x.partitions) {
                partitions.entry(topic.clone()).or_default().insert(t.partition);
            }
        }
    }
    partitions
}
