//! The routes that callers may still have.

use baton_coordinator::types::{
    ids::{GroupId, Millis},
    state::Group,
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// How many versions of a group are kept for callers that return, and for how long.
const VERSIONS_MAX: usize = 16;

const KEEP_MS: Millis = 10_000;

/// The versions of groups whose routes were served lately, oldest first. They share with the
/// present group what has not changed.
#[derive(Default)]
pub struct ServedVersions(BTreeMap<GroupId, VecDeque<(Millis, Arc<Group>)>>);

impl ServedVersions {
    pub fn find(&self, group: &GroupId, revision: u64) -> Option<Arc<Group>> {
        self.0.get(group)?.iter().map(|(_, g)| g).find(|g| g.revision == revision).cloned()
    }

    pub fn add(&mut self, group: &GroupId, g: Arc<Group>, now: Millis) {
        let versions = self.0.entry(group.clone()).or_default();
        versions.retain(|(_, other)| other.revision != g.revision);
        if versions.len() == VERSIONS_MAX {
            versions.pop_front();
        }
        versions.push_back((now, g));
    }

    pub fn expire(&mut self, now: Millis) {
        self.0.retain(|_, versions| {
            versions.retain(|(at, _)| now < at + KEEP_MS);
            !versions.is_empty()
        });
    }
}
