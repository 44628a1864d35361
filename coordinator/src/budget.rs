//! The state budget: whether a group may grow (`safety.md` 39). Only leaders ask, never replay.
//!
//! When the budget is used up, a group can still grow by a quarter of its size and by one member. So
//! its workers can be replaced while the old ones run, and can commit their first offsets.

use crate::{
    command::{GroupError, STATE_LIMIT},
    footprint::{self, MEMBER_BYTES, PARTITION_BYTES},
    records::Record,
    types::state::Group,
};

/// Maximum number of partitions of a group.
pub const GROUP_PARTITIONS_MAX: u64 = 1_000_000;

/// The budget of a node for all its state, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub limit: u64,
    /// What no state uses yet.
    pub free: u64,
}

impl Budget {
    pub const UNLIMITED: Budget = Budget { limit: u64::MAX, free: u64::MAX };

    /// Whether so little is free that groups may need their reserves.
    pub fn is_tight(self) -> bool {
        self.free < self.limit / 16
    }
}

/// What one group may use.
#[derive(Clone, Copy)]
pub struct Room<'a> {
    pub budget: Budget,
    /// The group as applied. A new group has no reserve.
    pub group: Option<&'a Group>,
    /// How much the group has grown since the budget became tight. Negative if it has shrunk.
    pub grown: i64,
}

impl Room<'_> {
    pub const UNLIMITED: Room<'static> = Room { budget: Budget::UNLIMITED, group: None, grown: 0 };

    pub fn fits(&self, bytes: u64) -> bool {
        let in_reserve = |g: &Group| {
            // By the former size, so that growth does not enlarge the reserve.
            let former = footprint::of_group(g).saturating_add_signed(-self.grown);
            let member = footprint::of_members(g) / g.members_count().max(1) as u64;
            self.grown + bytes as i64 <= (former / 4 + member.min(former) + MEMBER_BYTES) as i64
        };
        bytes <= self.budget.free || self.group.is_some_and(in_reserve)
    }

    /// Whether the group may have this number of partitions.
    pub fn fits_partitions(&self, group: &Group, partitions: u64) -> bool {
        let more = partitions.saturating_sub(self.counted_partitions(group));
        more == 0 || partitions <= GROUP_PARTITIONS_MAX && self.fits(more * PARTITION_BYTES)
    }

    /// The partitions of a draft that the budget already counts. Those that the draft has freed are
    /// counted until it is applied.
    fn counted_partitions(&self, group: &Group) -> u64 {
        footprint::partitions(group).max(self.group.map_or(0, footprint::partitions))
    }

    pub fn check(&self, bytes: u64) -> Result<(), GroupError> {
        let max = self.budget.limit;
        let refusal = || GroupError::LimitReached { limit: STATE_LIMIT.into(), max };
        if self.fits(bytes) { Ok(()) } else { Err(refusal()) }
    }
}

/// How much the records of a draft add to its group.
#[derive(Clone, Copy, Debug, Default)]
pub struct Growth {
    /// Everything but partitions.
    bytes: i64,
    /// Partitions that were subscribed to, and partitions that were added to the target.
    subscribed: u64,
    targeted: u64,
    /// The sender of a request has asked for the growth, so it can be refused.
    is_requested: bool,
}

/// A group before a record, as far as the record changes it.
pub struct Before {
    bytes: u64,
    partitions: u64,
}

impl Growth {
    pub fn before(group: Option<&Group>, record: &Record, room: &Room) -> Before {
        let partitions = match (group, record) {
            (Some(group), _) if record.is_target() => room.counted_partitions(group),
            (Some(group), Record::Topics { .. } | Record::Keys(_)) => {
                footprint::subscribed_partitions(group).max(room.counted_partitions(group))
            }
            _ => 0,
        };
        Before { bytes: footprint::of_changed(group, record), partitions }
    }

    /// Adds the effect of a record. `group` is the group after it.
    pub fn add(&mut self, before: Before, group: Option<&Group>, record: &Record) {
        self.bytes += footprint::of_changed(group, record) as i64 - before.bytes as i64;
        let more =
            |count: fn(&Group) -> u64| group.map_or(0, count).saturating_sub(before.partitions);
        match record {
            _ if record.is_target() => self.targeted += more(footprint::partitions),
            Record::Topics { .. } => self.subscribed += more(footprint::subscribed_partitions),
            Record::Keys(change) => {
                self.subscribed += more(footprint::subscribed_partitions);
                if !change.placed.is_empty() {
                    self.targeted += more(footprint::partitions);
                }
                self.is_requested |= !change.put.is_empty();
            }
            Record::Joined(_)
            | Record::MemberUpdated { .. }
            | Record::Offset(_)
            | Record::Classic(_) => self.is_requested = true,
            _ => {}
        }
    }

    /// The bytes that the group takes in addition once the records are applied.
    pub fn bytes(&self) -> u64 {
        (self.targeted * PARTITION_BYTES).saturating_add_signed(self.bytes)
    }

    /// Refuses a request that does not fit. It pays for the partitions that it subscribes to, even if
    /// their target follows later.
    pub fn check_request(&self, group: Option<&Group>, room: &Room) -> Result<(), GroupError> {
        if !self.is_requested {
            return Ok(());
        }
        let max = GROUP_PARTITIONS_MAX;
        if self.subscribed > 0 && group.map_or(0, footprint::subscribed_partitions) > max {
            return Err(GroupError::LimitReached { limit: "partitions of the group".into(), max });
        }
        room.check((self.subscribed * PARTITION_BYTES).saturating_add_signed(self.bytes))
    }

    /// Refuses the result of a job that does not fit. Its target was checked when it was recorded.
    pub fn check_job(&self, room: &Room) -> Result<(), GroupError> {
        room.check(self.bytes.max(0) as u64)
    }
}
