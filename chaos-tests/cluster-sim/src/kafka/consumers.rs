//! Simulates Kafka's coordinator for members of the consumer protocol, before Baton takes the
//! group over. One of them uses the address of the upstream.

use super::{PARTITIONS, TOPIC_ID};
use baton_kafka::{
    codec::messages::*,
    error_codes::{GROUP_ID_NOT_FOUND, UNKNOWN_MEMBER_ID},
};
use madsim::time::Instant;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const SESSION: Duration = Duration::from_secs(45);
/// All members have this epoch. Those of Baton are the same or higher.
const EPOCH: i32 = 1;
const DIRECT_MEMBER: &str = "direct";

#[derive(Default)]
pub struct Consumers {
    members: BTreeMap<String, Consumer>,
    /// When the member that uses the address of the upstream leaves.
    direct_until: Option<Instant>,
}

struct Consumer {
    seen: Instant,
    /// What the member may use: its assignment, and what it has not given up yet.
    owned: BTreeSet<i32>,
    assigned: Vec<i32>,
    /// What it has not reported yet. Kafka's own race with stale reports is not under test.
    unseen: BTreeSet<i32>,
}

impl Consumers {
    pub fn start(&mut self, direct_for: Duration) {
        self.direct_until = Some(Instant::now() + direct_for);
    }

    fn expire(&mut self) {
        self.members.retain(|_, m| m.seen.elapsed() < SESSION);
        match self.direct_until {
            Some(until) if Instant::now() < until => {
                let direct = self.heartbeat(DIRECT_MEMBER, None);
                let owned: BTreeSet<i32> = direct.into_iter().collect();
                // It gives up partitions at once.
                self.heartbeat(DIRECT_MEMBER, Some(owned));
            }
            Some(_) => {
                self.direct_until = None;
                self.members.remove(DIRECT_MEMBER);
            }
            None => {}
        }
    }

    /// Returns the assignment.
    fn heartbeat(&mut self, member: &str, owned: Option<BTreeSet<i32>>) -> Vec<i32> {
        let new = || Consumer {
            seen: Instant::now(),
            owned: BTreeSet::new(),
            assigned: Vec::new(),
            unseen: BTreeSet::new(),
        };
        let m = self.members.entry(member.into()).or_insert_with(new);
        m.seen = Instant::now();
        if let Some(owned) = owned {
            m.unseen.retain(|p| !owned.contains(p));
            m.owned = owned.into_iter().chain(m.assigned.iter().copied()).collect();
        }
        let unseen = m.unseen.clone();
        let ids: Vec<&String> = self.members.keys().collect();
        let is_target = |p: &i32| ids[*p as usize % ids.len()] == member;
        let others = self.members.iter().filter(|(id, _)| *id != member);
        let taken: BTreeSet<i32> = others.flat_map(|(_, m)| &m.owned).copied().collect();
        let assigned: Vec<i32> = (0..PARTITIONS)
            .filter(|p| unseen.contains(p) || is_target(p) && !taken.contains(p))
            .collect();
        if let Some(m) = self.members.get_mut(member) {
            m.unseen.extend(assigned.iter().filter(|p| !m.owned.contains(p)));
            m.owned.extend(&assigned);
            m.assigned.clone_from(&assigned);
        }
        assigned
    }

    pub fn respond(
        &mut self,
        r: &ConsumerGroupHeartbeatRequest,
        is_locked: bool,
    ) -> ConsumerGroupHeartbeatResponse {
        self.expire();
        let refuse =
            |error_code| ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
        if is_locked {
            return refuse(GROUP_ID_NOT_FOUND);
        }
        if r.member_epoch < 0 {
            self.members.remove(&r.member_id);
            return ConsumerGroupHeartbeatResponse { member_epoch: -1, ..Default::default() };
        }
        if r.member_epoch != 0 && !self.members.contains_key(&r.member_id) {
            return refuse(UNKNOWN_MEMBER_ID);
        }
        let owned = r.topic_partitions.as_ref();
        let owned =
            owned.map(|topics| topics.iter().flat_map(|t| &t.partitions).copied().collect());
        let before = self.members.get(&r.member_id).map(|m| m.assigned.clone());
        let partitions = self.heartbeat(&r.member_id, owned);
        let is_news = r.member_epoch == 0 || before.as_ref() != Some(&partitions);
        let topic =
            ConsumerGroupHeartbeatResponseTopicPartitions { topic_id: TOPIC_ID, partitions };
        ConsumerGroupHeartbeatResponse {
            member_id: Some(r.member_id.clone()),
            member_epoch: EPOCH,
            heartbeat_interval_ms: 1_000,
            assignment: is_news.then(|| ConsumerGroupHeartbeatResponseAssignment {
                topic_partitions: vec![topic],
            }),
            ..Default::default()
        }
    }

    pub fn has_members(&mut self) -> bool {
        self.expire();
        !self.members.is_empty()
    }
    pub fn has(&self, member: &str) -> bool {
        self.members.contains_key(member)
    }

    pub fn describe(&mut self) -> ConsumerGroupDescribeResponse {
        self.expire();
        let members = self.members.iter().map(|(id, m)| ConsumerGroupDescribeResponseMember {
            member_id: id.clone(),
            member_type: 1,
            assignment: ConsumerGroupDescribeResponseAssignment {
                topic_partitions: vec![ConsumerGroupDescribeResponseTopicPartitions {
                    topic_id: TOPIC_ID,
                    partitions: m.assigned.clone(),
                    ..Default::default()
                }],
            },
            ..Default::default()
        });
        let group = ConsumerGroupDescribeResponseDescribedGroup {
            group_state: "Stable".into(),
            members: members.collect(),
            ..Default::default()
        };
        ConsumerGroupDescribeResponse { groups: vec![group], ..Default::default() }
    }
}
