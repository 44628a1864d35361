//! The partitions in the response to a failed OffsetFetch.
//!
//! A client that takes a failure for "no offset" applies `auto.offset.reset`, and so skips records
//! or reads a partition again. Kafka's own responses mislead some clients in this way.

use crate::{
    codec::messages::{
        OffsetFetchRequestTopic, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
    },
    error_codes::*,
};

/// The first version whose clients all check the error code of the group.
const CHECKS_GROUP: i16 = 9;

/// The offset beside UNSTABLE_OFFSET_COMMIT. It is librdkafka's `RD_KAFKA_OFFSET_STORED`.
///
/// If librdkafka's assignment has changed during the request, it starts the partition at the offset
/// in the response, despite the error. With Kafka's -1 it resets the position, and with this value
/// it asks again. Other clients ignore the offset beside an error.
///
/// STALE_MEMBER_EPOCH also makes librdkafka ask again, but without a pause. It is fatal to
/// @platformatic/kafka with the classic protocol.
const ASK_AGAIN: i64 = -1000;

/// The topics to send beside the error code of the group: all that were asked for, or none.
pub fn failed_topics(
    version: i16,
    asked: Vec<OffsetFetchRequestTopic>,
    group_error: i16,
) -> Vec<OffsetFetchResponseTopic> {
    let Some(error_code) = partition_error(version, group_error) else { return Vec::new() };
    let partition = |partition_index| OffsetFetchResponsePartition {
        partition_index,
        committed_offset: -1,
        error_code,
        ..Default::default()
    };
    let topics = asked.into_iter().map(|t| OffsetFetchResponseTopic {
        name: t.name,
        partitions: t.partition_indexes.into_iter().map(partition).collect(),
    });
    mark_unstable(topics.collect())
}

fn partition_error(version: i16, group_error: i16) -> Option<i16> {
    if version >= CHECKS_GROUP {
        // librdkafka retries only for partitions with this code. It waits for the others forever,
        // and then releases no partitions.
        return RETRIABLE.contains(&group_error).then_some(UNSTABLE_OFFSET_COMMIT);
    }
    // aiokafka checks only the partitions, and takes a missing partition for one without an offset.
    // It does not retry after COORDINATOR_NOT_AVAILABLE.
    Some(if group_error == COORDINATOR_NOT_AVAILABLE { NOT_COORDINATOR } else { group_error })
}

/// Gives unstable partitions the offset [`ASK_AGAIN`]. The upstream reports them while a
/// transaction commits their offsets.
pub fn mark_unstable(mut topics: Vec<OffsetFetchResponseTopic>) -> Vec<OffsetFetchResponseTopic> {
    for partition in topics.iter_mut().flat_map(|t| &mut t.partitions) {
        if partition.error_code == UNSTABLE_OFFSET_COMMIT {
            partition.committed_offset = ASK_AGAIN;
        }
    }
    topics
}
