//! Selects the groups of a page, without reading those before or after it.

use crate::messages::queries::GroupPage;
use baton_coordinator::{
    command::GroupState,
    types::{ids::GroupId, state::Group},
};
use std::{collections::BTreeMap, sync::Arc};

impl GroupPage {
    /// Whether a group belongs to the list that this page continues.
    pub fn includes(&self, id: &GroupId, state: GroupState, is_classic: bool) -> bool {
        self.after.as_ref().is_none_or(|after| id > after)
            && self.prefixes.iter().any(|prefix| id.as_str().starts_with(prefix))
            && self.state.is_none_or(|wanted| wanted == state)
            && self.classic.is_none_or(|wanted| wanted == is_classic)
    }

    /// Adds the groups of one shard to those that are `selected` from others, and keeps the first.
    pub(super) fn select(
        &self,
        groups: &BTreeMap<GroupId, Arc<Group>>,
        selected: &mut BTreeMap<GroupId, Arc<Group>>,
    ) {
        for prefix in &self.prefixes {
            let first = self.after.clone().unwrap_or("".into()).max(prefix.as_str().into());
            for (id, g) in groups.range(first..) {
                let is_full = selected.len() >= self.limit;
                let is_beyond =
                    is_full && selected.last_key_value().is_none_or(|(last, _)| id > last);
                if is_beyond || !id.as_str().starts_with(prefix) {
                    break;
                }
                if self.includes(id, g.state(), g.is_classic()) {
                    selected.insert(id.clone(), g.clone());
                }
                if selected.len() > self.limit {
                    selected.pop_last();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_list_each_matching_group_of_all_shards_once_and_in_order() {
        let ids =
            || (0..300).map(|n| GroupId::from(format!("{}{n}", ["a", "ab", "b", "c"][n % 4])));
        let shard = |group| ids().skip(group).step_by(3).map(|id| (id, Arc::default())).collect();
        let shards: [BTreeMap<GroupId, Arc<Group>>; 3] = [0, 1, 2].map(shard);
        for prefixes in [&[""][..], &["c", "ab", "a"], &["b1"], &["x"], &[]] {
            let prefixes = Vec::from_iter(prefixes.iter().map(ToString::to_string));
            let mut page =
                GroupPage { after: None, prefixes, state: None, classic: None, limit: 7 };
            let mut expected =
                Vec::from_iter(ids().filter(|id| page.includes(id, GroupState::Empty, false)));
            expected.sort();
            for chunk in expected.chunks(7).chain([&[][..]]) {
                let mut selected = BTreeMap::new();
                shards.iter().for_each(|groups| page.select(groups, &mut selected));
                assert_eq!(Vec::from_iter(selected.into_keys()), chunk, "{page:?}");
                page.after = chunk.last().cloned();
            }
        }
    }
}
