//! Kafka's assignor `sticky` for the tasks of a streams group.
//!
//! Active tasks stay with their members, as far as no member has more than its share. The next
//! choice is a member that has the task's state, then the process with the lowest load. Standbys
//! follow in the same way. Each choice is Kafka's, also among equals, so that a group that moves
//! between Kafka and Baton keeps its tasks.

use crate::types::{
    ids::*,
    shared::Shared,
    state::{Group, Member},
    streams::*,
};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the assignor.
pub const ASSIGNOR: &str = "sticky";

/// A member as the assignor sees it.
#[derive(Clone, Debug, Default)]
pub struct TaskMember {
    pub process: String,
    /// The tasks that it has now.
    pub active: BTreeSet<Partition>,
    pub standby: BTreeSet<Partition>,
    /// How far it has the state of tasks.
    pub offsets: BTreeMap<Partition, i64>,
}

/// The tasks of one subtopology.
#[derive(Clone, Debug)]
pub struct TaskGroup {
    pub subtopology: String,
    pub tasks: i32,
    pub is_stateful: bool,
}

/// The active and the standby tasks of each member.
pub type TaskTarget = BTreeMap<MemberId, (BTreeSet<Partition>, BTreeSet<Partition>)>;

/// The tasks that the members of a streams group get at the next target.
pub fn next_tasks(
    group: &Group,
    streams: &StreamsGroup,
    memory: Option<&StreamsMemory>,
) -> TaskTarget {
    let member = |(id, m): (&MemberId, &Shared<Member>)| {
        let offsets = memory.and_then(|x| x.offsets.get(id)).map(|o| o.offsets.clone());
        let has = m.as_streams();
        let member = TaskMember {
            process: m.process().unwrap_or_default().into(),
            active: m.assigned.keys().cloned().collect(),
            standby: has.map(|s| s.standby.clone()).unwrap_or_default(),
            offsets: offsets.unwrap_or_default(),
        };
        (id.clone(), member)
    };
    let groups = streams.topology.subtopologies.iter().filter_map(|(id, x)| {
        let tasks = group.topics.get(&subtopology_topic(id))?.partitions;
        Some(TaskGroup { subtopology: id.clone(), tasks, is_stateful: x.is_stateful() })
    });
    let groups: Vec<TaskGroup> = groups.collect();
    assign(&group.members.iter().map(member).collect(), &groups, streams.standbys as usize)
}

pub fn assign(
    members: &BTreeMap<MemberId, TaskMember>,
    groups: &[TaskGroup],
    standbys: usize,
) -> TaskTarget {
    let tasks = |only_stateful: bool| -> Vec<Partition> {
        let groups = groups.iter().filter(|g| g.is_stateful || !only_stateful);
        let of = |g: &TaskGroup| {
            let topic = subtopology_topic(&g.subtopology);
            (0..g.tasks).map(move |partition| Partition { topic: topic.clone(), partition })
        };
        groups.flat_map(of).collect()
    };
    let (active, stateful) = (tasks(false), tasks(true));
    let mut a = Assignment::new(members, active.len(), active.len() + stateful.len() * standbys);
    a.assign_active(active);
    if standbys > 0 {
        a.assign_standbys(stateful, standbys);
    }
    let ids = members.keys().cloned();
    ids.zip(a.members.into_iter().map(|m| (m.active, m.standby))).collect()
}

fn by_partition(task: &Partition) -> (i32, &str) {
    (task.partition, subtopology_of(task))
}
fn by_subtopology(task: &Partition) -> (&str, i32) {
    (subtopology_of(task), task.partition)
}

/// The share of a member: the tasks that are left, divided by the members that can still have some.
struct Quota {
    tasks: usize,
    members: usize,
    each: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        Self {
            tasks,
            members,
            each: tasks.checked_div(members).map_or(0, |_| tasks.div_ceil(members)),
        }
    }
    /// A member has this number of tasks now. With its full share it leaves the sums.
    fn update(&mut self, count: usize) {
        if count == self.each {
            *self = Self::new(self.tasks.saturating_sub(count), self.members.saturating_sub(1));
        }
    }
}

