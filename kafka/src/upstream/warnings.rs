//! What keeps groups from working. It is in the log, and in the list of what needs attention.
//!
//! A state that lasts is logged again at intervals, not at each request.

use super::locked;
use baton_coordinator::types::ids::{GroupId, TopicName};
use baton_node::ClusterProblem;
use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

const INTERVAL: Duration = Duration::from_secs(60);
/// A problem that was not seen again for this time has ended. Baton may ask a large upstream only
/// once a minute.
const SHOWN: Duration = Duration::from_secs(90);
/// The same for a problem of one group, which Baton sees again within seconds.
const GROUP_SHOWN: Duration = Duration::from_secs(30);
/// Problems of single groups that are shown. The others have the same cause as a rule.
const SHOWN_MAX: usize = 100;

/// The kind of a migration's progress. However many there are, they hide no problem and raise no
/// alert.
pub const MIGRATION: &str = "migration";

/// When each kind of warning was logged.
static LOGGED: Mutex<BTreeMap<&str, Instant>> = Mutex::new(BTreeMap::new());

/// The problems by their kind and group. One process is one node.
static PROBLEMS: Mutex<Problems> = Mutex::new(Problems(BTreeMap::new()));

/// Whether a warning of this kind may be logged now.
pub fn is_due(kind: &'static str) -> bool {
    let mut logged = locked(&LOGGED);
    let is_due = logged.get(kind).is_none_or(|at| at.elapsed() > INTERVAL);
    if is_due {
        logged.insert(kind, Instant::now());
    }
    is_due
}

/// Shows a problem until it [ends](end), or is not seen again. `group`: `None` if it concerns
/// several groups.
pub fn show(kind: &'static str, group: Option<&str>, text: impl Into<String>) {
    let problem = ClusterProblem { group: group.map(GroupId::from), ..of_all(text) };
    locked(&PROBLEMS).insert(kind, Instant::now(), problem);
}

fn of_all(text: impl Into<String>) -> ClusterProblem {
    ClusterProblem { text: text.into(), ..ClusterProblem::default() }
}

/// Shows a problem of one group, and logs it if that is due.
pub fn report(kind: &'static str, group: &str, text: String) {
    report_topics(kind, group, text, Vec::new());
}

/// As [`report`], for a text that explains why the group gets no partitions of these topics.
pub fn report_topics(kind: &'static str, group: &str, text: String, topics: Vec<TopicName>) {
    if is_due(kind) {
        tracing::warn!(group, "{text}");
    }
    let problem = ClusterProblem { group: Some(group.into()), text, topics };
    locked(&PROBLEMS).insert(kind, Instant::now(), problem);
}

/// A problem of several groups has ended.
pub fn end(kind: &'static str) {
    locked(&PROBLEMS).0.remove(&(kind, None));
}

/// A problem of one group has ended.
pub fn end_for(kind: &'static str, group: &GroupId) {
    locked(&PROBLEMS).0.remove(&(kind, Some(group.clone())));
}

/// What keeps groups from working now.
pub fn shown() -> Vec<ClusterProblem> {
    // All nodes of a simulation are one process.
    match cfg!(madsim) {
        true => Vec::new(),
        false => locked(&PROBLEMS).shown(Instant::now()),
    }
}

/// When each problem was last seen.
struct Problems(BTreeMap<(&'static str, Option<GroupId>), (Instant, ClusterProblem)>);

impl Problems {
    fn insert(&mut self, kind: &'static str, seen: Instant, problem: ClusterProblem) {
        self.0.insert((kind, problem.group.clone()), (seen, problem));
    }

    fn shown(&mut self, now: Instant) -> Vec<ClusterProblem> {
        self.0.retain(|(_, group), (seen, _)| {
            now < *seen + if group.is_some() { GROUP_SHOWN } else { SHOWN }
        });
        let (migrations, others): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|((kind, _), _)| *kind == MIGRATION);
        let all = others.into_iter().map(|(_, (_, problem))| problem.clone());
        let (of_groups, mut shown): (Vec<_>, Vec<_>) = all.partition(|p| p.group.is_some());
        if let Some(more) = of_groups.len().checked_sub(SHOWN_MAX).filter(|more| *more > 0) {
            let text = format!("{more} more groups have problems with the upstream: see the log");
            shown.push(of_all(text));
        }
        shown.extend(migrations.into_iter().take(SHOWN_MAX).map(|(_, (_, p))| p.clone()));
        shown.extend(of_groups.into_iter().take(SHOWN_MAX));
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(group: &str) -> ClusterProblem {
        ClusterProblem { group: Some(group.into()), ..of_all("refused") }
    }

    #[test]
    fn a_problem_is_shown_while_it_lasts() {
        let (mut problems, start) = (Problems(BTreeMap::new()), Instant::now());
        let after = |seconds| start + Duration::from_secs(seconds);
        problems.insert("quotas", start, of_all("slow"));
        problems.insert("lock", after(60), refused("billing"));
        let both = [of_all("slow"), refused("billing")];
        assert_eq!(problems.shown(after(80)), both);
        problems.insert("lock", after(85), refused("billing"));
        assert_eq!(problems.shown(after(100)), both[1..]);
        assert_eq!(problems.shown(after(130)), []);
    }

    #[test]
    fn many_groups_with_one_cause_are_counted() {
        let mut problems = Problems(BTreeMap::new());
        for n in 0..SHOWN_MAX + 5 {
            problems.insert("lock", Instant::now(), refused(&format!("g{n}")));
        }
        let shown = problems.shown(Instant::now());
        assert_eq!(shown.len(), SHOWN_MAX + 1);
        assert!(shown[0].text.starts_with("5 more groups"), "{}", shown[0].text);
    }
}
