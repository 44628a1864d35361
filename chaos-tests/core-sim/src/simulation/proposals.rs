//! Entries that a leader proposes: checks of their records, and the scenarios that react to them.

use super::*;
use baton_coordinator::types::{config::Setting, encoding::FeatureLevel};
use baton_coordinator::{
    records::ClassicRecord,
    records::{Batch, Joined, LogEntry, Reconciled, Record},
};

/// The longest commit after the faults have ended. With slower commits, a member cannot meet the
/// shortest rebalance timeout reliably, and its group need not settle.
const HEALTHY_COMMIT_MS: Ms = 300;

/// The kinds of history records that count as events.
const COUNTED_KINDS: [(&str, &str); 10] = [
    ("unreported", "grant not reported in time"),
    ("leaving", "member says that it leaves"),
    ("taken", "rebalance timeout takes partitions"),
    ("takeover", "member removed early"),
    ("preparing", "move planned"),
    ("prepared", "planned move carried out"),
    ("cold", "cold move"),
    ("standby_failed", "standby failed"),
    ("handing_over", "member hands over"),
    ("load", "move by load"),
];

/// What a proposed entry changes, for the scenarios that react to it.
#[derive(Default)]
struct ProposedChanges {
    /// Removed members, and whether their partitions are held.
    removed: Vec<(GroupId, MemberId, bool)>,
    /// The tokens of the holds that have ended.
    released_holds: BTreeSet<FencingToken>,
    revoked: Vec<(GroupId, MemberId, Vec<Partition>)>,
    /// Classic groups with a new phase, and whether it is the join phase.
    rebalances: Vec<(GroupId, bool)>,
}

impl ProposedChanges {
    fn removes(&self, group: &GroupId, member: &MemberId) -> bool {
        self.removed.iter().any(|(g, m, _)| g == group && m == member)
    }
}

impl Simulation {
    pub(super) fn propose(&mut self, n: usize, entry: LogEntry) -> CheckResult {
        // Every fourth entry is enough to cover all kinds of records.
        if entry.base_sequence.is_multiple_of(4)
            && LogEntry::decode(&entry.encode(FeatureLevel::NEWEST))
                != Ok((FeatureLevel::NEWEST, entry.clone()))
        {
            return violation("replicas-agree", "an entry changes when it is encoded and decoded");
        }
        let groups = entry.batches.iter().map(|b| b.group.clone()).collect();
        self.proposed.insert(n, (entry.term, entry.base_sequence, groups));
        self.add_to_digest(entry.base_sequence ^ 0x77);
        let mut changes = ProposedChanges::default();
        for b in &entry.batches {
            for r in &b.records {
                if let Record::History(h) = r {
                    self.log_event(|_| {
                        let sequence = entry.base_sequence;
                        format!("node {n} decides for {} at {sequence}: {}", b.group, h.cause)
                    });
                }
                self.check_record(n, b, r, &mut changes)?;
            }
            self.check_rebalance_timeouts(n, b)?;
        }
        let delay = self.run_proposal_scenarios(n, changes);
        self.replicas.propose(n, entry, self.now, delay);
        Ok(())
    }

