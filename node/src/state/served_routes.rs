//! The recent changes of routes, so that a caller that returns gets only what it has missed.

use crate::{locks::lock, read_budget::run_aside};
use baton_coordinator::{
    routes::{FormerRoute, differ_widely, former_routes},
    types::{
        ids::{GroupId, Millis},
        state::Group,
    },
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};

const KEEP_MS: Millis = 10_000;
/// For the changes of all groups. The group that has the most loses its oldest first.
const BYTES_MAX: usize = 16 << 20;
/// More routes are compared beside the threads that serve heartbeats.
const MANY_ROUTES: usize = 4_000;

/// The step from one served revision to the next. Most steps change no route.
struct Step {
    from: u64,
    at: Millis,
    bytes: usize,
    former: Arc<[FormerRoute]>,
}

impl Step {
    fn between(old: &Group, new: &Group, at: Millis) -> Step {
        let former: Arc<[FormerRoute]> = former_routes(old, new).into();
        let texts = former.iter().flat_map(|(_, route)| route).flat_map(|r| {
            let key = r.key.as_ref().map(|key| key.as_str());
            [key, r.member.as_ref().map(|id| id.as_str()), r.address.as_deref()]
        });
        let texts: usize = texts.flatten().map(str::len).sum();
        // A queue has room for up to twice its length.
        let bytes = 2 * size_of::<Step>() + size_of_val(&*former) + texts;
        Step { from: old.revision, at, bytes, former }
    }
}

struct Journal {
    /// It shares with the present group what has not changed.
    newest: Arc<Group>,
    served_at: Millis,
    steps: VecDeque<Step>,
    bytes: usize,
}

impl Journal {
    /// Returns the bytes that are freed.
    fn drop_oldest(&mut self, count: usize) -> usize {
        let freed = self.steps.drain(..count).map(|step| step.bytes).sum();
        self.steps.shrink_to(2 * self.steps.len());
        self.bytes -= freed;
        freed
    }
}

#[derive(Default)]
struct Journals {
    groups: BTreeMap<GroupId, Journal>,
    bytes: usize,
}

impl Journals {
    fn trim(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(largest) = self.groups.values_mut().max_by_key(|journal| journal.bytes)
        {
            self.bytes -= largest.drop_oldest(largest.steps.len().div_ceil(4));
        }
    }
}

/// Routes are compared outside the lock, because a change can affect 100,000 of them.
#[derive(Default)]
pub struct ServedRoutes {
    journals: Mutex<Journals>,
    /// Held during a long comparison, so that the group's other callers do not repeat it.
    comparing: tokio::sync::Mutex<()>,
}

impl ServedRoutes {
    /// Returns the version to serve: `g`, or a newer one that another request has recorded.
    pub async fn record(&self, group: &GroupId, g: Arc<Group>, now: Millis) -> Arc<Group> {
        let is_far_behind = || {
            let newest = lock(&self.journals).groups.get(group).map(|j| j.newest.clone());
            newest.is_some_and(|old| {
                old.revision < g.revision && differ_widely(&old, &g, MANY_ROUTES)
            })
        };
        if is_far_behind() {
            let _turn = self.comparing.lock().await;
            if is_far_behind() {
                return run_aside(|| self.add_step(group, g.clone(), now));
            }
        }
        self.add_step(group, g, now)
    }

    fn add_step(&self, group: &GroupId, g: Arc<Group>, now: Millis) -> Arc<Group> {
        let mut step: Option<Step> = None;
        loop {
            let mut all = lock(&self.journals);
            let journal = all.groups.entry(group.clone()).or_insert_with(|| Journal {
                newest: g.clone(),
                served_at: now,
                steps: VecDeque::new(),
                bytes: 0,
            });
            journal.served_at = now;
            let newest = journal.newest.clone();
            if newest.revision >= g.revision {
                return newest;
            }
            if let Some(step) = step.filter(|step| step.from == newest.revision) {
                let bytes = step.bytes;
                journal.newest = g.clone();
                journal.steps.push_back(step);
                journal.bytes += bytes;
                all.bytes += bytes;
                all.trim(BYTES_MAX);
                return g;
            }
            drop(all);
            step = Some(Step::between(&newest, &g, now));
        }
    }

    /// The former routes of each step from `since` to `g`, which `record` has returned. None unless
    /// `since` was served lately.
    pub fn missed(
        &self,
        group: &GroupId,
        since: u64,
        g: &Group,
    ) -> Option<Vec<Arc<[FormerRoute]>>> {
        if since == g.revision {
            return Some(Vec::new());
        }
        let all = lock(&self.journals);
        let steps = &all.groups.get(group).filter(|_| since < g.revision)?.steps;
        let first = steps.binary_search_by_key(&since, |step| step.from).ok()?;
        let steps = steps.range(first..).take_while(|step| step.from < g.revision);
        Some(steps.map(|step| &step.former).filter(|f| !f.is_empty()).cloned().collect())
    }

    pub fn expire(&self, now: Millis) {
        let mut all = lock(&self.journals);
        all.groups.retain(|_, journal| {
            journal.drop_oldest(journal.steps.iter().take_while(|s| now >= s.at + KEEP_MS).count());
            now < journal.served_at + KEEP_MS
        });
        all.bytes = all.groups.values().map(|journal| journal.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::{
        routes::{Routes, Selection},
        types::keys::{Key, keys_topic},
    };

    /// Each revision adds or removes one of seven keys. Only the even ones are served.
    fn serve(served: &ServedRoutes, group: &GroupId, count: u64) -> Vec<Arc<Group>> {
        let (mut g, mut versions) = (Group::default(), Vec::new());
        for revision in 0..count {
            let number = (revision % 7) as i32;
            let is_removed = revision % 5 == 4;
            let key = Key { name: number.to_string().into(), weight: 1, is_removed };
            g.keys.get_or_insert_default().put(number, key);
            g.revision = revision;
            if revision % 2 == 0 {
                versions.push(served.add_step(group, Arc::new(g.clone()), revision));
            }
        }
        versions
    }

    #[test]
    fn the_changes_between_any_two_served_revisions_are_exact() {
        let (served, group) = (ServedRoutes::default(), "g".into());
        let versions = serve(&served, &group, 80);
        for selection in [Selection::Topic(keys_topic().clone()), Selection::Key("4".into())] {
            for old in &versions {
                for new in &versions {
                    let changes = served.missed(&group, old.revision, new).map(|missed| {
                        let former = selection.filter(missed.iter().flat_map(|f| f.iter()), new);
                        Routes::since(former, new, &selection)
                    });
                    let expected = Routes::changed(old, new, &selection);
                    assert_eq!(changes, (old.revision <= new.revision).then_some(expected));
                    assert_eq!(served.missed(&group, old.revision + 1, new), None);
                }
            }
        }
        assert_eq!(served.add_step(&group, versions[0].clone(), 80).revision, 78);
    }

    #[test]
    fn changes_are_limited_in_bytes_and_in_time() {
        let served = ServedRoutes::default();
        let [small, large] = [("small", 9), ("large", 999)].map(|(name, count)| {
            let newest = serve(&served, &name.into(), count).pop().unwrap();
            let served = &served;
            move |since| served.missed(&name.into(), since, &newest).is_some()
        });
        lock(&served.journals).trim(10_000);
        assert!(lock(&served.journals).bytes <= 10_000 && small(0) && !large(0) && large(990));
        served.expire(KEEP_MS + 994);
        assert!(!small(6) && !large(992) && large(994));
        served.expire(KEEP_MS + 998);
        assert!(lock(&served.journals).groups.is_empty());
    }
}
