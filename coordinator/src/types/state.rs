//! The replicated state of a shard: the result of replaying its log. Only [`replay`](crate::replay)
//! changes it.

use super::{
    classic::{ClassicGroup, ClassicPhase},
    config::GroupConfig,
    encoding::{since_level_2, since_v0_2, since_v0_3, since_v0_4, since_v0_5, since_v0_6},
    group_encoding,
    history::HistoryMark,
    ids::*,
    keys::KeyTable,
    pause::Pause,
    removed_keys::RemovedKeys,
    shared::{PartitionSet, Shared},
    shared_map::SharedMap,
    streams::StreamsGroup,
    token_map,
    topics::TopicMetadata,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

pub use super::{
    kind::{GroupKind, MemberKind},
    member::*,
    target_inputs::TargetInputs,
};

/// The replicated state of one shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardState {
    /// The number of applied entries. An entry that was decided on another number is a no-op
    /// (compare-and-append).
    pub sequence: u64,
    /// The counter for group revisions. Never reused; 0 means "no group".
    pub revision: u64,
    /// The highest token or assignment revision that this shard has issued. Never decreases.
    pub last_token: u64,
    /// The shard's time, ms: the time that leaders have served, added up. Retention uses it instead
    /// of a wall clock, so that a wrong clock expires nothing (`safety.md` 18).
    pub time_ms: u64,
    #[serde(with = "group_encoding")]
    pub groups: BTreeMap<GroupId, Arc<Group>>,
}

impl ShardState {
    /// The state without groups. A checkpoint writes it with every set of changed groups.
    pub fn head(&self) -> ShardState {
        ShardState {
            sequence: self.sequence,
            revision: self.revision,
            last_token: self.last_token,
            time_ms: self.time_ms,
            groups: BTreeMap::new(),
        }
    }
}

/// One group, of any [`kind`](Group::kind).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Group {
    /// The shard's revision at the last change of the group.
    pub revision: u64,
    /// The shard's time at the last change of the group.
    pub changed_at_ms: u64,
    pub epoch: Epoch,
    /// The shard's time when the current rebalance began. None if the group is stable or empty.
    pub rebalancing_since: Option<u64>,
    /// The group epoch that `target` was computed for.
    pub target_epoch: Epoch,
    #[serde(deserialize_with = "group_encoding::members")]
    pub members: SharedMap<MemberId, Shared<Member>>,
    /// The number of members that use each regular expression.
    pub regex_subscribers: BTreeMap<String, u64>,
    /// The member of each static instance id.
    pub instances: BTreeMap<InstanceId, MemberId>,
    /// The topics that each regular expression matched when it was last resolved.
    pub regexes: BTreeMap<String, ResolvedRegex>,
    /// The target assignment. Members without partitions may be absent.
    pub target: SharedMap<MemberId, PartitionSet>,
    /// The topics that `target` was computed for.
    pub target_topics: BTreeMap<TopicName, TopicMetadata>,
    /// The owner map: every partition that is assigned, pending revocation or held. A partition is
    /// granted only if it has no entry here (I1 one-owner).
    #[serde(with = "token_map")]
    pub owners: SharedMap<Partition, Owner>,
    #[serde(with = "token_map")]
    pub holds: SharedMap<Partition, Hold>,
    pub offsets: SharedMap<Partition, CommittedOffset>,
    /// The metadata of the subscribed topics, as last recorded.
    pub topics: BTreeMap<TopicName, TopicMetadata>,
    /// The newest metadata revision that the group has used. A leader with older metadata decides
    /// nothing that depends on metadata (`safety.md` 23).
    pub metadata_revision: u64,
    pub config: GroupConfig,
    /// Incarnations that left or were replaced. They cannot join again. Limited; the oldest are
    /// dropped first, and they expire if the state budget needs room.
    pub fenced: VecDeque<(MemberId, Incarnation)>,
    /// Incarnations that expired or were removed. They may join again until another incarnation of
    /// the same member id does. Limited like `fenced`.
    pub departed: VecDeque<(MemberId, Incarnation)>,
    /// The numbers of the group's history records. The records themselves are on disk (`safety.md`
    /// 29).
    pub history: HistoryMark,
    /// Why the group is quarantined. It grants nothing until it is repaired (`safety.md` 25).
    pub quarantined: Option<String>,
    /// Set while the group uses the classic protocol. It contains the members then.
    pub classic: Option<Box<ClassicGroup>>,
    /// What else `target` was computed from.
    #[serde(default, with = "since_level_2")]
    pub target_inputs: TargetInputs,
    /// Set while rebalancing is paused. `target` then also contains members that left, until they
    /// return or another member takes their place.
    #[serde(default, with = "since_level_2")]
    pub pause: Option<Pause>,
    /// Set while the group belongs to a Kafka Streams application. `topics` then contains its
    /// subtopologies, with the numbers of their tasks.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub streams: Option<Box<StreamsGroup>>,
    /// Set while the group has named keys. `topics` then contains their topic, with the number of
    /// assignable keys.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Option::is_none")]
    pub keys: Option<Box<KeyTable>>,
    /// When the last member crashed, in wall-clock ms. None if it left, or if there are members.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "Option::is_none")]
    pub abandoned_at_ms: Option<u64>,
    /// Removed keys that can be restored. No other key has one of these names.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "RemovedKeys::is_empty")]
    pub removed_keys: RemovedKeys,
    /// The fingerprints of the last processes that may have joined with `predecessor_dead`, oldest
    /// first. They outlast the tombstones. None until the first record of them.
    #[serde(default, with = "since_v0_5", skip_serializing_if = "Option::is_none")]
    pub claimants: Option<Shared<Vec<u32>>>,
    /// The highest generation or epoch that members saw before Baton took the group over from
    /// Kafka. The group counts on from here, even after a change of protocol (`safety.md` 32).
    #[serde(default, with = "since_v0_6", skip_serializing_if = "Option::is_none")]
    pub inherited_epoch: Option<Epoch>,
    /// The sets of [`unsettled_at`](Self::unsettled_at) that are not empty.
    #[serde(skip)]
    pub unsettled: SharedMap<MemberId, PartitionSet>,
}

