//! Keeps the reports of a member in order across its connections (`safety.md` 46).
//!
//! A client that gives up on a heartbeat opens another connection. The abandoned heartbeat may
//! arrive after later ones, and would then release partitions that the member has started since.

use super::{
    lane::LaneError,
    service::{Caller, NodeGroups, REQUEST_TIMEOUT},
};
use crate::error_codes::COORDINATOR_LOAD_IN_PROGRESS;
use baton_coordinator::{
    command::{Command, ConsumerHeartbeat},
    types::ids::{GroupId, MemberId},
};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// A connection that is silent for this long has been closed by the gateway.
const FORGET_AFTER: Duration = Duration::from_secs(900);

#[derive(Debug, Default)]
pub struct ReportOrder(Mutex<Members>);

#[derive(Debug, Default)]
struct Members {
    /// When each member's newest connection was opened, and when it last carried a report.
    newest: BTreeMap<(GroupId, MemberId), (Instant, Instant)>,
    swept: Option<Instant>,
}

impl ReportOrder {
    /// Notes a report. False if the member has already reported on a newer connection.
    fn admit(&self, member: (GroupId, MemberId), opened: Instant, now: Instant) -> bool {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if members.swept.is_none_or(|at| now - at >= FORGET_AFTER) {
            members.swept = Some(now);
            members.newest.retain(|_, (_, used)| now - *used < FORGET_AFTER);
        }
        let (newest, used) = members.newest.entry(member).or_insert((opened, now));
        (*newest, *used) = (opened.max(*newest), now);
        *newest == opened
    }

    /// Changes the time of the member's newest connection, if it is still `old`.
    fn replace(&self, member: &(GroupId, MemberId), old: Instant, new: Instant) -> bool {
        let mut members = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = members.newest.get_mut(member).filter(|(newest, _)| *newest == old);
        entry.map(|(newest, _)| *newest = new).is_some()
    }
}

impl NodeGroups {
    /// Refuses a report, join or leave that may have been overtaken. A client that still uses the
    /// connection retries, and then succeeds.
    pub(super) fn check_order(
        &self,
        caller: &Caller,
        group: &str,
        member: &MemberId,
        epoch: i32,
    ) -> Result<(), LaneError> {
        let (group, opened) = (GroupId::from(group), caller.heartbeats.opened());
        // Another leader may have heard later reports. Clients do not retry a leave.
        let predates_leader = epoch >= 0
            && self.node.led_for(&group).is_some_and(|led_for| led_for < opened.elapsed())
            && self.node.read_group(&group, |g| g.has_member(member)) == Some(true);
        let is_newest = || self.report_order.admit((group, member.clone()), opened, Instant::now());
        if member.as_str().is_empty() || !predates_leader && is_newest() {
            return Ok(());
        }
        caller.heartbeats.reopen();
        let message = "a later heartbeat may have overtaken this one: send it again".into();
        Err(LaneError::Rejected { code: COORDINATOR_LOAD_IN_PROGRESS, message })
    }

    /// Removes a member whose client closed the connection before its join was answered. It has no
    /// partitions, and sends no leave. A join on another connection has to retry meanwhile.
    pub(super) async fn withdraw_join(
        &self,
        caller: &Caller,
        group: &str,
        join: &ConsumerHeartbeat,
        member: &MemberId,
    ) {
        let (key, opened) = ((group.into(), member.clone()), caller.heartbeats.opened());
        let barrier = Instant::now() + REQUEST_TIMEOUT;
        if self.check_order(caller, group, member, 0).is_ok()
            && self.report_order.replace(&key, opened, barrier)
        {
            let leave =
                ConsumerHeartbeat { member: member.clone(), epoch: -1, ..join.without_changes() };
            let leave = Command::ConsumerGroupHeartbeat(Box::new(leave));
            // If this fails, the member's session expires.
            let _ = self.lanes.request_as_leader(group, leave).await;
            self.report_order.replace(&key, barrier, opened);
        }
    }
}
