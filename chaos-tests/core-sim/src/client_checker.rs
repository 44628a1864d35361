//! Checks the guarantees for Kafka clients, which have no lease.
//!
//! Until a client is removed from its group, nobody else receives the partitions that it uses. It
//! learns only of partitions that were granted to it or assigned in its generation. A static member
//! keeps its place while it is away. A generation has one assignment.
//!
//! A *removed* client (expired, removed by an administrator, replaced, or too late for a rebalance)
//! may use its partitions until it notices. Kafka guarantees no more.

use crate::{client::KafkaClient, plan::Ms};
use baton_checkers::{
    CheckResult,
    state::{StateChecker, Waiver},
    violation,
};
use baton_coordinator::{
    command::classic::*, command::*, consumer_protocol::ConsumerProtocolAssignment, records::*,
    types::classic::*, types::ids::*,
};
use std::collections::{BTreeMap, BTreeSet};

/// Facts from the log that concern clients.
#[derive(Default)]
pub struct ClientChecker {
    /// The time of the last removal of each member, and of the last deletion of each group.
    removed: BTreeMap<(GroupId, MemberId), Ms>,
    groups_deleted: BTreeMap<GroupId, Ms>,
    /// Static members that are away, and since when.
    away: BTreeMap<(GroupId, MemberId), Ms>,
    /// The assignment of each generation.
    assigned: BTreeMap<(GroupId, i32), BTreeMap<MemberId, Opaque>>,
    generation: BTreeMap<GroupId, i32>,
    /// The last generation of the group as a classic group.
    classic_generation: BTreeMap<GroupId, i32>,
    /// The newest classic generation and its time, also after a conversion.
    created_at: BTreeMap<GroupId, (i32, Ms)>,
    /// The generation at the last conversion. Up to this generation, the state before or after the
    /// conversion may answer a sync.
    converted: BTreeMap<GroupId, i32>,
    /// The generation in which static members were last replaced after its assignment, and the new
    /// members.
    replaced: BTreeMap<GroupId, (i32, Vec<MemberId>)>,
    downgraded: BTreeSet<GroupId>,
    /// The grants that were not reported within the rebalance timeout, and when that expired.
    unreported: BTreeMap<(GroupId, MemberId, Partition), Ms>,
    pub upgrades: u64,
    pub downgrades: u64,
}

/// The grants that the history record at `index` declares unreported. The record before it has
/// ended the wait, or the one after it frees the partitions.
pub fn unreported<'a>(
    b: &'a Batch,
    index: usize,
    member: &'a MemberId,
) -> impl Iterator<Item = &'a Partition> {
    let neighbors = b.records.iter().skip(index.saturating_sub(1)).take(3);
    neighbors.flat_map(move |r| match r {
        Record::Seen { member: m, partitions } if m == member => partitions.as_slice(),
        Record::Reconciled(x) if x.member == *member => x.released.as_slice(),
        _ => &[],
    })
}

impl ClientChecker {
    /// Checks an entry that took effect.
    pub fn check_entry(
        &mut self,
        now: Ms,
        entry: &LogEntry,
        clients: &[KafkaClient],
    ) -> CheckResult {
        for b in &entry.batches {
            for (i, r) in b.records.iter().enumerate() {
                self.check_record(now, b, i, r, clients)?;
            }
        }
        Ok(())
    }

