//! Finds the groups that need attention, for event streams. Some problems begin or end without a
//! change to the group, only because time has passed.

use crate::{
    messages::queries::{GroupInfo, ShardAnswer, ShardQuery},
    state::inner::Inner,
};
use baton_coordinator::{
    shard::shard_of,
    types::{
        ids::{GroupId, Millis},
        shared_map::SharedMap,
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// The shortest time for which the result of a search is reused.
const VALID_MS: Millis = 1_000;
/// The time between two searches is at least this number of times their duration.
const PAUSE_FACTOR: Millis = 200;

/// The texts of problems by group. Clones share what is equal.
pub type Problems = SharedMap<GroupId, Arc<str>>;

/// Records that a group has the problem in `info`, or none.
pub fn note_problem(problems: &mut Problems, info: &GroupInfo) {
    let text = info.problem.as_ref().map(|(text, _)| text.as_str());
    if problems.get(&info.group).map(|known| &**known) != text {
        match text {
            Some(text) => problems.insert(info.group.clone(), text.into()),
            None => problems.remove(&info.group),
        };
    }
}

impl Inner {
    /// The problems of all groups. One search serves all streams. None while it runs.
    pub async fn recent_problems(&self) -> Option<Problems> {
        let mut known = self.group_problems.try_lock().ok()?;
        let began = self.now();
        if began >= known.valid_until {
            known.texts = self.search_problems(known.texts.clone()).await;
            let now = self.now();
            known.valid_until = now + VALID_MS.max((now - began) * PAUSE_FACTOR);
        }
        Some(known.texts.clone())
    }

    /// Updates `problems`. The groups of a shard that cannot be read keep theirs.
    async fn search_problems(&self, mut problems: Problems) -> Problems {
        let query = ShardQuery::Groups { group: None, only_problems: true };
        let shards = 0..self.config.shards;
        let found = self.read_shards(shards.map(|shard| (shard, query.clone())).collect()).await;
        let is_read = |group: &&GroupId| found.contains_key(&shard_of(group, self.config.shards));
        let mut ended: BTreeSet<GroupId> = problems.keys().filter(is_read).cloned().collect();
        for info in found.into_values().flat_map(ShardAnswer::into_groups) {
            ended.remove(&info.group);
            note_problem(&mut problems, &info);
        }
        for group in ended {
            problems.remove(&group);
        }
        problems
    }
}
