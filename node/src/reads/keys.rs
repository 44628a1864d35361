//! The search for keys in the groups of a shard.

use crate::messages::queries::{FoundKeys, KeySearch};
use baton_coordinator::types::{
    ids::{GroupId, KeyName},
    state::Group,
};
use std::{
    collections::{BTreeMap, BinaryHeap},
    sync::Arc,
};

impl KeySearch {
    pub(crate) fn run(&self, groups: &BTreeMap<GroupId, Arc<Group>>) -> FoundKeys {
        let (text, prefixes) = (self.text.to_ascii_lowercase(), &self.group_prefixes);
        let is_searched =
            |id: &str| prefixes.is_empty() || prefixes.iter().any(|p| id.starts_with(p));
        let keys = groups.iter().filter(|(id, _)| is_searched(id.as_str())).flat_map(|(id, g)| {
            let keys = g.keys.iter().flat_map(|table| table.all().values());
            keys.filter(|key| !key.is_removed).map(move |key| (&key.name, id))
        });
        self.select_best(keys.filter(|(key, _)| key.as_str().to_ascii_lowercase().contains(&text)))
    }

    pub(crate) fn select_best<'a>(
        &self,
        matches: impl Iterator<Item = (&'a KeyName, &'a GroupId)>,
    ) -> FoundKeys {
        let (mut best, mut has_more) = (BinaryHeap::new(), false);
        for (key, group) in matches {
            best.push((key.as_str().len(), key, group));
            if best.len() > self.limit {
                best.pop();
                has_more = true;
            }
        }
        let keys = best.into_sorted_vec().into_iter().map(|(_, k, g)| (k.clone(), g.clone()));
        FoundKeys { keys: keys.collect(), has_more }
    }
}
