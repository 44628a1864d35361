//! Administrative calls to offsets, and the call histories of all offsets.
//!
//! One group has no members, so administrators may set and delete its offsets at any time.

use super::{clients::offset_to_commit, *};
use baton_coordinator::command::classic::{ClassicCommand, GenerationCommit};

/// The group without members.
const ADMIN_GROUP: &str = "tools";
/// The rate of administrative calls per million steps.
const ADMIN_RATE_PPM: u64 = 12_000;

impl Simulation {
    pub(super) fn offset_calls(&mut self) {
        let busy = self.replicas.nodes.iter().any(|n| n.paused > self.now);
        if self.admin_rng.ppm(1_500) && !busy && self.replicas.healthy() {
            let n = self.admin_rng.below(3) as usize;
            if self.replicas.leader != Some(n) {
                self.event_counts.hit("follower paused");
                self.replicas.nodes[n].paused = self.now + self.admin_rng.range(300, 3_000);
            }
        }
        // A group whose offsets are never read.
        if self.plan.short_retention && self.now <= 6_000 && self.now.is_multiple_of(2_000) {
            let offset = offset_to_commit(Partition::new("a", 0), self.now as i64);
            self.send_offset_call(
                &GroupId::from("forgotten"),
                Command::Commit(Commit { member: None, offsets: vec![offset] }),
            );
        }
        if !self.admin_rng.ppm(ADMIN_RATE_PPM) {
            return;
        }
        let group = GroupId::from(ADMIN_GROUP);
        let partition = Partition::new(
            *self.admin_rng.pick(&["a", "b"]).unwrap_or(&"a"),
            self.admin_rng.below(2) as i32,
        );
        let command = match self.admin_rng.below(20) {
            0 => Command::DeleteGroup { force: false },
            1 | 2 => Command::DeleteOffsets { topic: partition.topic },
            3..=9 => {
                let n = self.offsets.entry((group.clone(), partition.clone())).or_default();
                *n += 1;
                let metadata = format!("set {n}");
                let offset = CommitOffset { metadata, ..offset_to_commit(partition, *n) };
                Command::Commit(Commit { member: None, offsets: vec![offset] })
            }
            _ => Command::FetchOffsets {
                topic: Some(partition.topic),
                partition: Some(partition.partition),
            },
        };
        match &command {
            Command::DeleteGroup { .. } => {
                self.event_counts.hit("group of an administrator deleted")
            }
            Command::DeleteOffsets { .. } => {
                self.event_counts.hit("offsets deleted by an administrator")
            }
            Command::Commit(_) => self.event_counts.hit("offsets set by an administrator"),
            _ => {}
        }
        self.send_offset_call(&group, command);
    }

    /// Sends a call to the leader or to a random node, sometimes twice.
    pub(super) fn send_offset_call(&mut self, group: &GroupId, command: Command) {
        let call = self.new_call(None, command);
        self.calls[call].group = group.clone();
        let node = self.admin_rng.pct(30).then(|| self.admin_rng.below(3) as usize);
        let at = self.now + TICK + self.admin_rng.below(self.plan.delay_ms);
        self.schedule(at, Event::Request { node, call });
        if self.admin_rng.pct(self.plan.copies_pct) {
            let (copy, late) =
                (self.copy_call(call), self.admin_rng.below(self.plan.copies_late_ms));
            if at + late < self.plan.chaos_ms + 5_000 {
                self.schedule(at + late, Event::Request { node: None, call: copy });
            }
        }
    }

    pub(super) fn next_event_number(&mut self) -> u64 {
        self.event_number += 1;
        self.event_number
    }

    /// A topic was deleted. Some time later its offsets are removed, including those committed in
    /// the meantime.
    pub(super) fn record_topic_deletion(&mut self, topic: TopicName) {
        let at = self.next_event_number();
        let call = self.call_history.begin_call_for_all(
            at,
            move |(_, p)| p.topic == topic,
            offsets::OffsetOp::Clear,
        );
        self.call_history.repeats(call);
    }

