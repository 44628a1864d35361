//! Groups of two members that have to keep their partitions.

use crate::{
    member::{Member, wait_for_partitions},
    scenarios::{Case, PARTITIONS},
};
use anyhow::{Context, Result, ensure};
use std::{thread::sleep, time::Duration};

/// A group that has all its partitions may still be in motion for this time.
const SETTLE: Duration = Duration::from_secs(5);

pub struct Group {
    pub name: String,
    pub protocol: &'static str,
    pub members: Vec<Member>,
}

impl Group {
    pub fn start(case: &Case<'_>) -> Result<Self> {
        let (name, protocol) = (case.group.clone(), case.protocol);
        let mut group = Self { name, protocol, members: Vec::new() };
        for _ in 0..2 {
            group.members.push(case.join()?);
            group.has_moved()?;
        }
        Ok(group)
    }

    /// Whether a member has had another assignment since the last call.
    fn has_moved(&mut self) -> Result<bool> {
        let assignments = |members: &[Member]| members.iter().map(|m| m.assignments).sum::<u64>();
        let before = assignments(&self.members);
        wait_for_partitions(&mut self.members, PARTITIONS).with_context(|| self.name.clone())?;
        Ok(assignments(&self.members) != before)
    }
}

/// Waits until the groups are at rest. Then fails if a partition moves during `event`.
pub fn keep_partitions(groups: &mut [Group], what: &str, event: impl FnOnce()) -> Result<()> {
    sleep(SETTLE);
    moved(groups)?;
    event();
    let moved = moved(groups)?;
    ensure!(moved.is_empty(), "{what}: partitions moved in {}", moved.join(", "));
    println!("{what}: {} groups kept their partitions", groups.len());
    Ok(())
}

fn moved(groups: &mut [Group]) -> Result<Vec<&str>> {
    let mut names = Vec::new();
    for group in groups {
        if group.has_moved()? {
            names.push(&*group.name);
        }
    }
    Ok(names)
}
