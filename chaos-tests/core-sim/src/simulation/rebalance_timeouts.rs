//! Checks that no rebalance timeout expires early.
//!
//! A Kafka client is exempt from `one-believer` once the coordinator has recorded its timeout, so
//! that record needs evidence from outside the coordinator's timers. This module notes when each
//! wait can have started, and compares that with the time of the proposal that ends the wait.

use super::*;
use crate::client_checker::unreported;
use baton_coordinator::{
    command::classic::{ClassicCode, ClassicCommand, ClassicResponse},
    records::{Batch, ClassicRecord, Record},
    types::{history_kind::HistoryKind, state::Member},
};

/// The earliest times at which the leader can have started to wait for a member.
#[derive(Default)]
pub(super) struct WaitStarts {
    /// When each value of the token counter was first applied. Revisions come from that counter.
    revisions: BTreeMap<u64, Ms>,
    /// When a node last proposed a join phase or a sync phase for a classic group.
    phases: BTreeMap<(usize, GroupId), Ms>,
    /// When the last successful join of a classic member arrived.
    joins: BTreeMap<(GroupId, MemberId), Ms>,
    /// When the first request arrived, since that join, whose response asked for another join.
    rejoins: BTreeMap<(GroupId, MemberId), Ms>,
}

impl WaitStarts {
    fn of_revision(&self, revision: AssignmentRevision) -> Option<Ms> {
        self.revisions.range(revision.0..).next().map(|(_, at)| *at)
    }
}

/// The time that a member has asked for. This repeats the coordinator's rule on purpose.
fn timeout_ms(m: &Member) -> Ms {
    let leaving_ms = m.statements().and_then(|s| s.leaving_ms);
    m.rebalance_timeout_ms.min(leaving_ms.unwrap_or(Ms::MAX))
}

/// The revision of the oldest revocation that the member has yet to confirm.
fn oldest_revocation(m: &Member) -> Option<AssignmentRevision> {
    let pending = m.pending.iter().filter(|(p, _)| m.taken(p).is_none());
    let standby = m.streams.iter().filter(|s| !s.revoked_standby.is_empty());
    pending.map(|(_, x)| x.revoked_at).chain(standby.map(|s| s.revoked_at)).min()
}

/// Whether a classic group removes the members that have missed its join phase or its sync phase.
fn is_phase_timeout(h: &HistoryRecord) -> bool {
    h.kind == HistoryKind::Expired && h.cause.ends_with("within the rebalance timeout")
}

impl Simulation {
    pub(super) fn note_applied_revisions(&mut self) {
        let last_token = self.replicas.newest().shard.state().last_token;
        self.wait_starts.revisions.entry(last_token).or_insert(self.now);
    }

    /// Notes a response that starts the time in which a classic member must sync, or join again.
    pub(super) fn note_classic_reply(
        &mut self,
        call: usize,
        result: &Result<Response, GroupError>,
    ) {
        let (c, starts) = (&self.calls[call], &mut self.wait_starts);
        let member = match (&c.command, result) {
            (_, Ok(Response::Classic(ClassicResponse::Joined(j)))) => {
                let key = (c.group.clone(), j.member.clone());
                starts.rejoins.remove(&key);
                starts.joins.insert(key, c.arrived);
                return;
            }
            (Command::Classic(ClassicCommand::Heartbeat(h)), _) => &h.member,
            (Command::Classic(ClassicCommand::Sync(s)), _) => &s.member,
            _ => return,
        };
        if let Err(GroupError::Classic { code: ClassicCode::RebalanceInProgress, .. }) = result {
            starts.rejoins.entry((c.group.clone(), member.clone())).or_insert(c.arrived);
        }
    }

    /// Checks the timeouts in a batch that node `n` proposes.
    pub(super) fn check_rebalance_timeouts(&mut self, n: usize, b: &Batch) -> CheckResult {
        for (index, record) in b.records.iter().enumerate() {
            match record {
                Record::History(h) if is_phase_timeout(h) => {
                    self.check_phase_timeout(n, b, index)?
                }
                Record::History(h) => self.check_member_timeout(n, b, index, h)?,
                Record::Classic(c) => {
                    if matches!(**c, ClassicRecord::Preparing | ClassicRecord::Generation { .. }) {
                        self.wait_starts.phases.insert((n, b.group.clone()), self.now);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the timeout of a member of a consumer group or a streams group.
    fn check_member_timeout(
        &self,
        n: usize,
        b: &Batch,
        index: usize,
        h: &HistoryRecord,
    ) -> CheckResult {
        let group = self.replicas.nodes[n].shard.group(&b.group);
        let Some(id) = &h.member else { return Ok(()) };
        let Some(m) = group.and_then(|g| g.members.get(id)) else { return Ok(()) };
        let starts = &self.wait_starts;
        let since = match h.kind {
            HistoryKind::Fenced if h.cause.contains("did not join") => {
                starts.rejoins.get(&(b.group.clone(), id.clone())).copied()
            }
            HistoryKind::Fenced if h.cause.contains("did not sync") => {
                starts.joins.get(&(b.group.clone(), id.clone())).copied()
            }
            HistoryKind::Fenced | HistoryKind::Taken => {
                oldest_revocation(m).and_then(|revision| starts.of_revision(revision))
            }
            HistoryKind::Unreported => {
                let named: BTreeSet<&Partition> = unreported(b, index, id).collect();
                let grants = m.unseen_grants().filter(|(p, _)| named.contains(p));
                grants.filter_map(|(_, x)| starts.of_revision(x.granted_at)).max()
            }
            _ => return Ok(()),
        };
        self.check_wait(n, &b.group, id, timeout_ms(m), since)
    }

    /// Checks the members that a classic group removes after the history record at `index`.
    fn check_phase_timeout(&self, n: usize, b: &Batch, index: usize) -> CheckResult {
        let group = self.replicas.nodes[n].shard.group(&b.group);
        let Some(classic) = group.and_then(|g| g.as_classic()) else { return Ok(()) };
        let since = self.wait_starts.phases.get(&(n, b.group.clone())).copied();
        for record in &b.records[index + 1..] {
            let Record::Classic(c) = record else { break };
            let ClassicRecord::Removed { member, .. } = &**c else { break };
            if let Some(m) = classic.members.get(member) {
                self.check_wait(n, &b.group, member, m.rebalance_timeout_ms, since)?;
            }
        }
        Ok(())
    }

    /// A new leader starts every timer at full length, so only its own time counts.
    fn check_wait(
        &self,
        n: usize,
        group: &GroupId,
        member: &MemberId,
        timeout_ms: Ms,
        since: Option<Ms>,
    ) -> CheckResult {
        let node = &self.replicas.nodes[n];
        let since = since.unwrap_or_default().max(node.armed_at);
        let passed_ms = node.clock.at(self.now) - node.clock.at(since);
        timers::check_rebalance_expiry(group, member, timeout_ms, passed_ms)
    }
}
