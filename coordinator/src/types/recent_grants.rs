//! The last keys that a member was granted. A response lists its new grants without a search
//! through all its keys if they are among these.

use super::{ids::*, keys::key_partition, shared::Shared, state::Member};
use std::collections::{BTreeMap, VecDeque};

const KEPT_MAX: usize = 256;

/// Never stored, so replicas may remember different amounts. All values are therefore equal.
#[derive(Clone, Debug, Default)]
pub struct RecentGrants(Option<Shared<Remembered>>);

#[derive(Clone, Debug)]
struct Remembered {
    /// Every grant after this revision is in `keys`.
    since: AssignmentRevision,
    /// The revisions of the grants and the numbers of their keys, oldest first.
    keys: VecDeque<(AssignmentRevision, i32)>,
}

impl PartialEq for RecentGrants {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Member {
    /// Notes a step to this revision, before the member has it.
    pub(crate) fn note_grants(
        &mut self,
        revision: AssignmentRevision,
        granted: &[(Partition, FencingToken)],
    ) {
        let are_few_keys =
            granted.len() <= KEPT_MAX && granted.iter().all(|(p, _)| p.topic.is_keys());
        if !are_few_keys || self.statements().is_none() {
            return self.recent_grants.0 = None;
        }
        let new = || Remembered { since: self.assignment_revision, keys: VecDeque::new() }.into();
        let recent = self.recent_grants.0.get_or_insert_with(new);
        for (p, _) in granted {
            if recent.keys.len() == KEPT_MAX
                && let Some((forgotten, _)) = recent.keys.pop_front()
            {
                recent.since = forgotten;
            }
            recent.keys.push_back((revision, p.partition));
        }
    }

    /// The assigned partitions that were granted after this revision.
    pub fn granted_since(&self, revision: AssignmentRevision) -> BTreeMap<Partition, FencingToken> {
        let Some(recent) = self.recent_grants.0.as_ref().filter(|r| r.since <= revision) else {
            let newer = self.assigned.iter().filter(|(_, grant)| grant.granted_at > revision);
            return newer.map(|(p, grant)| (p.clone(), grant.token)).collect();
        };
        let newer = recent.keys.iter().rev().take_while(|(at, _)| *at > revision);
        let with_token = |p: Partition| self.assigned.get(&p).map(|grant| (p, grant.token));
        newer.map(|(_, number)| key_partition(*number)).filter_map(with_token).collect()
    }
}
