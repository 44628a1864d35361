//! How Streams commands and their responses travel between nodes.
//!
//! Version 0.9 sends them as heartbeats of the consumer protocol with an extra part, and its
//! formats are fixed. They are translated when a message is written and when it arrives, so that
//! nothing else sees that form.

use super::{request::*, response::*, streams::*};
use crate::types::{
    ids::*,
    streams::{Endpoint, Topology},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// The fields of a [`StreamsHeartbeat`] that a [`ConsumerHeartbeat`] does not have.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
#[serde(rename = "StreamsHeartbeat")]
pub struct StreamsPart {
    /// The command is [`Command::DescribeStreams`]. All other fields are ignored.
    describes: bool,
    topology: Option<Topology>,
    active: Option<BTreeSet<Partition>>,
    standby: Option<BTreeSet<Partition>>,
    warmup: Option<BTreeSet<Partition>>,
    process: Option<String>,
    endpoint: Option<Endpoint>,
    tags: Option<BTreeMap<String, String>>,
    offsets: Option<Vec<(Partition, i64)>>,
    end_offsets: Option<Vec<(Partition, i64)>>,
    endpoint_epoch: i32,
    shutdown: bool,
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let carrier = match self {
            Command::StreamsHeartbeat(h) => pack_heartbeat(StreamsHeartbeat::clone(h)),
            Command::DescribeStreams => {
                let part = StreamsPart { describes: true, ..StreamsPart::default() };
                ConsumerHeartbeat { streams: Some(Box::new(part)), ..ConsumerHeartbeat::default() }
            }
            other => return Command::serialize(other, s),
        };
        Command::serialize(&Command::ConsumerGroupHeartbeat(Box::new(carrier)), s)
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(match Command::deserialize(d)? {
            Command::ConsumerGroupHeartbeat(mut h) => match h.streams.take() {
                None => Command::ConsumerGroupHeartbeat(h),
                Some(part) if part.describes => Command::DescribeStreams,
                Some(part) => Command::StreamsHeartbeat(Box::new(unpack_heartbeat(*h, *part))),
            },
            other => other,
        })
    }
}

fn pack_heartbeat(heartbeat: StreamsHeartbeat) -> ConsumerHeartbeat {
    let part = StreamsPart {
        describes: false,
        topology: heartbeat.topology,
        active: heartbeat.active,
        standby: heartbeat.standby,
        warmup: heartbeat.warmup,
        process: heartbeat.process,
        endpoint: heartbeat.endpoint,
        tags: heartbeat.tags,
        offsets: heartbeat.offsets,
        end_offsets: heartbeat.end_offsets,
        endpoint_epoch: heartbeat.endpoint_epoch,
        shutdown: heartbeat.shutdown,
    };
    ConsumerHeartbeat {
        version: heartbeat.version,
        made_id: heartbeat.member.clone(),
        member: heartbeat.member,
        epoch: heartbeat.epoch,
        instance_id: heartbeat.instance_id,
        rack: heartbeat.rack,
        rebalance_timeout_ms: heartbeat.rebalance_timeout_ms,
        client: heartbeat.client,
        streams: Some(Box::new(part)),
        ..ConsumerHeartbeat::default()
    }
}

fn unpack_heartbeat(heartbeat: ConsumerHeartbeat, part: StreamsPart) -> StreamsHeartbeat {
    StreamsHeartbeat {
        version: heartbeat.version,
        member: heartbeat.member,
        epoch: heartbeat.epoch,
        instance_id: heartbeat.instance_id,
        rack: heartbeat.rack,
        rebalance_timeout_ms: heartbeat.rebalance_timeout_ms,
        client: heartbeat.client,
        topology: part.topology,
        active: part.active,
        standby: part.standby,
        warmup: part.warmup,
        process: part.process,
        endpoint: part.endpoint,
        tags: part.tags,
        offsets: part.offsets,
        end_offsets: part.end_offsets,
        endpoint_epoch: part.endpoint_epoch,
        shutdown: part.shutdown,
    }
}