    fn check_record(
        &mut self,
        n: usize,
        b: &Batch,
        r: &Record,
        changes: &mut ProposedChanges,
    ) -> CheckResult {
        match r {
            Record::History(h) => self.check_history_record(n, b, h, changes)?,
            Record::Joined(j) => {
                if j.replaces.is_none() {
                    self.check_join(n, &b.group, j, &b.records)?;
                }
                let updated = b.records.iter().rev().find_map(|r| match r {
                    Record::MemberUpdated { member, metadata } if *member == j.member => {
                        Some(&**metadata)
                    }
                    _ => None,
                });
                if let Some(p) = self
                    .processes
                    .iter_mut()
                    .find(|p| p.group == b.group && p.incarnation == j.incarnation)
                {
                    p.note_join(updated.unwrap_or(&j.metadata));
                }
            }
            Record::Reconciled(r) if self.leaves_others_pending(n, &b.group, r) => {
                self.event_counts.hit("partition confirmed alone");
            }
            Record::Reconciled(r) if !r.revoked.is_empty() => {
                changes.revoked.push((b.group.clone(), r.member.clone(), r.revoked.clone()))
            }
            Record::Removed { member, held, .. } => {
                changes.removed.push((b.group.clone(), member.clone(), !held.is_empty()))
            }
            Record::HoldReleased { token, .. } => {
                changes.released_holds.insert(*token);
            }
            Record::Keys(change) => self.record_changed_keys(n, b, change),
            Record::TombstonesExpired(_) => self.event_counts.hit("tombstones expired"),
            Record::DeclaredDead { member, .. } if changes.removes(&b.group, member) => {
                self.event_counts.hit("member declared dead")
            }
            Record::DeclaredDead { .. } => self.event_counts.hit("holder declared dead"),
            Record::PlaceTaken { .. } => self.event_counts.hit("place taken during a pause"),
            Record::OffsetsExpired { partitions } => {
                self.check_expired_offsets(n, &b.group, partitions, changes)?;
            }
            Record::Classic(c) => {
                self.check_proposed_phase(n, &b.group, c)?;
                let joining = matches!(**c, ClassicRecord::Preparing);
                if joining
                    || matches!(
                        **c,
                        ClassicRecord::Generation { .. } | ClassicRecord::Assigned { .. }
                    )
                {
                    changes.rebalances.push((b.group.clone(), joining));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_history_record(
        &mut self,
        n: usize,
        b: &Batch,
        h: &HistoryRecord,
        changes: &ProposedChanges,
    ) -> CheckResult {
        let Some(m) = &h.member else { return Ok(()) };
        if let Some((_, event)) = COUNTED_KINDS.iter().find(|(kind, _)| h.kind.as_str() == *kind) {
            self.event_counts.hit(event);
        }
        match h.kind.as_str() {
            "takeover" => {
                if self.steady_member(&b.group, m).is_some() {
                    self.event_counts.hit("live member removed early");
                }
                self.check_takeover(n, b, m)
            }
            "expired" if h.cause.contains("sent no heartbeat for its session") => {
                self.event_counts.hit("sessions expired");
                self.check_expiry(n, b, m, None)
            }
            "expired" if h.cause.starts_with("the connection of") => {
                self.event_counts.hit("client without a connection expired");
                self.check_expiry(n, b, m, self.disconnect_ms(&b.group))
            }
            // A deposed leader may not know the process, and its proposals never commit.
            "replaced" if self.replicas.deposed.is_some_and(|d| d.node == n) => Ok(()),
            "replaced" => match changes.removed.last() {
                Some((group, holder, _)) if *group == b.group => {
                    self.check_replacement(b, m, holder)
                }
                _ => Ok(()),
            },
            "given_up" => {
                self.event_counts.hit("partition given up");
                Ok(())
            }
            "moved" if h.cause.contains("one session ago") => {
                self.event_counts.hit("taken partition free after a session");
                Ok(())
            }
            "fenced" => {
                self.event_counts.hit("rebalance timeout");
                let group = self.replicas.nodes[n].shard.group(&b.group);
                let member = group.and_then(|g| g.members.get(m));
                timers::check_fencing_cause(&b.group, m, member.map(|m| &**m))
            }
            _ => Ok(()),
        }
    }

    /// Whether a member that makes statements confirms some partitions of a revocation and still
    /// uses others.
    fn leaves_others_pending(&self, n: usize, group: &GroupId, r: &Reconciled) -> bool {
        let group = self.replicas.nodes[n].shard.group(group);
        let member = group.and_then(|g| g.members.get(&r.member));
        !r.released.is_empty()
            && r.revoked.is_empty()
            && member
                .is_some_and(|m| m.statements().is_some() && m.pending.len() > r.released.len())
    }

    /// `member` replaces the static member `holder`.
    fn check_replacement(&self, b: &Batch, member: &MemberId, holder: &MemberId) -> CheckResult {
        // Processes are sorted by their start.
        let newest = self
            .processes
            .iter()
            .rposition(|p| p.group == b.group && p.id == *holder)
            .filter(|i| self.processes[*i].alive());
        let joined = b.records.iter().find_map(|r| match r {
            Record::Joined(j) if j.member == *member => Some(j.incarnation),
            _ => None,
        });
        // The first request of a process may have been delayed for long. In that case the
        // operator's declaration was wrong.
        let started_earlier = self
            .processes
            .iter()
            .position(|p| Some(p.incarnation) == joined)
            .filter(|i| self.checker.has_been_in(&b.group, self.processes[*i].incarnation))
            .zip(newest)
            .is_some_and(|(new, old)| new < old);
        state::check_static_replacement(&b.group, member, holder, started_earlier)
    }

    /// Returns the time until the entry commits.
    fn run_proposal_scenarios(&mut self, n: usize, changes: ProposedChanges) -> Ms {
        let longest = if self.faults_over() { HEALTHY_COMMIT_MS } else { Ms::MAX };
        let mut delay = TICK + self.rng.below(self.plan.commit_ms.min(longest));
        if self.plan.scenarios && !self.faults_over() && !changes.removed.is_empty() {
            // Scenario: a heartbeat of the member arrives between the proposal and the commit of
            // its removal.
            delay += 300;
            for (g, m, held) in changes.removed {
                if held
                    && self.rng.pct(50)
                    && self.replay_join_after_removal(&g, &m, self.now + delay)
                {
                    continue;
                }
                if let Some(i) = self.steady_member(&g, &m) {
                    self.event_counts.hit("heartbeat of a member during its removal");
                    (self.processes[i].waiting, self.processes[i].next_send) = (None, 0);
                    self.send_next_request(i, Some(n));
                }
            }
        }
        for (g, joining) in changes.rebalances {
            self.join_consumer_in_rebalance(&g);
            if joining {
                self.pause_client_in_join_phase(&g);
            }
        }
        for (g, m, partitions) in changes.revoked {
            self.replay_old_heartbeat(&g, &m, &partitions, self.now + delay);
        }
        delay
    }

    /// No heartbeat is answered while a batch of its group is in flight.
    pub(super) fn check_in_flight(
        &self,
        n: usize,
        term: Term,
        call: usize,
        result: &Result<Response, GroupError>,
    ) -> CheckResult {
        let Some((t, base, groups)) = self.proposed.get(&n) else { return Ok(()) };
        let c = &self.calls[call];
        let in_flight = *t == term
            && *base == self.replicas.nodes[n].shard.state().sequence
            && groups.contains(&c.group);
        responses::check_not_in_flight(&c.group, result, in_flight)
    }

    /// A current member joins again only with a request that is newer than its last join. A late
    /// copy of an older join would revoke all its partitions (`safety.md` 7).
    fn check_join(&self, n: usize, group: &GroupId, j: &Joined, records: &[Record]) -> CheckResult {
        let went = records
            .iter()
            .any(|r| matches!(r, Record::Removed { member, .. } if *member == j.member));
        let Some(m) = self.replicas.nodes[n]
            .shard
            .group(group)
            .and_then(|g| g.members.get(&j.member))
            .filter(|m| m.has_lease() && m.incarnation == j.incarnation && !went)
        else {
            return Ok(());
        };
        let asks = |c: &Call| {
            c.group == *group
                && matches!(
                    &c.command,
                    Command::Heartbeat(h) if h.member == j.member && h.incarnation == j.incarnation && h.epoch == 0 && h.assignment_revision >= m.joined_at
                )
        };
        state::check_rejoin(
            group,
            &j.member,
            self.open_requests.iter().any(|(at, call)| *at == n && asks(&self.calls[*call])),
        )
    }

    /// Offsets expire only for deleted topics, or in a group that sets a retention if no member
    /// subscribes to the topic and no removed member holds the partition. `earlier` is what the
    /// preceding records of the same entry have changed.
    fn check_expired_offsets(
        &mut self,
        n: usize,
        group: &GroupId,
        partitions: &[Partition],
        earlier: &ProposedChanges,
    ) -> CheckResult {
        let Some(g) = self.replicas.nodes[n].shard.group(group) else { return Ok(()) };
        let image = &self.replicas.nodes[n].image;
        let there = |p: &&Partition| {
            g.offsets
                .get(*p)
                .is_some_and(|o| image.topics.get(&p.topic).is_some_and(|t| t.id == o.topic_id))
        };
        let old: BTreeSet<Partition> = partitions.iter().filter(there).cloned().collect();
        let stays = |member: &MemberId| !earlier.removes(group, member);
        if let Some(p) = old.iter().find(|p| {
            let owner = g.owners.get(*p).filter(|o| !earlier.released_holds.contains(&o.token));
            owner.is_some_and(|o| stays(&o.member))
                || g.members.iter().any(|(id, m)| stays(id) && g.subscribes(m, &p.topic))
        }) {
            return violation(
                "durable",
                format!("{group} {p}: the position is forgotten while a member reads the topic"),
            );
        }
        if !old.is_empty() {
            if !image.sets(group, Setting::OffsetsRetention) {
                return violation("durable", format!("{group} loses {old:?} without a retention"));
            }
            self.event_counts.hit("offsets expired");
            self.record_expired_offsets(group.clone(), old);
        }
        Ok(())
    }

    /// A member expires only after its session, on the leader's clock, since its last heartbeat or
    /// the start of the leader. `without_connection`: the time in which a client must connect again.
    fn check_expiry(
        &self,
        n: usize,
        batch: &Batch,
        m: &MemberId,
        without_connection: Option<Ms>,
    ) -> CheckResult {
        let group = &batch.group;
        let Some(g) = self.replicas.nodes[n].shard.group(group) else { return Ok(()) };
        let classic = g
            .classic
            .as_ref()
            .and_then(|c| c.members.get(m))
            .map(|x| (Incarnation::default(), x.session_timeout_ms));
        let Some((incarnation, session_ms)) =
            g.members.get(m).map(|x| (x.incarnation, x.session_enforced_ms)).or(classic)
        else {
            return Ok(());
        };
        let session_ms = without_connection.unwrap_or(session_ms);
        let heard = self
            .last_heartbeats
            .get(&(group.clone(), m.clone(), incarnation))
            .copied()
            .unwrap_or_default();
        let since = heard.max(self.replicas.nodes[n].armed_at);
        let since = since + self.replicas.nodes[n].postponed_since(since);
        timers::check_session_expiry(
            group,
            m,
            session_ms,
            (self.now - since) * 105 / 100 + 2 * TICK,
        )?;
        // The lease of an earlier membership does not count. Holds protect its partitions.
        let joined_at = g.members.get(m).map_or(0, |x| x.joined_at.0);
        if let Some(p) = self.processes.iter().find(|p| {
            p.group == *group
                && p.id == *m
                && p.incarnation == incarnation
                && p.received >= joined_at
        }) {
            timers::check_lease_before_expiry(
                group,
                m,
                p.deadline.saturating_sub(p.clock.at(self.now)),
            )?;
        }
        // A heartbeat behind the member's own leave has been refused. Only its response still waits.
        let is_leave = |r: &Record| matches!(r, Record::StaticMemberLeft { member } if member == m);
        if let Some(x) = g.members.get(m).filter(|_| !batch.records.iter().any(is_leave)) {
            let hears = |c: &Call| {
                c.group == *group
                    && matches!(
                        &c.command,
                        Command::Heartbeat(h) if h.member == *m && h.incarnation == incarnation && (h.epoch == x.epoch || (
                            h.epoch == 0 && h.assignment_revision >= x.joined_at
                        ))
                    )
                    && c.member_at_arrival == Some((x.joined_at, x.epoch))
                    && c.arrived < self.now
                    && self.now - c.arrived < session_ms.min(self.plan.timeout_ms).min(4_000)
            };
            timers::check_queued_heartbeat(
                group,
                m,
                self.open_requests.iter().any(|(at, call)| *at == n && hears(&self.calls[*call])),
            )?;
        }
        Ok(())
    }
}