    fn check_record(
        &mut self,
        now: Ms,
        b: &Batch,
        index: usize,
        r: &Record,
        clients: &[KafkaClient],
    ) -> CheckResult {
        let g = &b.group;
        match r {
            Record::Removed { member, .. } => {
                let kind = b.records[index..].iter().find_map(|r| match r {
                    Record::History(h) => Some(h.kind.as_str()),
                    _ => None,
                });
                let leaves = clients.iter().any(|c| c.away && c.group == *g && c.id == *member);
                let was_away = self.away.remove(&(g.clone(), member.clone())).is_some();
                if (was_away || leaves) && kind == Some("left") {
                    return violation(
                        "timers",
                        format!(
                            "{g}: the static member {member} left temporarily, but was removed"
                        ),
                    );
                }
                self.removed(now, g, member);
            }
            // Another process or the same one has joined again.
            Record::Joined(j) => {
                self.away.remove(&(g.clone(), j.member.clone()));
            }
            Record::StaticMemberLeft { member } => {
                self.away.insert((g.clone(), member.clone()), now);
            }
            Record::Replaced(x) => {
                self.away.remove(&(g.clone(), x.old.clone()));
                if x.old != x.new {
                    self.check_replaced(b, &x.old, &x.new, clients)?;
                    self.removed(now, g, &x.old);
                }
            }
            Record::Reconciled(x) => self.check_step(g, x, clients)?,
            Record::History(h) if h.kind.as_str() == "unreported" => {
                if let Some(member) = &h.member {
                    for p in unreported(b, index, member) {
                        self.unreported.insert((g.clone(), member.clone(), p.clone()), now);
                    }
                }
            }
            Record::Deleted => {
                self.groups_deleted.insert(g.clone(), now);
                self.forget_generations(g);
            }
            Record::Classic(c) => self.check_classic_record(now, g, c)?,
            _ => {}
        }
        Ok(())
    }

    /// A step releases no partition that its member still uses.
    fn check_step(&mut self, g: &GroupId, x: &Reconciled, clients: &[KafkaClient]) -> CheckResult {
        for c in clients.iter().filter(|c| c.alive() && c.group == *g && c.id == x.member) {
            let is_used = |p: &&Partition| c.owned.contains_key(p) && !self.is_unreported(c, p);
            if let Some(p) = x.released.iter().find(is_used)
                && !self.was_removed_since(g, &c.id, c.attempt_started)
            {
                let text = format!("{g}: {p} was released, but {} uses it", c.name);
                return violation("one-believer", text);
            }
            for (p, _) in x.granted.iter().filter(|(p, _)| !c.has_received(p)) {
                self.unreported.remove(&(g.clone(), c.id.clone(), p.clone()));
            }
        }
        Ok(())
    }

    /// Whether the client did not report this grant before its rebalance timeout, or before the
    /// deletion of its topic (`safety.md` 46).
    fn is_unreported(&self, c: &KafkaClient, p: &Partition) -> bool {
        let expired = self.unreported.get(&(c.group.clone(), c.id.clone(), p.clone()));
        expired.is_some_and(|at| *at >= c.attempt_started) || c.started_deleted(p)
    }

    /// A static consumer is replaced only after it has left or was removed.
    fn check_replaced(
        &self,
        b: &Batch,
        old: &MemberId,
        new: &MemberId,
        clients: &[KafkaClient],
    ) -> CheckResult {
        let classic = b.records.iter().any(|r| {
            let Record::Classic(c) = r else { return false };
            matches!(&**c, ClassicRecord::MemberProtocolChanged { member, .. } if member == new)
        });
        let user = clients.iter().find(|c| {
            c.alive() && c.group == b.group && c.id == *old && !c.classic() && !c.away_sent
        });
        match user {
            Some(c) if !classic && !self.was_removed_since(&b.group, old, c.attempt_started) => {
                violation(
                    "one-believer",
                    format!("{}: {new} replaces {}, which has not left", b.group, c.name),
                )
            }
            _ => Ok(()),
        }
    }

    fn forget_generations(&mut self, g: &GroupId) {
        self.generation.remove(g);
        self.classic_generation.remove(g);
        self.assigned.retain(|(x, _), _| x != g);
    }