impl Serialize for Group {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        Group::serialize(self, s)
    }
}

impl<'de> Deserialize<'de> for Group {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let mut group = Group::deserialize(d)?;
        group.rebuild_unsettled();
        Ok(group)
    }
}

/// The owner of a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    pub member: MemberId,
    pub incarnation: Incarnation,
    pub token: FencingToken,
    pub state: OwnerState,
}

/// A partition of a removed member that may still be using it (`safety.md` 12).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hold {
    pub member: MemberId,
    pub incarnation: Incarnation,
    pub token: FencingToken,
    /// The assignment revision of the grant. A message with an older revision does not end the
    /// hold.
    pub granted_at: AssignmentRevision,
    /// The enforced session of the removed member. The hold lasts for this time.
    pub enforced_session_ms: u64,
    /// [`Grant::topic_id`]. None if the member was removed below feature level 7.
    #[serde(default, with = "since_v0_5", skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<u128>,
}

/// The topics that a regular expression matches.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<TopicName>,
    /// The metadata revision that it was resolved on.
    pub revision: u64,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommittedOffset {
    pub offset: i64,
    pub metadata: OffsetMetadata,
    pub leader_epoch: Option<i32>,
    /// The leader's wall clock at the commit, ms. Only for display.
    pub committed_at_ms: u64,
    /// The shard's time at the commit. Retention uses it.
    pub time_ms: u64,
    /// The id of the topic at the time of the commit. A topic that is created again inherits no
    /// offsets.
    pub topic_id: u128,
    /// The token of the commit. 0 for an administrator.
    pub token: FencingToken,
    /// The `commit_seq` of the member. A commit with a lower one under the same token is stale.
    pub seq: u64,
}

