//! Offsets as the upstream reports them, and the lag that follows from them.

use baton_coordinator::types::ids::{GroupId, MemberId, Millis, TopicName};
use baton_raft::BoxFuture;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Reads offsets at the upstream. `limit` is the time limit of each request.
pub trait OffsetSource: Send + Sync + 'static {
    /// For each group, in the same order: all partitions of its wanted topics and of those with
    /// commits. The error says why the group's committed offsets cannot be read.
    fn read_groups(
        &self,
        groups: Vec<WantedOffsets>,
        limit: Duration,
    ) -> BoxFuture<'_, Vec<Result<Vec<TopicOffsets>, String>>>;

    /// The end offsets of a topic.
    fn read_topic(&self, topic: TopicName, limit: Duration) -> BoxFuture<'_, TopicOffsets>;
}

/// A group, and the topics to read even if it has no commits for them.
#[derive(Clone, Debug)]
pub struct WantedOffsets {
    pub group: GroupId,
    pub topics: BTreeSet<TopicName>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicOffsets {
    pub topic: TopicName,
    /// Why the topic's partitions are unknown. `partitions` is empty then.
    pub problem: Option<UnknownOffset>,
    pub partitions: Vec<PartitionOffsets>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionOffsets {
    pub partition: i32,
    pub committed: Option<i64>,
    /// The high watermark, read after the committed offset.
    pub end: Result<i64, UnknownOffset>,
}

/// Why a partition has no end offset, or no lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UnknownOffset {
    NoCommit,
    /// The committed offset is beyond the end, for example after a truncation.
    BeyondEnd,
    UnknownTopic,
    NoLeader,
    /// Baton's account lacks the ACL DESCRIBE on the topic.
    NotAuthorized,
    /// The partition's leader does not answer, or answers with another error.
    Unreachable,
}

impl PartitionOffsets {
    pub fn lag(&self) -> Result<u64, UnknownOffset> {
        let (end, committed) = (self.end?, self.committed.ok_or(UnknownOffset::NoCommit)?);
        u64::try_from(end.saturating_sub(committed)).map_err(|_| UnknownOffset::BeyondEnd)
    }
}

/// The lag of several partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LagTotal {
    sum: u64,
    known: u64,
    /// Partitions that may have a lag which is not in the sum. A topic whose partitions are unknown
    /// counts once.
    pub unknown: u64,
}

impl LagTotal {
    pub fn of<'a>(topics: impl IntoIterator<Item = &'a TopicOffsets>) -> LagTotal {
        let mut total = LagTotal::default();
        for topic in topics {
            total.unknown += u64::from(topic.problem.is_some());
            topic.partitions.iter().for_each(|p| total.add(p));
        }
        total
    }

    pub fn add(&mut self, partition: &PartitionOffsets) {
        match partition.lag() {
            Ok(lag) => (self.sum, self.known) = (self.sum.saturating_add(lag), self.known + 1),
            // Nothing was ever written to it, and many clients commit nothing then.
            Err(UnknownOffset::NoCommit) if partition.end == Ok(0) => {}
            Err(_) => self.unknown += 1,
        }
    }

    /// A lower bound if some partitions are unknown. It is 0 only if no partition can be behind.
    pub fn lag(&self) -> Option<u64> {
        (self.sum > 0 || self.known > 0 && self.unknown == 0).then_some(self.sum)
    }
}

/// The offsets of one group, as its leader knows them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupLag {
    pub topics: Vec<TopicOffsets>,
    /// The member that reads each partition.
    pub owners: BTreeMap<TopicName, BTreeMap<i32, MemberId>>,
    /// Time since `topics` was read. None: never.
    pub age_ms: Option<Millis>,
    /// Why the last read failed. `topics` is stale then.
    pub problem: Option<String>,
    /// Topics that the members no longer read. Their lag only grows, so the total omits them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_topics: BTreeSet<TopicName>,
}

/// A partition of a group, with its owner.
pub struct PartitionLag<'a> {
    pub topic: &'a TopicName,
    pub offsets: &'a PartitionOffsets,
    pub owner: Option<&'a MemberId>,
}