    /// Offsets of a group have expired. They are removed some time later.
    pub(super) fn record_expired_offsets(
        &mut self,
        group: GroupId,
        partitions: BTreeSet<Partition>,
    ) {
        let at = self.next_event_number();
        let call = self.call_history.begin_call_for_all(
            at,
            move |(g, p)| *g == group && partitions.contains(p),
            offsets::OffsetOp::Clear,
        );
        self.call_history.repeats(call);
    }

    /// Records the start of a call when a node receives it.
    pub(super) fn record_call(&mut self, call: usize) {
        let at = self.next_event_number();
        let c = &mut self.calls[call];
        let group = c.group.clone();
        let mut note = |p: &Partition, op: offsets::OffsetOp| {
            c.recorded_calls
                .push((p.clone(), self.call_history.begin_call(at, (group.clone(), p.clone()), op)))
        };
        match &c.command {
            Command::Heartbeat(h) => {
                c.last_response = self.responses.ask(&(group, h.member.clone(), h.incarnation))
            }
            Command::Commit(commit) => {
                for o in &commit.offsets {
                    let value = offsets::Value { offset: o.offset, metadata: o.metadata.clone() };
                    match &commit.member {
                        Some(m) => note(
                            &o.partition,
                            offsets::OffsetOp::Commit {
                                token: o.token.0,
                                seq: m.commit_seq,
                                value,
                            },
                        ),
                        None => note(&o.partition, offsets::OffsetOp::Set { value }),
                    }
                }
            }
            Command::KafkaCommit(KafkaCommit { offsets, .. })
            | Command::Classic(ClassicCommand::Commit(GenerationCommit { offsets, .. })) => {
                offsets.iter().for_each(|o| {
                    note(
                        &o.partition,
                        offsets::OffsetOp::Set { value: offsets::Value::of(o.offset) },
                    )
                });
            }
            Command::FetchOffsets { topic: Some(t), partition: Some(n) } => {
                note(&Partition::new(t.clone(), *n), offsets::OffsetOp::Fetch { found: None })
            }
            Command::DeleteOffsets { topic } => {
                let (g, t) = (group, topic.clone());
                let id = self.call_history.begin_call_for_all(
                    at,
                    move |(x, p)| *x == g && p.topic == t,
                    offsets::OffsetOp::Clear,
                );
                c.recorded_calls.push((Partition::new(topic.clone(), -1), id));
            }
            Command::DeleteGroup { .. } => {
                let id = self.call_history.begin_call_for_all(
                    at,
                    move |(x, _)| *x == group,
                    offsets::OffsetOp::Clear,
                );
                c.recorded_calls.push((Partition::new("", -1), id));
            }
            _ => {}
        }
    }

    /// Records the end of a call. An error may leave the outcome unknown.
    pub(super) fn record_response(&mut self, call: usize, result: &Result<Response, GroupError>) {
        let at = self.next_event_number();
        for (p, id) in std::mem::take(&mut self.calls[call].recorded_calls) {
            match result {
                Ok(Response::Offsets(found)) => {
                    let found = found.iter().find(|o| o.partition == p).map(|o| offsets::Value {
                        offset: o.offset,
                        metadata: o.metadata.to_string(),
                    });
                    self.call_history.complete_call_with(
                        id,
                        at,
                        offsets::OffsetOp::Fetch { found },
                    );
                }
                Ok(Response::Committed(results))
                    if !results.iter().any(|(q, r)| *q == p && r.is_ok()) =>
                {
                    self.call_history.discard_call(id)
                }
                Ok(_) => self.call_history.complete_call(id, at),
                Err(GroupError::UnknownGroup { .. })
                    if matches!(self.calls[call].command, Command::FetchOffsets { .. }) =>
                {
                    self.call_history.complete_call_with(
                        id,
                        at,
                        offsets::OffsetOp::Fetch { found: None },
                    )
                }
                Err(GroupError::Unavailable { .. }) if !nodes::timed_out_in_queue(result) => {}
                Err(_) => self.call_history.discard_call(id),
            }
        }
    }
}