#[derive(Default)]
struct Assigned {
    process: usize,
    active: BTreeSet<Partition>,
    standby: BTreeSet<Partition>,
}
impl Assigned {
    fn count(&self) -> usize {
        self.active.len() + self.standby.len()
    }
}

#[derive(Default)]
struct Process {
    members: Vec<usize>,
    tasks: BTreeSet<Partition>,
    /// Its members by their numbers of tasks. None: to be filled again.
    waiting: Option<Heap>,
}

struct Assignment {
    members: Vec<Assigned>,
    /// Ascending by id.
    processes: Vec<Process>,
    active_quota: Quota,
    quota: Quota,
    owners: BTreeMap<Partition, usize>,
    /// The members that have state of a task, the best one first.
    candidates: BTreeMap<Partition, Vec<usize>>,
}

impl Assignment {
    fn new(given: &BTreeMap<MemberId, TaskMember>, active: usize, all: usize) -> Self {
        let names: BTreeSet<&str> = given.values().map(|m| m.process.as_str()).collect();
        let names: Vec<&str> = names.into_iter().collect();
        let mut processes: Vec<Process> = names.iter().map(|_| Process::default()).collect();
        let mut members = Vec::new();
        let mut owners = BTreeMap::new();
        let mut candidates: BTreeMap<Partition, Vec<(bool, i64, usize)>> = BTreeMap::new();
        for (i, m) in given.values().enumerate() {
            let process = names.binary_search(&m.process.as_str()).unwrap_or(0);
            processes[process].members.push(i);
            members.push(Assigned { process, ..Assigned::default() });
            owners.extend(m.active.iter().map(|t| (t.clone(), i)));
            for t in m.standby.iter().chain(m.offsets.keys().filter(|t| !m.standby.contains(*t))) {
                let offset = m.offsets.get(t).copied().unwrap_or(i64::MIN);
                let key = (!m.standby.contains(t), offset.saturating_neg(), i);
                candidates.entry(t.clone()).or_default().push(key);
            }
        }
        let sorted = |mut all: Vec<(bool, i64, usize)>| {
            all.sort();
            all.into_iter().map(|(.., i)| i).collect()
        };
        Self {
            active_quota: Quota::new(active, members.len()),
            quota: Quota::new(all, members.len()),
            members,
            processes,
            owners,
            candidates: candidates.into_iter().map(|(t, all)| (t, sorted(all))).collect(),
        }
    }

    /// `directly`: not by way of the process.
    fn give(&mut self, member: usize, task: &Partition, is_active: bool, directly: bool) {
        let m = &mut self.members[member];
        let process = &mut self.processes[m.process];
        process.tasks.insert(task.clone());
        if directly {
            process.waiting = None;
        }
        if is_active {
            m.active.insert(task.clone());
            self.active_quota.update(m.active.len());
        } else {
            m.standby.insert(task.clone());
        }
        self.quota.update(m.count());
    }

    fn load(&self, process: usize) -> f64 {
        let p = &self.processes[process];
        let tasks: usize = p.members.iter().map(|m| self.members[*m].count()).sum();
        tasks as f64 / p.members.len().max(1) as f64
    }

    /// The candidate of a task whose process does not have it yet.
    fn candidate(&self, task: &Partition) -> Option<usize> {
        let is_free = |m: &&usize| !self.processes[self.members[**m].process].tasks.contains(task);
        let mut all = self.candidates.get(task)?.iter().copied().filter(|m| is_free(&m));
        let first = all.next()?;
        Some(all.fold(first, |best, m| {
            let (a, b) = (&self.members[m], &self.members[best]);
            let is_better = self.load(a.process) < self.load(b.process) && a.count() < b.count();
            if is_better { m } else { best }
        }))
    }

