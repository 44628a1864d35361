//! Checks of classic groups: every phase ends, and members learn of a new generation. Also checks
//! that revocations end.

use super::*;
use baton_coordinator::{
    command::classic::ClassicCommand, records::ClassicRecord, shard::Timer,
    types::classic::ClassicPhase,
};

/// The interval of the checks of timers.
const TIMER_CHECK_MS: Ms = 200;

/// Members with a pending revocation: since when the same leader has waited without a break, and
/// the longest timeout that applied.
#[derive(Default)]
pub(super) struct Revocations(BTreeMap<(GroupId, MemberId, AssignmentRevision), PendingSince>);
struct PendingSince {
    node: usize,
    led_at: Ms,
    since: Ms,
    timeout_ms: Ms,
}

/// A join phase that a leader has proposed.
pub(super) struct JoinPhase {
    node: usize,
    led_at: Ms,
    group: GroupId,
    at: Ms,
}

impl Simulation {
    /// Checks a proposed record that starts or ends a phase.
    pub(super) fn check_proposed_phase(
        &mut self,
        n: usize,
        group: &GroupId,
        record: &ClassicRecord,
    ) -> CheckResult {
        match record {
            ClassicRecord::Preparing => self.join_phases.push(JoinPhase {
                node: n,
                led_at: self.replicas.nodes[n].led_at,
                group: group.clone(),
                at: self.now,
            }),
            ClassicRecord::Generation { generation, assigning_member: Some(m), .. } => {
                let joins = |c: &Call| {
                    c.group == *group
                        && matches!(
                            &c.command,
                            Command::Classic(ClassicCommand::Join(j)) if j.member == *m || j.member.as_str().is_empty()
                        )
                };
                let here = self
                    .open_requests
                    .iter()
                    .any(|(at, call)| *at == n && joins(&self.calls[*call]));
                responses::check_assigning_member(group, *generation, m, here)?;
            }
            _ => {}
        }
        Ok(())
    }
    /// Runs all checks of a step.
    pub(super) fn check_phases(&mut self) -> CheckResult {
        if self.now.is_multiple_of(TIMER_CHECK_MS) {
            self.check_phase_timers()?;
            self.check_revocations()?;
        }
        if self.join_phases.is_empty() { Ok(()) } else { self.check_join_phases() }
    }

    /// Every phase has a timer that ends it, and every member waits for a response or has a session
    /// timer. Checked on a leader without an entry in flight.
    fn check_phase_timers(&mut self) -> CheckResult {
        let Some(n) = self.replicas.leader.filter(|_| self.replicas.nothing_in_flight()) else {
            return Ok(());
        };
        let shard = &self.replicas.nodes[n].shard;
        let groups: Vec<_> = shard
            .state()
            .groups
            .iter()
            .filter_map(|(id, g)| {
                Some((id, g.classic.as_deref()?, shard.classic_volatile_state(id)?))
            })
            .collect();
        if groups.is_empty() {
            return Ok(());
        }
        let armed: BTreeSet<(GroupId, Timer)> =
            shard.due_timers(u64::MAX).into_iter().map(|(_, g, t)| (g, t)).collect();
        for (id, c, soft) in groups {
            let runs = |due: Timer| armed.contains(&(id.clone(), due));
            let ends = match c.phase {
                ClassicPhase::Preparing => runs(Timer::EndJoinPhase),
                ClassicPhase::Completing => soft.all_synced() || runs(Timer::EndSyncPhase),
                ClassicPhase::Stable | ClassicPhase::Empty => true,
            };
            let untimed = c.members.keys().chain(soft.pending_joins.keys()).find(|m| {
                !soft.joining.contains_key(*m)
                    && !soft.syncing.contains_key(*m)
                    && !runs(Timer::ExpireClassicSession { member: (*m).clone() })
            });
            timers::check_phase_timer(id, c.phase, ends, untimed)?;
        }
        Ok(())
    }

    /// A healthy leader removes members that do not confirm a revocation in time. Classic members
    /// have to join again instead.
    fn check_revocations(&mut self) -> CheckResult {
        /// The time of a proposal and of the interval between two checks.
        const SLACK_MS: Ms = 3_000;
        let before = std::mem::take(&mut self.revocations.0);
        let Some(n) = self
            .replicas
            .leader
            .filter(|_| self.replicas.healthy() && self.now >= self.replicas.slow_until)
        else {
            return Ok(());
        };
        let node = &self.replicas.nodes[n];
        for (id, g) in &node.shard.state().groups {
            for (m, x) in g.members.iter().filter(|(_, x)| x.classic.is_none()) {
                // What was taken is free after one session, confirmed or not.
                let pending = x.pending.iter().filter(|(p, _)| x.taken(p).is_none());
                let Some(asked) = pending.map(|(_, p)| p.revoked_at).min() else { continue };
                let key = (id.clone(), m.clone(), asked);
                let earlier = before.get(&key).filter(|w| (w.node, w.led_at) == (n, node.led_at));
                // A paused leader extends its timers by the pause.
                let (since, timeout_ms) = earlier.map_or((self.now, x.rebalance_timeout_ms), |w| {
                    (w.since.max(node.paused), w.timeout_ms.max(x.rebalance_timeout_ms))
                });
                timers::check_revocation_timeout(
                    id,
                    m,
                    self.now.saturating_sub(since),
                    timeout_ms,
                    timeout_ms / 10 + SLACK_MS,
                )?;
                self.revocations
                    .0
                    .insert(key, PendingSince { node: n, led_at: node.led_at, since, timeout_ms });
            }
        }
        Ok(())
    }

    /// Members that waited for an assignment when a join phase was proposed receive a response
    /// soon. Otherwise they would be too late for the new generation.
    fn check_join_phases(&mut self) -> CheckResult {
        const DEADLINE_MS: Ms = 3_000;
        let (now, replicas) = (self.now, &self.replicas);
        // Only if the same leader has led without a break since then.
        self.join_phases.retain(|c| {
            replicas.healthy()
                && replicas.leader == Some(c.node)
                && replicas.nodes[c.node].led_at == c.led_at
                && now >= replicas.slow_until
                && now >= replicas.nodes[c.node].paused
        });
        for c in self.join_phases.extract_if(.., |c| now >= c.at + DEADLINE_MS) {
            let waits = |x: &Call| {
                x.group == c.group
                    && matches!(x.command, Command::Classic(ClassicCommand::Sync(_)))
                    && (c.led_at..c.at).contains(&x.arrived)
            };
            let left = self
                .open_requests
                .iter()
                .find(|(at, call)| *at == c.node && waits(&self.calls[*call]));
            responses::check_no_stale_sync(
                &c.group,
                DEADLINE_MS,
                left.and_then(|(_, call)| self.calls[*call].client)
                    .map(|i| self.clients[i].name.as_str()),
            )?;
        }
        Ok(())
    }
}
