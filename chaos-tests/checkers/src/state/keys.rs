//! Checks of named keys. Beliefs and writes count by name, whatever number a key has.

use super::StateChecker;
use crate::{CheckResult, violation};
use baton_coordinator::{
    command::HeartbeatView,
    records::{Batch, Record},
    routes::{Route, Routes, Selection},
    types::{ids::*, keys::*, state::Group},
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct KeyChecker {
    /// What members were told that each token is for: a topic with the name of the key.
    resources: BTreeMap<u64, Partition>,
    /// Each group with keys after its last batch.
    groups: BTreeMap<GroupId, Group>,
}

fn resource_of(name: &KeyName) -> Partition {
    Partition::new(format!("@{name}"), 0)
}

impl KeyChecker {
    /// What a member that has this grant works on.
    pub(super) fn resource<'a>(&'a self, p: &'a Partition, token: u64) -> &'a Partition {
        self.resources.get(&token).filter(|_| p.topic.is_keys()).unwrap_or(p)
    }

    /// A token never changes its name.
    pub(super) fn check_response(&mut self, v: &HeartbeatView) -> CheckResult {
        for (p, token) in v.grants().filter(|(p, _)| p.topic.is_keys()) {
            let Some(resource) = v.keys.get(&p.partition).map(resource_of) else { continue };
            let first = self.resources.entry(token.0).or_insert_with(|| resource.clone());
            if *first != resource {
                let text = format!("token {} is for {first} and for {resource}", token.0);
                return violation("fencing", text);
            }
        }
        Ok(())
    }
}

impl StateChecker {
    /// Checks what a batch does to the keys of its group, to their offsets and to their routes.
    pub(super) fn check_keys(&mut self, b: &Batch, after: Option<&Group>) -> CheckResult {
        let before = self.keys.groups.remove(&b.group);
        let Some(g) = after.filter(|g| g.keys.is_some() || before.is_some()) else { return Ok(()) };
        self.keys.groups.insert(b.group.clone(), g.clone());
        let Some(before) = before else { return Ok(()) };
        // A key can be freed and return within one batch.
        let is_removed = |number: i32| {
            let removes = |r: &Record| matches!(r, Record::Keys(k) if k.removed.contains(&number));
            before.keys.as_ref().is_none_or(|table| table.live(number).is_none())
                || b.records.iter().any(removes)
        };
        let may_be_gone = |p: &Partition| p.topic.is_keys() && is_removed(p.partition);
        if before.offsets.keys().any(may_be_gone) || b.records.iter().any(|r| has(r, may_be_gone)) {
            *self.deletions.entry(b.group.clone()).or_default() += 1;
            self.acked.retain(|(id, p), _| *id != b.group || !may_be_gone(p));
            self.seen.retain(|(id, p), _| *id != b.group || !may_be_gone(p));
        }
        for (p, o) in g.offsets.iter().filter(|(p, _)| p.topic.is_keys()) {
            let committed_for = self.keys.resources.get(&o.token.0);
            let name = g.key_of(p).map(resource_of);
            if name.is_none() || committed_for.is_some_and(|c| Some(c) != name.as_ref()) {
                let text = format!("{}: {name:?} has the offset of {committed_for:?}", b.group);
                return violation("durable", text);
            }
        }
        check_routes(&b.group, &before, g)
    }
}

/// Whether the record commits an offset of such a partition.
fn has(r: &Record, is_such: impl Fn(&Partition) -> bool) -> bool {
    matches!(r, Record::Offset(o) if is_such(&o.partition))
}

/// A router that applies the changes has the same table as one that reads all routes.
fn check_routes(id: &GroupId, before: &Group, after: &Group) -> CheckResult {
    let all = Selection::Topic(keys_topic().clone());
    let by_key = |routes: Vec<Route>| routes.into_iter().map(|r| (r.key.clone(), r));
    let mut table: BTreeMap<_, _> = by_key(Routes::of(before, &all).routes).collect();
    let changes = Routes::changed(before, after, &all);
    table.retain(|key, _| key.as_ref().is_none_or(|key| !changes.removed.contains(key)));
    table.extend(by_key(changes.routes));
    let expected: BTreeMap<_, _> = by_key(Routes::of(after, &all).routes).collect();
    if table == expected {
        return Ok(());
    }
    violation("complete", format!("{id}: a router has {table:?}, not {expected:?}"))
}