impl Serialize for Response {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let Response::StreamsGroup(view) = self else { return Response::serialize(self, s) };
        let StreamsGroupView { description, statuses, missing } = StreamsGroupView::clone(view);
        let description = Some(Box::new(description));
        let part = StreamsView { statuses, missing, description, ..StreamsView::default() };
        let carrier = ConsumerView {
            member: MemberId::default(),
            epoch: -1,
            heartbeat_interval_ms: 0,
            assignment: None,
            streams: Some(Box::new(part)),
        };
        Response::serialize(&Response::ConsumerGroupHeartbeat(carrier), s)
    }
}

impl<'de> Deserialize<'de> for Response {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let mut response = Response::deserialize(d)?;
        if let Response::ConsumerGroupHeartbeat(ConsumerView { streams: Some(part), .. }) =
            &mut response
            && let Some(description) = part.description.take()
        {
            let StreamsView { statuses, missing, .. } = std::mem::take(&mut **part);
            let view = StreamsGroupView { description: *description, statuses, missing };
            return Ok(Response::StreamsGroup(Box::new(view)));
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{
        encoding::{self, FeatureLevel},
        state::ClientInfo,
    };
    use serde::de::DeserializeOwned;

    /// The only variant of a command or response that version 0.9 reads for a streams group.
    #[derive(Serialize, Deserialize)]
    enum Old<T> {
        ConsumerGroupHeartbeat(T),
    }

    fn send<T: DeserializeOwned>(message: &impl Serialize) -> T {
        encoding::decode(&encoding::encode(FeatureLevel::V0_2, message)).expect("readable").1
    }

    #[test]
    fn streams_commands_travel_as_consumer_heartbeats_and_arrive_whole() {
        let task = |n| Partition::new("task/0", n);
        let heartbeat = StreamsHeartbeat {
            version: 1,
            member: "m".into(),
            epoch: 2,
            instance_id: Some("i".into()),
            rack: Some("r".into()),
            rebalance_timeout_ms: 3,
            client: ClientInfo { id: "c".into(), host: "h".into(), address: None },
            topology: Some(Topology { epoch: 4, ..Topology::default() }),
            active: Some([task(0)].into()),
            standby: Some([task(1)].into()),
            warmup: Some([task(2)].into()),
            process: Some("p".into()),
            endpoint: Some(Endpoint { host: "e".into(), port: 5 }),
            tags: Some([("k".into(), "v".into())].into()),
            offsets: Some(vec![(task(3), 6)]),
            end_offsets: Some(vec![(task(4), 7)]),
            endpoint_epoch: 8,
            shutdown: true,
        };
        for command in [Command::StreamsHeartbeat(Box::new(heartbeat)), Command::DescribeStreams] {
            let old: Old<ConsumerHeartbeat> = send(&command);
            let Old::ConsumerGroupHeartbeat(carrier) = &old;
            let describes = carrier.streams.as_ref().map(|part| part.describes);
            assert_eq!(describes, Some(command == Command::DescribeStreams));
            assert_eq!(send::<Command>(&old), command);
        }
    }

    #[test]
    fn a_description_travels_as_the_response_to_a_heartbeat() {
        let response = Response::StreamsGroup(Box::new(StreamsGroupView {
            description: StreamsDescription { epoch: 3, ..StreamsDescription::default() },
            statuses: vec![StreamsStatus::default()],
            missing: [("log".into(), Default::default())].into(),
        }));
        let old: Old<ConsumerView> = send(&response);
        let Old::ConsumerGroupHeartbeat(carrier) = &old;
        let description = carrier.streams.as_ref().and_then(|part| part.description.as_ref());
        assert_eq!(description.map(|d| d.epoch), Some(3));
        assert_eq!(send::<Response>(&old), response);
    }
}