impl Group {
    /// A new group: epoch 1 with an empty target for epoch 1 (KAFKA-20268).
    pub fn new() -> Self {
        Self {
            revision: 0,
            changed_at_ms: 0,
            epoch: 1,
            rebalancing_since: None,
            target_epoch: 1,
            members: SharedMap::new(),
            regex_subscribers: BTreeMap::new(),
            instances: BTreeMap::new(),
            regexes: BTreeMap::new(),
            target: SharedMap::new(),
            target_topics: BTreeMap::new(),
            owners: SharedMap::new(),
            holds: SharedMap::new(),
            offsets: SharedMap::new(),
            topics: BTreeMap::new(),
            metadata_revision: 0,
            config: GroupConfig::default(),
            fenced: VecDeque::new(),
            departed: VecDeque::new(),
            history: HistoryMark::default(),
            quarantined: None,
            classic: None,
            target_inputs: TargetInputs::default(),
            pause: None,
            streams: None,
            keys: None,
            abandoned_at_ms: None,
            removed_keys: RemovedKeys::default(),
            claimants: None,
            inherited_epoch: None,
            unsettled: SharedMap::new(),
        }
    }
    /// The state of the group in the terms of its protocol.
    pub fn state(&self) -> GroupState {
        if let Some(c) = self.as_classic() {
            return match c.phase {
                ClassicPhase::Empty => GroupState::Empty,
                ClassicPhase::Preparing => GroupState::PreparingRebalance,
                ClassicPhase::Completing => GroupState::CompletingRebalance,
                ClassicPhase::Stable => GroupState::Stable,
            };
        }
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch > self.target_epoch {
            GroupState::Assigning
        } else if self.members.values().all(|m| m.has_reached(self.target_epoch)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }
    /// Whether the group has never had a member. The consumer protocol treats such a group as
    /// nonexistent, even if it has offsets.
    pub fn is_blank(&self) -> bool {
        !self.is_classic()
            && self.members.is_empty()
            && self.holds.is_empty()
            && self.epoch == self.first_epoch()
    }
    /// The group's epoch before its first member joins.
    pub fn first_epoch(&self) -> Epoch {
        self.inherited_epoch.unwrap_or(1)
    }
    /// The number of members and of partitions of their topics together.
    pub fn size(&self) -> usize {
        let partitions: usize = self.topics.values().map(|t| t.partitions as usize).sum();
        self.members_count() + partitions
    }
    /// Whether this incarnation left or was replaced.
    pub fn is_fenced(&self, member: &MemberId, incarnation: Incarnation) -> bool {
        self.fenced.iter().any(|(m, i)| m == member && *i == incarnation)
    }
    /// All topics that at least one member subscribes to.
    pub fn subscribed_topics(&self) -> BTreeSet<TopicName> {
        let mut topics: BTreeSet<TopicName> =
            self.regexes.values().flat_map(|r| r.topics.iter()).cloned().collect();
        let mut before: Option<&Shared<BTreeSet<TopicName>>> = None;
        for m in self.members.values() {
            // Consecutive members usually share their subscription. Comparing it is faster than
            // searching each of its topics.
            if before != Some(&m.subscribed) {
                topics.extend(m.subscribed.iter().cloned());
                before = Some(&m.subscribed);
            }
        }
        topics.extend(self.streams_inputs().cloned());
        topics
    }
    /// The topics with committed offsets. Reads only one offset per topic.
    pub fn committed_topics(&self) -> impl Iterator<Item = &TopicName> {
        let next_topic = |p: &&Partition| {
            let last = Partition::new(p.topic.clone(), i32::MAX);
            self.offsets.iter_from(&last).map(|(next, _)| next).find(|next| next.topic != p.topic)
        };
        std::iter::successors(self.offsets.keys().next(), next_topic).map(|p| &p.topic)
    }
    /// The topics that a member subscribes to by name and by regular expression.
    pub fn subscription_of(&self, member: &Member) -> BTreeSet<TopicName> {
        let resolved = member.regex.as_ref().and_then(|r| self.regexes.get(r));
        let matched = resolved.into_iter().flat_map(|r| r.topics.iter());
        member.subscribed.iter().chain(matched).cloned().collect()
    }
    /// Whether a member subscribes to a topic. One that leaves does not any more, and during a
    /// pause no target follows that one could hand its partitions over with.
    pub fn subscribes(&self, member: &Member, topic: &TopicName) -> bool {
        let resolved = member.regex.as_ref().and_then(|r| self.regexes.get(r));
        let has = member.subscribed.contains(topic)
            || resolved.is_some_and(|r| r.topics.contains(topic))
            || self.streams_inputs().any(|t| t == topic);
        has && !member.is_leaving() && !(self.pause.is_some() && member.hands_over())
    }
    /// The number of members that use this regular expression.
    pub fn members_with_regex(&self, regex: &str) -> u64 {
        self.regex_subscribers.get(regex).copied().unwrap_or(0)
    }
    /// The epoch that members should reach. During a pause no target for the group epoch follows.
    pub fn reachable_epoch(&self) -> Epoch {
        if self.pause.is_some() { self.target_epoch } else { self.epoch }
    }
    /// Whether the target is current, and no partition is still on its way to another member. Unlike
    /// a stable [`state`](Self::state), this does not wait for keys that restart or were removed.
    pub fn has_finished_moves(&self) -> bool {
        self.epoch == self.target_epoch
            && !self.members.is_empty()
            && self.members.iter().all(|(id, member)| {
                member.has_reached(self.target_epoch) || self.awaits_no_move(id, member)
            })
    }
    /// Whether an HTTP member gets the rest of its target through its own releases alone.
    fn awaits_no_move(&self, id: &MemberId, member: &Member) -> bool {
        let is_full = member.profile.room_beside(member.assigned.len() + member.pending.len()) == 0;
        let has_arrived = |p: &Partition| self.owners.get(p).map_or(is_full, |o| o.member == *id);
        !member.is_kafka()
            && !member.is_leaving()
            && member.epoch != STATIC_LEAVE_EPOCH
            && self.unsettled_at(id).filter(|p| self.targets(id, p)).all(has_arrived)
    }
    /// Whether the next round of moves can follow a target that the limit on moves kept from being
    /// balanced.
    pub fn can_continue_moves(&self) -> bool {
        self.target_inputs.moves_left
            && self.pause.is_none()
            && !self.has_planned_moves()
            && self.has_finished_moves()
    }
    /// The assignor of the group's setting, or the one that most members prefer, or else `default`.
    /// On a tie the smaller name wins. Members that prefer `range` win over the setting, because
    /// their joins of topics would give wrong results otherwise.
    pub fn assignor<'a>(&'a self, default: &'a str) -> &'a str {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for m in self.members.values() {
            if let Some(a) = &m.assignor {
                *votes.entry(a).or_default() += 1;
            }
        }
        let voted = votes.into_iter().max_by(|a, b| a.1.cmp(&b.1).then(b.0.cmp(a.0)));
        let voted = voted.map(|(name, _)| name);
        let chosen = self.config.chosen_assignor().filter(|_| voted != Some("range"));
        chosen.or(voted).unwrap_or(default)
    }
    /// The member that may work on a partition now. One that left temporarily does not.
    pub fn serving_member(&self, partition: &Partition) -> Option<(&MemberId, &Member)> {
        let owner = self.owners.get(partition).filter(|o| o.state != OwnerState::Held)?;
        let member = self.members.get(&owner.member).filter(|m| m.epoch != STATIC_LEAVE_EPOCH)?;
        Some((&owner.member, member))
    }
    /// Whether this process is a member, or was removed and still has holds.
    pub fn has_process(&self, member: &MemberId, incarnation: Incarnation) -> bool {
        self.members.get(member).is_some_and(|m| m.incarnation == incarnation)
            || self.holds_of(member, incarnation).next().is_some()
    }
    /// The holds of one process.
    pub fn holds_of<'a>(
        &'a self,
        member: &'a MemberId,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = (&'a Partition, &'a Hold)> {
        self.holds.iter().filter(move |(_, h)| h.member == *member && h.incarnation == incarnation)
    }
    /// The hold with the highest token of each removed process.
    pub fn newest_holds(&self) -> BTreeMap<(&MemberId, Incarnation), &Hold> {
        let mut newest: BTreeMap<(&MemberId, Incarnation), &Hold> = BTreeMap::new();
        for h in self.holds.values() {
            let last = newest.entry((&h.member, h.incarnation)).or_insert(h);
            if h.token > last.token {
                *last = h;
            }
        }
        newest
    }
}
impl Default for Group {
    fn default() -> Self {
        Self::new()
    }
}

/// The state of a group as in KIP-848. `PreparingRebalance` and `CompletingRebalance` are states of
/// classic groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupState {
    Empty,
    Assigning,
    Reconciling,
    Stable,
    PreparingRebalance,
    CompletingRebalance,
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OwnerState {
    Assigned,
    PendingRevocation,
    Held,
    Free,
}