impl GroupLag {
    pub fn total(&self) -> LagTotal {
        LagTotal::of(self.topics.iter().filter(|t| !self.former_topics.contains(&t.topic)))
    }

    pub fn partitions(&self) -> impl Iterator<Item = PartitionLag<'_>> {
        self.topics.iter().flat_map(|t| {
            let owners = self.owners.get(&t.topic);
            t.partitions.iter().map(move |offsets| PartitionLag {
                topic: &t.topic,
                offsets,
                owner: owners.and_then(|owners| owners.get(&offsets.partition)),
            })
        })
    }

    /// The lag of each member that owns partitions.
    pub fn members(&self) -> BTreeMap<&MemberId, LagTotal> {
        let mut members: BTreeMap<&MemberId, LagTotal> = BTreeMap::new();
        for (owner, offsets) in self.partitions().filter_map(|p| Some((p.owner?, p.offsets))) {
            members.entry(owner).or_default().add(offsets);
        }
        for topic in self.topics.iter().filter(|t| t.problem.is_some()) {
            for owner in self.owners.get(&topic.topic).into_iter().flat_map(BTreeMap::values) {
                members.entry(owner).or_default().unknown += 1;
            }
        }
        members
    }
}

/// One group in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupTotal {
    pub group: GroupId,
    pub members: u64,
    /// False: Baton stores the group's offsets, and the other fields are empty.
    pub is_kafka: bool,
    pub total: LagTotal,
    /// As in [`GroupLag`].
    pub age_ms: Option<Millis>,
    pub problem: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::{UnknownOffset::*, *};

    type Offsets = (Option<i64>, Result<i64, UnknownOffset>);

    fn topic(partitions: &[Offsets]) -> TopicOffsets {
        let partition =
            |(partition, &(committed, end))| PartitionOffsets { partition, committed, end };
        let partitions = (0..).zip(partitions).map(partition).collect();
        TopicOffsets { topic: "orders".into(), problem: None, partitions }
    }

    fn total(topics: &[TopicOffsets]) -> (Option<u64>, u64) {
        let total = LagTotal::of(topics);
        (total.lag(), total.unknown)
    }

    #[test]
    fn an_unknown_lag_never_shows_as_zero() {
        let (caught_up, behind) = (topic(&[(Some(5), Ok(5))]), topic(&[(Some(2), Ok(5))]));
        let failures = [UnknownTopic, NoLeader, NotAuthorized, Unreachable];
        let unknown = [topic(&[(None, Ok(5))]), topic(&[(Some(6), Ok(5))])]
            .into_iter()
            .chain(failures.map(|why| topic(&[(Some(5), Err(why))])))
            .chain(failures.map(|why| TopicOffsets { problem: Some(why), ..topic(&[]) }));
        for unknown in unknown {
            assert_eq!(total(std::slice::from_ref(&unknown)), (None, 1), "{unknown:?}");
            assert_eq!(total(&[caught_up.clone(), unknown.clone()]), (None, 1), "{unknown:?}");
            assert_eq!(total(&[behind.clone(), unknown]), (Some(3), 1), "a lower bound");
        }
        assert_eq!(total(&[]), (None, 0));
        assert_eq!(total(&[caught_up, topic(&[(None, Ok(0))])]), (Some(0), 0), "never written");
    }

    #[test]
    fn members_have_the_lag_of_their_partitions() {
        let hidden = TopicOffsets { topic: "x".into(), problem: Some(NotAuthorized), ..topic(&[]) };
        let owners = |names: &[&str]| (0..).zip(names.iter().map(|n| (*n).into())).collect();
        let lag = GroupLag {
            topics: vec![topic(&[1, 5, 2, 0].map(|offset| (Some(offset), Ok(5)))), hidden],
            owners: [("orders".into(), owners(&["a", "b", "a"])), ("x".into(), owners(&["b"]))]
                .into(),
            ..GroupLag::default()
        };
        let members: Vec<_> = lag.members().iter().map(|(m, t)| (m.as_str(), t.lag())).collect();
        assert_eq!(members, [("a", Some(7)), ("b", None)]);
    }
}
