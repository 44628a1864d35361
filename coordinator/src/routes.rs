//! Routes: where requests for a key or a partition go. Any replica of a group can compute them.
//!
//! A route is a hint. It may be outdated when it is used, so the member that gets a request checks
//! whether it owns the partition.

use crate::types::{ids::*, keys::*, state::*};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Which routes of a group a caller wants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Selection {
    /// All keys, or the partitions of a topic that have an owner.
    Topic(TopicName),
    Key(KeyName),
    Partition(Partition),
}

impl Selection {
    /// Whether the group has more than `max` of these routes. Reads no more than that.
    pub fn exceeds(&self, group: &Group, max: usize) -> bool {
        match self {
            Selection::Topic(topic) if topic.is_keys() => group.keys_count() > max,
            Selection::Topic(topic) => owned_partitions(group, topic).nth(max).is_some(),
            Selection::Key(_) | Selection::Partition(_) => false,
        }
    }

    /// Keeps the former routes that may concern this selection in `new`.
    pub fn filter<'a>(
        &'a self,
        former: impl Iterator<Item = &'a FormerRoute> + Clone,
        new: &Group,
    ) -> impl Iterator<Item = &'a FormerRoute> {
        // A key that is removed and added again can get another number.
        let mut of_key = BTreeSet::new();
        if let Selection::Key(name) = self {
            let routes = former.clone().filter_map(|(_, before)| before.as_ref());
            of_key.extend(routes.filter(|r| r.key.as_ref() == Some(name)).map(|r| r.partition));
            of_key.extend(new.number_of(name));
        }
        former.filter(move |(p, _)| match self {
            Selection::Topic(topic) => p.topic == *topic,
            Selection::Key(_) => p.topic.is_keys() && of_key.contains(&p.partition),
            Selection::Partition(only) => p == only,
        })
    }
}

fn owned_partitions<'a>(
    group: &'a Group,
    topic: &'a TopicName,
) -> impl Iterator<Item = &'a Partition> {
    let owned = group.owners.iter_from(&Partition::new(topic.clone(), 0)).map(|(p, _)| p);
    owned.take_while(move |p| p.topic == *topic)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Route {
    pub partition: i32,
    pub key: Option<KeyName>,
    /// None while no member works on the partition.
    pub member: Option<MemberId>,
    pub address: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
}

/// The routes of a group at one of its revisions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Routes {
    pub revision: u64,
    /// False if only the changes since an earlier revision are listed.
    pub is_complete: bool,
    pub routes: Vec<Route>,
    /// Keys that no longer exist.
    pub removed: Vec<KeyName>,
}

impl Routes {
    pub fn of(group: &Group, selection: &Selection) -> Routes {
        let partitions: Vec<Partition> = match selection {
            Selection::Topic(topic) if topic.is_keys() => group
                .keys
                .iter()
                .flat_map(|table| table.live_numbers())
                .map(key_partition)
                .collect(),
            Selection::Topic(topic) => owned_partitions(group, topic).cloned().collect(),
            Selection::Key(name) => group.number_of(name).map(key_partition).into_iter().collect(),
            Selection::Partition(p) => vec![p.clone()],
        };
        let routes = partitions.iter().filter_map(|p| route(group, p)).collect();
        Routes { revision: group.revision, is_complete: true, routes, removed: Vec::new() }
    }

    /// What has changed from `old` to `new`. Reads only what the two do not share.
    pub fn changed(old: &Group, new: &Group, selection: &Selection) -> Routes {
        Routes::since(&former_routes(old, new), new, selection)
    }

    /// What has changed over several revisions, given their former routes, oldest first.
    pub fn since<'a>(
        former: impl IntoIterator<Item = &'a FormerRoute>,
        new: &Group,
        selection: &Selection,
    ) -> Routes {
        let mut oldest = BTreeMap::new();
        for (p, before) in former {
            oldest.entry(p).or_insert(before);
        }
        let mut changes = Routes { revision: new.revision, ..Routes::default() };
        for (p, before) in oldest {
            let is_selected = |r: &Route| match selection {
                Selection::Topic(topic) => p.topic == *topic,
                Selection::Key(name) => r.key.as_ref() == Some(name),
                Selection::Partition(only) => p == only,
            };
            let (before, now) = (before.clone().filter(is_selected), route(new, p));
            changes.routes.extend(now.filter(|r| is_selected(r) && before.as_ref() != Some(r)));
            changes
                .removed
                .extend(before.and_then(|r| r.key).filter(|k| new.number_of(k).is_none()));
        }
        changes
    }

    pub fn is_empty(&self) -> bool {
        self.routes.is_empty() && self.removed.is_empty()
    }
}

/// The route that a partition had before a change. None for a key that did not exist.
pub type FormerRoute = (Partition, Option<Route>);

/// The routes of `old` that differ in `new`.
pub fn former_routes(old: &Group, new: &Group) -> Vec<FormerRoute> {
    let partitions: BTreeSet<_> = candidates(old, new).chain(candidates(new, old)).collect();
    let former = partitions.into_iter().map(|p| (p.clone(), route(old, &p)));
    former.filter(|(p, before)| *before != route(new, p)).collect()
}

/// Whether [`former_routes`] would compare more than `max` routes. Reads no more than that.
pub fn differ_widely(old: &Group, new: &Group, max: usize) -> bool {
    candidates(old, new).chain(candidates(new, old)).nth(max).is_some()
}

/// None for a key that does not exist.
fn route(group: &Group, partition: &Partition) -> Option<Route> {
    let key = match partition.topic.is_keys() {
        true => Some(group.keys.as_ref()?.live(partition.partition)?.name.clone()),
        false => None,
    };
    let serving = group.serving_member(partition);
    Some(Route {
        partition: partition.partition,
        key,
        member: serving.map(|(id, _)| id.clone()),
        address: serving.and_then(|(_, m)| m.client.address.clone()),
        is_suspended: group.suspension(partition).is_some(),
    })
}

/// The partitions of `group` whose routes may differ in `other`.
fn candidates<'a>(group: &'a Group, other: &'a Group) -> impl Iterator<Item = Partition> + 'a {
    static NO_KEYS: std::sync::LazyLock<KeyTable> = std::sync::LazyLock::new(KeyTable::default);
    let table = |g: &'a Group| g.keys.as_deref().unwrap_or(&NO_KEYS);
    let changed = table(group).all().changed_since(table(other).all()).map(|(number, _)| *number);
    let suspended = table(group).suspended.changed_since(&table(other).suspended);
    let keys = changed.chain(suspended.map(|(number, _)| *number)).map(key_partition);
    let reach = |m: &'a Member| (&m.client.address, m.epoch == STATIC_LEAVE_EPOCH);
    let moved_members = group
        .members
        .changed_since(&other.members)
        .filter(move |(id, m)| other.members.get(id).is_some_and(|o| reach(o) != reach(m)));
    let of_members = moved_members.flat_map(|(_, m)| m.grants().map(|(p, ..)| p));
    group.owners.changed_since(&other.owners).map(|(p, _)| p).chain(of_members).cloned().chain(keys)
}
