//! Reads the offsets of the groups that this node leads into the cache.

use super::{load, readers};
use crate::{
    locks::lock,
    messages::offsets::{
        GroupLag, GroupTotal, LagTotal, TopicOffsets, UnknownOffset, WantedOffsets,
    },
    raft_group::RaftGroup,
    state::{
        inner::Inner,
        lag_cache::{LagCache, Reading},
    },
};
use baton_coordinator::{
    shard::shard_of,
    types::{
        ids::{GroupId, Millis, TopicName},
        state::Group,
    },
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Time between two reads of all groups. After a slow read it is [`REST`] times its duration.
const INTERVAL_MS: Millis = 10_000;
const INTERVAL_MAX_MS: Millis = 60_000;
const REST: u64 = 10;
/// Time limit of each request to the upstream.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A request for one group reads its offsets again if they are older.
const FRESH_MS: Millis = 1_000;

impl LagCache {
    /// Reads the offsets of these groups in one batch. `now` is the time of the call.
    async fn refresh(&self, groups: &[(GroupId, Arc<Group>)], now: Millis) {
        let Some(source) = self.source.get().filter(|_| !groups.is_empty()) else { return };
        let subscribed: Vec<_> =
            groups.iter().map(|(_, g)| readers::subscribed_topics(g)).collect();
        // Kafka omits the commits for topics that an account may not describe. Asking for the earlier
        // topics by name shows whether that is why they are gone.
        let wanted = groups.iter().zip(&subscribed).map(|((group, _), subscribed)| {
            let earlier = self.get(group).unwrap_or_default().topics;
            let topics = earlier.iter().map(|t| &t.topic).chain(subscribed).cloned().collect();
            WantedOffsets { group: group.clone(), topics }
        });
        let results = source.read_groups(wanted.collect(), REQUEST_TIMEOUT).await;
        for (((group, _), subscribed), mut result) in groups.iter().zip(&subscribed).zip(results) {
            if let Ok(topics) = &mut result {
                topics.retain(|topic| is_used(topic, subscribed));
            }
            self.store(group, now, result);
        }
    }
}

/// Whether a group subscribes to the topic, has commits for it, or may have some.
fn is_used(topic: &TopicOffsets, subscribed: &BTreeSet<TopicName>) -> bool {
    subscribed.contains(&topic.topic)
        || topic.problem.is_some_and(|problem| problem != UnknownOffset::UnknownTopic)
        || topic.partitions.iter().any(|p| p.committed.is_some())
}

/// Reads all groups at intervals, and within a second after this node's leaderships have changed.
pub async fn refresh_regularly(inner: Arc<Inner>) {
    let (mut due, mut shards) = (0, Vec::new());
    loop {
        baton_raft::tick::sleep(Duration::from_secs(1)).await;
        let (began, led) = (inner.now(), inner.led_shards());
        if inner.is_stalled() || began < due && led == shards {
            continue;
        }
        shards = led;
        let mut groups = inner.led_groups();
        groups.retain(|(_, g)| readers::has_upstream_offsets(g));
        let ids: BTreeSet<&GroupId> = groups.iter().map(|(id, _)| id).collect();
        lock(&inner.lag.groups).retain(|id, _| ids.contains(id));
        inner.lag.refresh(&groups, began).await;
        groups.iter().filter(|(_, g)| g.balances_by_load()).for_each(|(id, _)| inner.pass_load(id));
        let now = inner.now();
        due = now + ((now - began) * REST).clamp(INTERVAL_MS, INTERVAL_MAX_MS);
    }
}

impl Inner {
    /// The shards (from 0) that this node leads with a quorum.
    fn led_shards(&self) -> Vec<u16> {
        let led = self.shard_groups().filter(|group| self.leads(*group) && self.has_quorum(*group));
        led.map(RaftGroup::shard).collect()
    }

    fn pass_load(&self, id: &GroupId) {
        let Some(Reading { topics, read_at, problem, .. }) = self.lag.get(id) else { return };
        let reading = load::reading(&topics, read_at.unwrap_or(0), problem.as_deref());
        self.shards[usize::from(shard_of(id, self.config.shards))]
            .shard()
            .note_offsets(id, reading);
    }

    /// Copies only references, so that no heartbeat waits for the lock of its shard.
    fn led_groups(&self) -> Vec<(GroupId, Arc<Group>)> {
        let mut groups = Vec::new();
        for shard in self.led_shards() {
            let shard = self.shards[usize::from(shard)].shard();
            groups.extend(shard.state().groups.iter().map(|(id, g)| (id.clone(), g.clone())));
        }
        groups
    }

    /// The offsets of one group, read again unless they are fresh. None: Baton stores them.
    pub(super) async fn read_lag(
        self: &Arc<Self>,
        id: &GroupId,
    ) -> Result<Option<GroupLag>, String> {
        let shard = &self.shards[usize::from(shard_of(id, self.config.shards))];
        let group = shard.shard().state().groups.get(id).cloned();
        let group = group.ok_or("the group's leader has changed")?;
        if !readers::has_upstream_offsets(&group) {
            return Ok(None);
        }
        let (asked, this, one) = (self.now(), self.clone(), [(id.clone(), group.clone())]);
        let refresh = async move {
            if this.lag.get(&one[0].0).is_none_or(|r| r.tried_at + FRESH_MS <= asked) {
                this.lag.refresh(&one, this.now()).await;
            }
        };
        self.lag.read_for_user(refresh).await;
        let reading = self.lag.get(id).unwrap_or_default();
        let is_old = reading.read_at.is_none_or(|at| at + INTERVAL_MS + FRESH_MS < asked);
        let late = is_old.then(|| "the upstream did not respond in time".into());
        Ok(Some(GroupLag {
            topics: reading.topics.to_vec(),
            former_topics: readers::former_topics(&group, &reading.topics),
            owners: readers::owners(&group),
            age_ms: reading.read_at.map(|at| self.now() - at),
            problem: reading.problem.or(late),
        }))
    }

    /// The Kafka groups that this node leads. With a topic: all its groups that use the topic.
    pub fn cached_totals(&self, topic: Option<&TopicName>) -> Vec<GroupTotal> {
        let total = |(group, g): (GroupId, Arc<Group>)| {
            let is_kafka = self.config.limits.external_offsets && readers::has_upstream_offsets(&g);
            let reading = self.lag.get(&group).filter(|_| is_kafka).unwrap_or_default();
            let former = readers::former_topics(&g, &reading.topics);
            let counts = |name| topic.map_or_else(|| !former.contains(name), |only| only == name);
            let topics = || reading.topics.iter().filter(|t| counts(&t.topic));
            let is_listed = match topic {
                Some(topic) => topics().next().is_some() || readers::uses(&g, topic),
                None => is_kafka,
            };
            is_listed.then(|| GroupTotal {
                group,
                members: g.members_count() as u64,
                is_kafka,
                total: LagTotal::of(topics()),
                age_ms: reading.read_at.map(|at| self.now() - at),
                problem: reading.problem.clone(),
            })
        };
        self.led_groups().into_iter().filter_map(total).collect()
    }
}
