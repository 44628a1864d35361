//! Fires the timers of the shard and records those that had an effect.

use super::*;

impl TraceReplay {
    /// Advances the clock. Each timer fires at its deadline, before a request at the same time.
    pub(super) fn pass(&mut self, until: u64) {
        while let Some(at) = self.move_to_deadline(until) {
            let due = self.harness.shard.due_timers(self.harness.now.mono_ms);
            let (before, answered) = (self.view(), self.harness.responses.len());
            let members_before = self.members();
            for (.., timer) in &due {
                match timer {
                    Timer::ExpireClassicSession { member } => self.note_unused_id(member, false),
                    Timer::EndJoinPhase => self.join_timed_out = true,
                    _ => {}
                }
            }
            self.harness.shard.handle_timeout(self.harness.now);
            self.run_actions();
            self.join_timed_out = false;
            self.run_jobs();
            let members_after = self.members();
            let changed = before != self.view()
                || self.harness.responses[answered..]
                    .iter()
                    .any(|(_, r)| !matches!(r, Err(GroupError::Unavailable { .. })));
            for (deadline, _, timer) in &due {
                // If several timers fire together, a session timer had an effect if its member is
                // gone.
                let effect = match timer {
                    Timer::ExpireClassicSession { member }
                    | Timer::ExpireSession { member }
                    | Timer::ExpireRebalance { member, .. }
                        if due.len() > 1 =>
                    {
                        members_before.contains(member) && !members_after.contains(member)
                    }
                    _ => changed,
                };
                if effect && let Some(name) = self.name_of(timer) {
                    self.kept_sessions.note_expiry(timer, *deadline);
                    // A member with several timers at the same time is removed once.
                    let (at, whose) =
                        (at.to_string(), name.split_once("timeout ").map(|(_, m)| m.to_string()));
                    if whose.is_none_or(|m| {
                        !self
                            .fired
                            .iter()
                            .any(|f| f.starts_with(&at) && f.ends_with(&format!("timeout {m}")))
                    }) {
                        self.fired.push(format!("{at} {name}"));
                    }
                }
            }
        }
    }
    /// The replay adopts the incomplete targets that Kafka's bugs produce. Baton's own are
    /// incomplete only for lack of room, so it would replace these when it finds that there is room.
    fn move_to_deadline(&mut self, until: u64) -> Option<u64> {
        self.harness.shard.cancel_timer(&"g".into(), &Timer::CheckRoom);
        self.harness.move_to_deadline(until)
    }
    /// Notes whether Kafka rebalances because this id leaves or expires.
    pub(super) fn note_unused_id(&mut self, id: &MemberId, leaves: bool) {
        let g: GroupId = "g".into();
        let volatile = self.harness.shard.classic_volatile_state(&g);
        self.follows_unused_id |=
            liveness_bugs::follows_unused_id(self.harness.shard.group(&g), volatile, id, leaves);
    }
    fn members(&self) -> Vec<MemberId> {
        let g: GroupId = "g".into();
        let pending = self
            .harness
            .shard
            .classic_volatile_state(&g)
            .into_iter()
            .flat_map(|s| s.pending_joins.keys());
        let classic =
            self.harness.shard.group(&g).into_iter().flat_map(|g| {
                g.classic.iter().flat_map(|c| c.members.keys()).chain(g.members.keys())
            });
        classic.chain(pending).cloned().collect()
    }
    fn name_of(&mut self, timer: &Timer) -> Option<String> {
        let (name, member) = match timer {
            Timer::ExpireClassicSession { member } => ("heartbeat", member),
            Timer::ExpireMemberJoin { member } => ("join", member),
            Timer::ExpireMemberSync { member } => ("sync", member),
            Timer::ExpireSession { member } => ("session-timeout", member),
            Timer::ExpireRebalance { member, .. } => ("rebalance-timeout", member),
            Timer::EndJoinPhase => return Some("join".into()),
            Timer::EndSyncPhase => return Some("sync".into()),
            _ => return None,
        };
        Some(format!("{name} {}", self.names.symbol(member)))
    }
}