    fn assign_active(&mut self, mut tasks: Vec<Partition>) {
        tasks.sort_by(|a, b| by_partition(a).cmp(&by_partition(b)));
        let has_room = |a: &Self, m: &usize| a.members[*m].active.len() < a.active_quota.each;
        tasks.retain(|t| {
            let owner = self.owners.get(t).copied().filter(|m| has_room(self, m));
            owner.inspect(|m| self.give(*m, t, true, true)).is_none()
        });
        tasks.retain(|t| {
            let candidate = self.candidate(t).filter(|m| has_room(self, m));
            candidate.inspect(|m| self.give(*m, t, true, true)).is_none()
        });
        tasks.sort_by(|a, b| by_subtopology(a).cmp(&by_subtopology(b)));
        let mut queue = self.processes_by_load();
        for t in &tasks {
            self.give_to_least_loaded(&mut queue, t, true);
        }
    }

    fn assign_standbys(&mut self, mut tasks: Vec<Partition>, standbys: usize) {
        tasks.sort_by(|a, b| by_partition(b).cmp(&by_partition(a)));
        let mut rest = Vec::new();
        for t in tasks {
            for given in 0..standbys {
                let has_room = |m: &usize| self.members[*m].count() < self.quota.each;
                let is_free =
                    |m: &usize| !self.processes[self.members[*m].process].tasks.contains(&t);
                let owner = self.owners.get(&t).copied().filter(|m| is_free(m) && has_room(m));
                let Some(m) = owner.or_else(|| self.candidate(&t).filter(has_room)) else {
                    rest.push((t.clone(), standbys - given));
                    break;
                };
                self.give(m, &t, false, true);
            }
        }
        rest.sort_by(|(a, _), (b, _)| by_subtopology(b).cmp(&by_subtopology(a)));
        let mut queue = self.processes_by_load();
        for (t, missing) in &rest {
            for _ in 0..*missing {
                if !self.give_to_least_loaded(&mut queue, t, false) {
                    break; // every process has the task
                }
            }
        }
    }

    fn processes_by_load(&self) -> Heap {
        let mut queue = Heap::default();
        (0..self.processes.len()).for_each(|p| queue.push(self.load(p), p));
        queue
    }

    fn give_to_least_loaded(
        &mut self,
        queue: &mut Heap,
        task: &Partition,
        is_active: bool,
    ) -> bool {
        let Some(process) = queue.pop() else { return false };
        let found = if !self.processes[process].tasks.contains(task) {
            let mut waiting = self.processes[process].waiting.take().unwrap_or_else(|| {
                let mut heap = Heap::default();
                let members = self.processes[process].members.iter();
                members.for_each(|m| heap.push(self.members[*m].count() as f64, *m));
                heap
            });
            let member = waiting.pop();
            if let Some(m) = member {
                self.give(m, task, is_active, false);
                waiting.push(self.members[m].count() as f64, m);
            }
            self.processes[process].waiting = Some(waiting);
            member.is_some()
        } else {
            self.give_to_least_loaded(queue, task, is_active)
        };
        queue.push(self.load(process), process);
        found
    }
}

/// A binary heap that takes the same one of several equal elements as Java's `PriorityQueue`.
#[derive(Default)]
struct Heap(Vec<(f64, usize)>);

impl Heap {
    fn push(&mut self, key: f64, value: usize) {
        let mut at = self.0.len();
        self.0.push((key, value));
        while at > 0 && key < self.0[(at - 1) / 2].0 {
            self.0.swap(at, (at - 1) / 2);
            at = (at - 1) / 2;
        }
    }
    fn pop(&mut self) -> Option<usize> {
        if self.0.is_empty() {
            return None;
        }
        let (_, first) = self.0.swap_remove(0);
        let mut at = 0;
        while let Some(left) = self.0.get(2 * at + 1) {
            let right = self.0.get(2 * at + 2).filter(|right| right.0 < left.0);
            let child = if right.is_some() { 2 * at + 2 } else { 2 * at + 1 };
            if self.0[at].0 <= self.0[child].0 {
                break;
            }
            self.0.swap(at, child);
            at = child;
        }
        Some(first)
    }
}
