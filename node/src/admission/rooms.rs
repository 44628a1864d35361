//! Limits the joins and commits that a shard has in progress.
//!
//! A client that waits too long gives up and tries again, so a shard that falls behind, for example
//! because its disk is slow, would only get more work.

use super::{Line, Work};
use baton_coordinator::shard::shard_of;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// For each join, a shard has room for this many small commits.
const COMMITS_PER_JOIN: usize = 8;

/// The rooms for joins and for commits, of each shard.
#[derive(Debug)]
pub struct Rooms(Vec<[Room; 2]>);

#[derive(Debug)]
struct Room {
    size: usize,
    used: Arc<AtomicUsize>,
    /// Work waits for this room, so nothing that arrives in the same period may overtake it.
    is_awaited: bool,
}

/// A part of a room, until it is dropped.
#[derive(Debug)]
pub struct Place {
    size: usize,
    used: Arc<AtomicUsize>,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.used.fetch_sub(self.size, Relaxed);
    }
}

impl Rooms {
    pub fn new(shards: u16, joins_max: usize) -> Rooms {
        let room = |size| Room { size, used: Arc::default(), is_awaited: false };
        Rooms((0..shards).map(|_| [joins_max, COMMITS_PER_JOIN * joins_max].map(room)).collect())
    }

    /// Whether the work may begin. The last one to enter may exceed the room, so any size fits.
    pub fn has_place(&mut self, work: Work, line: &Line) -> bool {
        self.find(work, line).is_none_or(|(room, _)| {
            room.is_awaited |= room.used.load(Relaxed) >= room.size;
            !room.is_awaited
        })
    }

    /// None if the work needs no room.
    pub fn take_place(&mut self, work: Work, line: &Line) -> Option<Place> {
        let (room, size) = self.find(work, line)?;
        room.used.fetch_add(size, Relaxed);
        Some(Place { size, used: room.used.clone() })
    }

    pub fn begin_period(&mut self) {
        self.0.iter_mut().flatten().for_each(|room| room.is_awaited = false);
    }

    /// The room that the work needs, and how much of it.
    fn find(&mut self, work: Work, line: &Line) -> Option<(&mut Room, usize)> {
        let (index, size) = match work {
            Work::Join => (0, 1),
            Work::Commit { .. } => (1, work.cost()),
            // These wait for their group, or for Kafka.
            Work::Rejoin | Work::KafkaCommits { .. } => return None,
            Work::Connection { .. } | Work::Change { .. } | Work::Repetition => return None,
            Work::Read | Work::Status => return None,
        };
        let Line::Group(group) = line else { return None };
        let shard = shard_of(group, self.0.len() as u16);
        Some((&mut self.0[usize::from(shard)][index], size))
    }
}
