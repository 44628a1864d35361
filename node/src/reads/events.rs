//! The events of a node: what changes in its groups and in the cluster, for streams to operators.
//!
//! A reader polls the recent changes of each shard. It never waits for a shard, and
//! a shard never waits for it or keeps anything for it. A reader that is too slow misses changes,
//! and learns that.

use super::problems::{Problems, note_problem};
use crate::{
    admission::{Line, Work},
    messages::{
        queries::{Event, ShardAnswer, ShardQuery},
        status::ClusterStatus,
    },
    read_budget::{MEDIUM_READ_MAX, ReadPurpose},
    replica::changes::{Position, end_of},
    state::inner::Inner,
};
use baton_coordinator::types::ids::{GroupId, Millis};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Polling interval for changes. A group that changes continuously causes one event per interval.
const INTERVAL: Duration = Duration::from_millis(250);
/// Interval between two attempts to read a group whose nodes do not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The cluster is polled once in this number of intervals.
const CLUSTER_INTERVALS: u32 = 4;
/// Intervals without an event, after which a reader returns `Event::Idle`: 15 s.
const IDLE_INTERVALS: u32 = 60;
/// How often a reader looks for groups whose problem has begun or ended.
const PROBLEMS_MS: Millis = 5_000;
const CATCH_UPS: Line = Line::Named("event streams");

/// Reads the events of a node in order.
pub struct EventReader {
    inner: Arc<Inner>,
    /// Only events of this group.
    group: Option<GroupId>,
    /// For each shard the position of the last event. None: no node has answered yet.
    positions: Vec<Option<Position>>,
    /// What to report before the reader looks for new changes.
    due: VecDeque<Due>,
    /// Groups whose problem has changed. They are reported after `due`.
    due_groups: VecDeque<GroupId>,
    /// `next` was called.
    has_begun: bool,
    /// A shard has more changes than the reader has taken.
    has_backlog: bool,
    /// When the reader was last up to date, or else when it was created.
    caught_up_at: Instant,
    /// The cluster as last reported.
    cluster: Option<ClusterStatus>,
    /// The problems of groups as last reported.
    problems: Problems,
    next_search: Millis,
    /// Intervals since the cluster was last polled.
    since_cluster: u32,
    /// Intervals since the last event.
    idle: u32,
}

enum Due {
    Event(Event),
    /// The state of a group.
    Group(GroupId),
    /// A reader of this shard that has received the event is at this position.
    ShardEvent(usize, Position, Event),
    /// Everything in this shard up to this position is reported.
    End(usize, Position),
    Cluster,
}

impl EventReader {
    /// Continues after `cursor`, or begins at the first call of `next`.
    pub(crate) fn new(inner: Arc<Inner>, group: Option<GroupId>, cursor: Option<&str>) -> Self {
        let cluster_id = inner.meta.image().cluster_id;
        let known = cursor.and_then(|c| parse_cursor(c, cluster_id, inner.shards.len()));
        let lost = (cursor.is_some() && known.is_none()).then_some(Due::Event(Event::Reset));
        let first = group.clone().map_or(Due::Cluster, Due::Group);
        Self {
            positions: match known {
                Some(positions) => positions.into_iter().map(Some).collect(),
                None => vec![None; inner.shards.len()],
            },
            due: lost.into_iter().chain([first]).collect(),
            due_groups: VecDeque::new(),
            has_begun: false,
            has_backlog: cursor.is_some(),
            caught_up_at: Instant::now(),
            cluster: None,
            problems: Problems::new(),
            next_search: inner.now() + PROBLEMS_MS,
            since_cluster: 0,
            idle: 0,
            inner,
            group,
        }
    }

    /// The position of the last event. A reader on any node of the cluster can continue after it.
    pub fn cursor(&self) -> String {
        let mut cursor = format!("{:x}", short_id(self.inner.meta.image().cluster_id));
        for position in &self.positions {
            cursor.push('-');
            // A reader that continues without a position may miss changes, and learns that.
            let Some((sequence, index)) = position else { continue };
            cursor.push_str(&format!("{sequence:x}"));
            if *index != u32::MAX {
                cursor.push_str(&format!(".{index:x}"));
            }
        }
        cursor
    }

    /// Waits for the next event. Do not use the reader after a call that was cancelled.
    pub async fn next(&mut self) -> Event {
        if !self.has_begun {
            self.take_changes().await;
            self.has_begun = true;
            // A deletion must precede the state of the new group, which the shard reports too.
            if self.due.iter().any(|due| matches!(due, Due::ShardEvent(.., Event::GroupDeleted(_))))
            {
                self.due.retain(|due| !matches!(due, Due::Group(_)));
            }
        }
        loop {
            while let Some(due) = self.next_due() {
                if let Some(event) = self.report(due).await {
                    self.idle = 0;
                    self.note_problem(&event);
                    return event;
                }
            }
            if self.idle >= IDLE_INTERVALS {
                self.idle = 0;
                return Event::Idle;
            }
            if self.has_backlog {
                tokio::task::yield_now().await;
            } else {
                baton_raft::tick::sleep(INTERVAL).await;
                self.since_cluster += 1;
                self.idle += 1;
            }
            if self.since_cluster >= CLUSTER_INTERVALS && self.group.is_none() {
                self.since_cluster = 0;
                self.due.push_back(Due::Cluster);
            }
            if self.inner.now() >= self.next_search {
                self.find_problems().await;
            }
            self.take_changes().await;
        }
    }