    fn check_classic_record(&mut self, now: Ms, g: &GroupId, c: &ClassicRecord) -> CheckResult {
        match c {
            ClassicRecord::Opened { .. } | ClassicRecord::Closed => {
                self.forget_generations(g);
            }
            ClassicRecord::Removed { member, .. } => self.removed(now, g, member),
            ClassicRecord::Replaced { old, new } => {
                self.removed(now, g, old);
                if let Some(generation) = self
                    .classic_generation
                    .get(g)
                    .filter(|n| self.assigned.contains_key(&(g.clone(), **n)))
                {
                    let (of, who) = self.replaced.entry(g.clone()).or_default();
                    if of != generation {
                        (*of, *who) = (*generation, Vec::new());
                    }
                    who.push(new.clone());
                }
                for (_, m) in self.assigned.iter_mut().filter(|((x, _), _)| x == g) {
                    if let Some(a) = m.get(old).cloned() {
                        m.insert(new.clone(), a);
                    }
                }
            }
            ClassicRecord::Generation { generation, .. } => {
                if self.converted.get(g) == Some(&i32::MAX) {
                    self.converted.insert(g.clone(), *generation - 1);
                }
                self.classic_generation.insert(g.clone(), *generation);
                self.created_at.insert(g.clone(), (*generation, now));
                let last = self.generation.insert(g.clone(), *generation).unwrap_or_default();
                if *generation <= last {
                    return violation(
                        "epochs",
                        format!("{g}: generation {generation} follows {last}"),
                    );
                }
            }
            ClassicRecord::Assigned { generation, assignments } => {
                if self.assigned.insert((g.clone(), *generation), assignments.clone()).is_some() {
                    return violation(
                        "one-generation",
                        format!("{g}: generation {generation} was assigned twice"),
                    );
                }
            }
            ClassicRecord::Upgraded { .. } => {
                self.upgrades += 1;
                self.converted
                    .insert(g.clone(), self.generation.get(g).copied().unwrap_or_default());
            }
            ClassicRecord::Downgraded(_) => {
                self.downgrades += 1;
                self.downgraded.insert(g.clone());
                self.converted.insert(g.clone(), i32::MAX);
            }
            ClassicRecord::Joined { .. }
            | ClassicRecord::Preparing
            | ClassicRecord::MemberProtocolChanged { .. } => {}
        }
        Ok(())
    }
    /// The generation of the classic members continues as the epoch of the consumer group.
    pub fn note_epoch(&mut self, g: &GroupId, epoch: Epoch) {
        let last = self.generation.entry(g.clone()).or_default();
        *last = (*last).max(epoch);
    }
    /// Whether a partition of this generation stays unassigned for a reason that lies in the
    /// clients.
    ///
    /// The assigning client leaves out a partition that a static member has to give up first. If
    /// that member is then replaced, the new process has nothing to give up and does not start the
    /// next rebalance, and no other client has a reason to. This follows from KIP-345 together with
    /// cooperative assignors (KIP-429), with any coordinator.
    pub fn withheld(&self, g: &GroupId, generation: i32, p: &Partition) -> bool {
        let has = |generation: &i32, member: Option<&MemberId>| {
            self.assigned
                .get(&(g.clone(), *generation))
                .into_iter()
                .flatten()
                .filter(|(m, _)| member.is_none_or(|x| x == *m))
                .any(|(_, a)| {
                    ConsumerProtocolAssignment::decode(&a.0).is_ok_and(|a| a.partitions.contains(p))
                })
        };
        let replaced = self
            .replaced
            .get(g)
            .filter(|(of, _)| *of == generation)
            .map_or(&[][..], |(_, who)| who);
        !has(&generation, None)
            && replaced.iter().any(|m| (0..generation).any(|earlier| has(&earlier, Some(m))))
    }
    fn removed(&mut self, now: Ms, g: &GroupId, member: &MemberId) {
        self.removed.insert((g.clone(), member.clone()), now);
    }
    /// Whether the member was removed or replaced, or its group deleted, since then.
    pub fn was_removed_since(&self, g: &GroupId, member: &MemberId, since: Ms) -> bool {
        self.removed.get(&(g.clone(), member.clone())).is_some_and(|at| *at >= since)
            || self.groups_deleted.get(g).is_some_and(|at| *at >= since)
    }
    /// Whether a join that arrived at this time was too late for the generation.
    pub fn was_created_before(&self, g: &GroupId, generation: i32, arrived: Ms) -> bool {
        self.created_at.get(g).is_some_and(|(n, at)| *n == generation && *at < arrived)
    }
    /// Why another member may receive a partition that this client uses.
    pub fn waiver(&self, c: &KafkaClient, p: &Partition) -> Option<Waiver> {
        // A static member stays in a classic group when it misses a join phase, and learns of the
        // new generation later.
        let behind = c.classic()
            && c.instance.is_some()
            && (c.catching_up
                || self.classic_generation.get(&c.group).is_some_and(|g| *g > c.assigned_epoch));
        if self.was_removed_since(&c.group, &c.id, c.attempt_started) {
            Some(Waiver::KafkaRemoved)
        } else if behind {
            Some(Waiver::KafkaMissedRebalance)
        } else {
            self.is_unreported(c, p).then_some(Waiver::KafkaUnreported)
        }
    }

