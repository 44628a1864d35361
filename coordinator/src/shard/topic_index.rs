//! The groups that use each topic, so that a leader examines only those that new metadata affects.
//!
//! Listing the topics of a group searches its members. Replay therefore only marks the group, and the
//! next change of the metadata indexes and examines it. A group that still differs from the metadata
//! is marked again, so the leader decides as if it had examined every group.

use crate::{
    records::{Batch, Record},
    types::{ids::*, state::*, topics::Metadata},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
pub(super) struct TopicIndex {
    /// Groups that the next change of the metadata examines, whatever it changes.
    marked: BTreeSet<GroupId>,
    /// The sorted topics of each group that has any.
    topics: BTreeMap<GroupId, Vec<TopicName>>,
    /// The same pairs, by topic.
    users: BTreeSet<(TopicName, GroupId)>,
    /// Groups with regular expressions, which every new topic may match.
    with_regexes: BTreeSet<GroupId>,
}

impl TopicIndex {
    pub(super) fn mark_group(&mut self, id: &GroupId) {
        self.marked.insert(id.clone());
    }

    /// Follows a replayed batch, given its group before and after the entry.
    pub(super) fn follow_batch(
        &mut self,
        batch: &Batch,
        before: Option<&Group>,
        after: Option<&Group>,
    ) {
        let Some(after) = after else {
            self.marked.remove(&batch.group);
            self.with_regexes.remove(&batch.group);
            return self.set_topics(&batch.group, Vec::new());
        };
        // Commits are frequent, and only the first one of a partition can add a topic.
        let only_overwrites = batch.records.iter().all(|r| matches!(r, Record::Offset(_)))
            && before.is_some_and(|before| before.offsets.len() == after.offsets.len());
        if !only_overwrites {
            self.mark_group(&batch.group);
        }
    }

    /// Returns the marked groups and those that depend on a difference between the two images, and
    /// removes the marks. Some of them may not exist.
    pub(super) fn take_affected(
        &mut self,
        state: &ShardState,
        before: &Metadata,
        image: &Metadata,
    ) -> BTreeSet<GroupId> {
        let mut groups = std::mem::take(&mut self.marked);
        for (id, group) in groups.iter().filter_map(|id| state.groups.get_key_value(id)) {
            self.index_group(id, group);
        }
        groups.extend(image.group_configs.changed_keys(&before.group_configs).cloned());
        if !self.users.is_empty() {
            let layouts = image.layout_changes.changed_keys(&before.layout_changes);
            let topics = image.topics.changed_keys(&before.topics).chain(layouts);
            groups.extend(topics.flat_map(|topic| self.users_of(topic)).cloned());
        }
        if image.topics_made_at != before.topics_made_at {
            groups.extend(self.with_regexes.iter().cloned());
        }
        groups
    }

    fn users_of<'a>(&'a self, topic: &'a TopicName) -> impl Iterator<Item = &'a GroupId> {
        let from = self.users.range((topic.clone(), GroupId::from(""))..);
        from.take_while(move |(t, _)| t == topic).map(|(_, id)| id)
    }

    fn index_group(&mut self, id: &GroupId, group: &Group) {
        let mut topics = group.subscribed_topics();
        topics.extend(group.topics.keys().chain(group.committed_topics()).cloned());
        self.set_topics(id, topics.into_iter().filter(|topic| !topic.is_keys()).collect());
        if group.regex_subscribers.is_empty() {
            self.with_regexes.remove(id);
        } else {
            self.with_regexes.insert(id.clone());
        }
    }

    fn set_topics(&mut self, id: &GroupId, topics: Vec<TopicName>) {
        let before = self.topics.remove(id).unwrap_or_default();
        if before != topics {
            for topic in before {
                self.users.remove(&(topic, id.clone()));
            }
            self.users.extend(topics.iter().map(|topic| (topic.clone(), id.clone())));
        }
        if !topics.is_empty() {
            self.topics.insert(id.clone(), topics);
        }
    }
}
