//! Passes the offsets of Kafka groups to their shards, which balance them by load.

use crate::messages::offsets::{TopicOffsets, UnknownOffset};
use baton_coordinator::{
    load::{OffsetReading, PartitionReading},
    types::ids::{Millis, Partition},
};

/// `problem` is why the last read failed. `topics` are those of the read at `at`.
pub(super) fn reading(topics: &[TopicOffsets], at: Millis, problem: Option<&str>) -> OffsetReading {
    let mut reading =
        OffsetReading { at, problem: problem.map(String::from), ..Default::default() };
    for t in topics {
        if t.problem == Some(UnknownOffset::NotAuthorized) {
            let why = format!("Baton's Kafka account lacks the DESCRIBE ACL on topic {}", t.topic);
            reading.problem.get_or_insert(why);
        }
        for p in &t.partitions {
            let Ok(end) = p.end else { continue };
            let offsets = PartitionReading { end, committed: p.committed };
            reading.partitions.insert(Partition::new(t.topic.clone(), p.partition), offsets);
        }
    }
    if reading.partitions.is_empty() && !topics.is_empty() {
        reading.problem.get_or_insert("the upstream reports no end offsets".into());
    }
    reading
}