    /// Checks a response to a client at the time when the leader sends it. `fresh` is false if the
    /// group's offsets or the group were deleted in the meantime.
    pub fn check_response(
        &self,
        checker: &StateChecker,
        group: &GroupId,
        command: &Command,
        result: &Result<Response, GroupError>,
        names: &BTreeMap<u128, TopicName>,
        fresh: bool,
    ) -> CheckResult {
        match (command, result) {
            (_, Ok(Response::ConsumerGroupHeartbeat(v)))
                if command.kafka_heartbeat_epoch().is_some_and(|epoch| epoch >= 0) =>
            {
                let target = checker.epochs_of(group).map(|(_, target)| target);
                if fresh && target.is_none_or(|target| v.epoch > target) {
                    return violation(
                        "answers-committed",
                        format!(
                            "{group}: a response to {} has epoch {}, but the target epoch is \
                             {target:?}",
                            v.member, v.epoch
                        ),
                    );
                }
                let tasks = v.streams.as_ref().and_then(|s| s.tasks.as_ref());
                let active = tasks.iter().flat_map(|t| t.active.iter().cloned());
                checker.check_reported_partitions(group, &v.member, active)?;
                for (id, partitions) in v.assignment.iter().flatten() {
                    let Some(topic) = names.get(id) else {
                        return violation(
                            "answers-committed",
                            format!(
                                "{group}: a response to {} has the unknown topic {id}",
                                v.member
                            ),
                        );
                    };
                    let partitions = partitions.iter().map(|p| Partition::new(topic.clone(), *p));
                    checker.check_reported_partitions(group, &v.member, partitions)?;
                }
                Ok(())
            }
            (
                Command::Classic(ClassicCommand::Join(_)),
                Ok(Response::Classic(ClassicResponse::Joined(j))),
            ) => {
                let committed = checker
                    .epochs_of(group)
                    .map_or(0, |(e, _)| e)
                    .max(self.generation.get(group).copied().unwrap_or_default());
                if fresh && j.generation > committed {
                    return violation(
                        "answers-committed",
                        format!(
                            "{group}: a response to {} has generation {}, committed is {committed}",
                            j.member, j.generation
                        ),
                    );
                }
                Ok(())
            }
            (
                Command::Classic(ClassicCommand::Sync(s)),
                Ok(Response::Classic(ClassicResponse::Synced { assignment, .. })),
            ) if fresh => self.check_sync_response(checker, group, s, assignment),
            _ => Ok(()),
        }
    }

    fn check_sync_response(
        &self,
        checker: &StateChecker,
        group: &GroupId,
        s: &SyncGroup,
        assignment: &Opaque,
    ) -> CheckResult {
        let wrong = |why: &str| {
            violation(
                "one-generation",
                format!(
                    "{group}: {} received an assignment in generation {}, {why}",
                    s.member, s.generation
                ),
            )
        };
        match self.assigned.get(&(group.clone(), s.generation)) {
            Some(assigned) => {
                if assigned.get(&s.member).cloned().unwrap_or_default() == *assignment {
                    return Ok(());
                }
                if self.converted.get(group).is_none_or(|at| s.generation > *at) {
                    return wrong("which has another one");
                }
            }
            // After a conversion to the classic protocol, a generation may have no recorded
            // assignment.
            None if self.downgraded.contains(group) => return Ok(()),
            None => {}
        }
        // The group was never converted, so this generation has no assignment.
        if !self.converted.contains_key(group)
            && self.classic_generation.get(group).is_some_and(|g| *g >= s.generation)
        {
            return wrong("which was never assigned");
        }
        if self.downgraded.contains(group) {
            return Ok(());
        }
        // A consumer group answers with the granted partitions.
        let partitions = ConsumerProtocolAssignment::decode(&assignment.0)
            .map(|a| a.partitions)
            .unwrap_or_default();
        checker.check_reported_partitions(group, &s.member, partitions.into_iter())
    }
}