    fn next_due(&mut self) -> Option<Due> {
        self.due.pop_front().or_else(|| self.due_groups.pop_front().map(Due::Group))
    }

    /// Takes the next changes of each shard.
    async fn take_changes(&mut self) {
        let query = |(shard, after): (u16, &Option<Position>)| {
            (shard, ShardQuery::Events { after: *after, group: self.group.clone() })
        };
        let queries = (0..).zip(&self.positions).map(query).collect();
        // Catching up reads the history from disk, so it waits like any other large read.
        let (size, _turn) = if self.has_backlog {
            let turn = self.inner.admission.admit(Work::Read, &CATCH_UPS, Work::Read.patience());
            let Ok(turn) = turn.await else { return baton_raft::tick::sleep(INTERVAL).await };
            (MEDIUM_READ_MAX, Some(turn))
        } else {
            self.caught_up_at = Instant::now();
            (0, None)
        };
        let claim = self.inner.reads.admit_part(ReadPurpose::Other, size, self.caught_up_at);
        let Ok(claim) = claim.await else { return };
        let inner = self.inner.clone();
        let read = async move { inner.read_shards(queries).await };
        let Ok((answers, _)) = claim.build(read).await else { return };
        self.has_backlog = false;
        for (shard, answer) in answers {
            let (shard, ShardAnswer::Events(found)) = (usize::from(shard), answer) else {
                continue;
            };
            if self.positions[shard].is_none() {
                self.positions[shard] = Some(found.end);
                // What has happened until now is unknown.
                self.due.extend(self.has_begun.then_some(Due::Event(Event::Reset)));
            }
            self.has_backlog |= found.has_more;
            for (position, event) in found.events {
                let is_reset = event == Event::Reset;
                self.due.push_back(Due::ShardEvent(shard, position, event));
                self.due.extend(self.group.clone().filter(|_| is_reset).map(Due::Group));
            }
            self.due.push_back(Due::End(shard, found.end));
        }
    }

    /// Finds groups that need attention only because time has passed, or none any more.
    async fn find_problems(&mut self) {
        let current = match &self.group {
            Some(group) => self.inner.find_group(group).await.ok().map(|found| {
                let mut problems = Problems::new();
                found.iter().for_each(|info| note_problem(&mut problems, info));
                problems
            }),
            None => self.inner.recent_problems().await,
        };
        let Some(current) = current else { return };
        let changed = current.differences(&self.problems, |a, b| a == b);
        let ended = self.problems.changed_since(&current).filter(|(g, _)| !current.contains_key(g));
        self.due_groups = changed.chain(ended).map(|(group, _)| group.clone()).collect();
        self.problems = current;
        self.next_search = self.inner.now() + PROBLEMS_MS;
    }

    async fn report(&mut self, due: Due) -> Option<Event> {
        match due {
            Due::Event(event) => Some(event),
            Due::Group(group) => match self.inner.find_group(&group).await {
                Ok(Some(info)) => Some(Event::Group(Box::new(info))),
                Ok(None) => Some(Event::GroupDeleted(group)),
                Err(_) => {
                    self.due.push_front(Due::Group(group));
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    Some(Event::Idle)
                }
            },
            Due::ShardEvent(shard, position, event) => {
                self.positions[shard] = Some(position);
                Some(event)
            }
            Due::End(shard, position) => {
                self.positions[shard] = Some(position);
                None
            }
            Due::Cluster => {
                let cluster = self.inner.cluster();
                // Resource usage changes all the time, and is no reason for an event.
                let mut compared = cluster.clone();
                for node in &mut compared.nodes {
                    (node.profile, node.state_budget) = Default::default();
                }
                compared.shards.iter_mut().for_each(|shard| shard.state_bytes = None);
                compared.state_budget = Default::default();
                if self.cluster.as_ref() == Some(&compared) {
                    return None;
                }
                self.cluster = Some(compared);
                Some(Event::Cluster(Box::new(cluster)))
            }
        }
    }

    fn note_problem(&mut self, event: &Event) {
        match event {
            Event::Group(info) => note_problem(&mut self.problems, info),
            Event::GroupDeleted(group) => drop(self.problems.remove(group)),
            _ => {}
        }
    }
}

/// Tells clusters apart: positions of another cluster mean nothing here.
fn short_id(cluster_id: u128) -> u32 {
    cluster_id as u32
}

fn parse_cursor(text: &str, cluster_id: u128, shards: usize) -> Option<Vec<Position>> {
    let number = |text: &str| u64::from_str_radix(text, 16).ok();
    let mut parts = text.split('-');
    if number(parts.next()?)? != u64::from(short_id(cluster_id)) {
        return None;
    }
    let position = |part: &str| match part.split_once('.') {
        Some((sequence, index)) => Some((number(sequence)?, u32::from_str_radix(index, 16).ok()?)),
        None => Some(end_of(number(part)?)),
    };
    parts.map(position).collect::<Option<Vec<_>>>().filter(|all| all.len() == shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_of_another_cluster_or_format_are_refused() {
        let positions = vec![(16, 2), end_of(0)];
        assert_eq!(parse_cursor("2a-10.2-0", 42, 2), Some(positions));
        for (cursor, cluster_id, shards) in
            [("2a-10.2-0", 43, 2), ("2a-10.2-0", 42, 3), ("2a-10.-0", 42, 2), ("", 42, 2)]
        {
            assert_eq!(parse_cursor(cursor, cluster_id, shards), None, "{cursor}");
        }
    }
}
