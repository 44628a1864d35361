//! What groups of Kafka Streams applications have besides members and partitions.

use serde::{Deserialize, Serialize};

/// The `protocol_type` of these groups.
pub const STREAMS: &str = "streams";

/// The topic that stands for a subtopology begins with this: partition 3 of `task/1` is the task that
/// Kafka Streams calls 1_3. No real topic has a slash in its name.
const TASK_PREFIX: &str = "task/";

/// The id of the subtopology that a topic stands for; None for a real topic.
pub fn subtopology_of(topic: &str) -> Option<&str> {
    topic.strip_prefix(TASK_PREFIX)
}

/// The topology of an application, and what keeps it from working.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StreamsView {
    /// Version of the topology, as declared by the application.
    pub topology_epoch: i32,
    /// The parts of the topology.
    pub subtopologies: Vec<SubtopologyView>,
    /// Why the application has no tasks, for example missing topics, or why it stops; null if it
    /// works or has no members.
    #[serde(default)]
    pub problem: Option<String>,
}

/// A part of a topology whose processors are connected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubtopologyView {
    /// Its tasks are the partitions of the topic task/ID: partition 3 of task/1 is task 1_3.
    pub subtopology_id: String,
    /// Number of its active tasks; 0 while the application waits for its topics.
    pub tasks: u64,
    /// The application's input topics that this subtopology reads.
    pub source_topics: Vec<String>,
    /// Internal topics through which other subtopologies pass records to this one.
    pub repartition_source_topics: Vec<String>,
    /// Internal topics that this subtopology writes for others.
    pub repartition_sink_topics: Vec<String>,
    /// Internal topics with the changes of its state. Tasks without state have no standbys.
    pub state_changelog_topics: Vec<String>,
}
