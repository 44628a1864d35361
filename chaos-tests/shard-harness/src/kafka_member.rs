//! The reference member of Kafka's consumer protocol (KIP-848).

use crate::{
    harness::ShardHarness,
    requests::{commit_offset, topics},
};
use baton_coordinator::{
    command::*,
    types::{ids::*, state::ClientInfo},
};
use std::collections::BTreeSet;

/// A member that follows the protocol and releases revoked partitions at once.
#[derive(Clone, Debug)]
pub struct KafkaMember {
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub epoch: Epoch,
    pub owned: PartitionsById,
    pub topics: BTreeSet<TopicName>,
    pub regex: Option<String>,
}

impl KafkaMember {
    pub fn new(id: &str, subscribed: &[&str]) -> Self {
        Self {
            id: id.into(),
            instance: None,
            epoch: 0,
            owned: PartitionsById::new(),
            topics: topics(subscribed),
            regex: None,
        }
    }
    pub fn with_instance(id: &str, instance: &str, subscribed: &[&str]) -> Self {
        Self { instance: Some(instance.into()), ..Self::new(id, subscribed) }
    }
    /// A heartbeat without optional fields.
    pub fn heartbeat(&self) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            version: 1,
            member: self.id.clone(),
            made_id: "made".into(),
            epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: -1,
            client: ClientInfo::default(),
            ..ConsumerHeartbeat::default()
        }
    }
    pub fn join(&self) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            epoch: 0,
            rebalance_timeout_ms: 60_000,
            subscribed_topics: Some(self.topics.clone()),
            subscribed_regex: self.regex.clone(),
            owned: Some(PartitionsById::new()),
            ..self.heartbeat()
        }
    }
    /// A heartbeat with the partitions that the member owns.
    pub fn heartbeat_with_owned(&self) -> ConsumerHeartbeat {
        ConsumerHeartbeat { owned: Some(self.owned.clone()), ..self.heartbeat() }
    }
    /// Adopts the epoch and the assignment of a response.
    pub fn apply(&mut self, v: &ConsumerView) {
        self.epoch = v.epoch;
        if let Some(a) = &v.assignment {
            self.owned = a.clone();
        }
    }
    /// The numbers of its partitions, of all topics.
    pub fn partitions(&self) -> Vec<i32> {
        self.owned.values().flatten().copied().collect()
    }
}

/// The name of Kafka's error code, or `NONE`.
pub fn kafka_code(r: Result<ConsumerView, GroupError>) -> &'static str {
    r.map_or_else(|e| e.to_kafka_code().name, |_| "NONE")
}

impl ShardHarness {
    pub fn kafka_heartbeat(&mut self, h: ConsumerHeartbeat) -> Result<ConsumerView, GroupError> {
        self.consumer_view(Command::ConsumerGroupHeartbeat(Box::new(h)))
    }
    pub fn streams_heartbeat(&mut self, h: StreamsHeartbeat) -> Result<ConsumerView, GroupError> {
        self.consumer_view(Command::StreamsHeartbeat(Box::new(h)))
    }
    fn consumer_view(&mut self, heartbeat: Command) -> Result<ConsumerView, GroupError> {
        self.request(heartbeat).map(|r| match r {
            Response::ConsumerGroupHeartbeat(v) => v,
            other => panic!("unexpected response to a heartbeat: {other:?}"),
        })
    }
    pub fn join_kafka(&mut self, k: &mut KafkaMember) {
        let v = self.kafka_heartbeat(k.join()).expect("the join is accepted");
        k.apply(&v);
    }
    /// Sends one heartbeat with the partitions that the member owns.
    pub fn renew_kafka(&mut self, k: &mut KafkaMember) -> ConsumerView {
        let v = self.kafka_heartbeat(k.heartbeat_with_owned()).expect("the heartbeat is accepted");
        k.apply(&v);
        v
    }
    /// Sends heartbeats of all members until the group is stable.
    pub fn settle_kafka(&mut self, members: &mut [&mut KafkaMember]) {
        for _ in 0..20 {
            self.advance(200);
            for k in members.iter_mut() {
                self.renew_kafka(k);
            }
            if self.group().state() == GroupState::Stable {
                return;
            }
        }
        panic!("the group is not stable after 20 rounds: {:#?}", self.group());
    }
    /// Commits an offset for one partition of topic t.
    pub fn commit_kafka(
        &mut self,
        k: &KafkaMember,
        epoch: Epoch,
        partition: i32,
        offset: i64,
    ) -> Result<Result<(), CommitError>, GroupError> {
        match self.request(Command::KafkaCommit(KafkaCommit {
            version: 9,
            member: k.id.clone(),
            instance_id: k.instance.clone(),
            epoch,
            offsets: vec![commit_offset("t", partition, offset)],
        })) {
            Ok(Response::Committed(r)) => Ok(r[0].1),
            Ok(other) => panic!("{other:?}"),
            Err(e) => Err(e),
        }
    }
}
