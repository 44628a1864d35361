//! An offset stays with the topic or key for which it was committed. The model follows the records
//! alone, so it does not trust what the state keeps for removed keys and holds.

use crate::{CheckResult, violation};
use baton_coordinator::{
    records::Record,
    types::{ids::*, keys::*, state::Group},
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct InheritanceChecker {
    /// The topic id under which each token was granted.
    topic_ids: BTreeMap<FencingToken, u128>,
    /// The last commit for each key, also while it is removed.
    key_offsets: BTreeMap<GroupId, BTreeMap<KeyName, i64>>,
}

impl InheritanceChecker {
    /// `g` is the group before the record.
    pub(super) fn check_record(&mut self, id: &GroupId, r: &Record, g: &Group) -> CheckResult {
        let offsets = self.key_offsets.entry(id.clone()).or_default();
        let has_number = |name: &KeyName| g.keys.as_ref().is_some_and(|t| t.find(name).is_some());
        match r {
            Record::Reconciled(step) => {
                let id = |p: &Partition| g.topics.get(&p.topic).map(|topic| topic.id);
                let grants = step.granted.iter().filter_map(|(p, token)| Some((*token, id(p)?)));
                self.topic_ids.extend(grants);
            }
            Record::Offset(o) => {
                let (p, o) = (&o.partition, &o.committed);
                offsets.extend(g.key_of(p).map(|name| (name.clone(), o.offset)));
                // Kafka clients commit by name, and holds below feature level 7 have no topic id.
                let has_id = o.seq > 0 && g.holds.get(p).is_none_or(|h| h.topic_id.is_some());
                if has_id && self.topic_ids.get(&o.token).is_some_and(|id| *id != o.topic_id) {
                    return violation("durable", format!("{id} {p}: a commit changed its topic"));
                }
            }
            Record::Keys(change) => {
                // A key that returns starts fresh unless it is restored, even if it has an owner.
                for (_, name, _) in change.put.iter().filter(|k| g.number_of(&k.1).is_none()) {
                    let is_kept = has_number(name) || g.removed_keys.contains_key(name);
                    if !(change.restores && is_kept) {
                        offsets.remove(name);
                    }
                }
            }
            Record::OffsetsRemoved { topic } if topic.is_keys() => {
                offsets.retain(|name, _| !has_number(name))
            }
            Record::Deleted => offsets.clear(),
            _ => {}
        }
        Ok(())
    }

    /// Each key has exactly the offset that was last committed under its name.
    pub(super) fn check_key_offsets(&self, id: &GroupId, g: &Group) -> CheckResult {
        for (number, Key { name, .. }) in g.keys.iter().flat_map(|table| table.all().iter()) {
            let expected = self.key_offsets.get(id).and_then(|all| all.get(name));
            let stored = g.offsets.get(&key_partition(*number)).map(|o| &o.offset);
            if stored != expected {
                return violation(
                    "durable",
                    format!("{id}: {name} has {stored:?}, not {expected:?}"),
                );
            }
        }
        Ok(())
    }
}
