//! Requests of HTTP members on their way to a node, and the responses.

use super::*;
use crate::totals::{LATE_WRITE, STALE_WRITE};
use baton_coordinator::types::change_tickets::ChangeTicket;

/// The share of writes that are followed by a delayed one.
const LATE_WRITES_PCT: u64 = 2;

/// A request or a copy of one.
pub(super) struct Call {
    /// The HTTP member that sent it. Administrators have neither a member nor a client.
    pub(super) process: Option<usize>,
    pub(super) client: Option<usize>,
    pub(super) attempt: u64,
    pub(super) sent: Ms,
    pub(super) arrived: Ms,
    pub(super) copy: bool,
    /// When its thread read the clock, if it then stalled before locking the shard.
    pub(super) stalled_at: Option<Ms>,
    /// How long the response to the heartbeat of a Kafka client may be held.
    pub(super) wait_ms: Ms,
    pub(super) group: GroupId,
    pub(super) command: Command,
    pub(super) change_ticket: Option<ChangeTicket>,
    pub(super) deletions: u64,
    /// The entries in the call histories of the affected partitions.
    pub(super) recorded_calls: Vec<(Partition, CallId)>,
    /// The last known response to the member when the request arrived.
    pub(super) last_response: Floor<(u64, Epoch)>,
    /// The leader's log index when the request arrived.
    pub(super) applied_at_arrival: usize,
    /// The member's committed join and epoch when the heartbeat arrived.
    pub(super) member_at_arrival: Option<(AssignmentRevision, Epoch)>,
    pub(super) commit_context: Option<client_checks::CommitContext>,
    /// The partitions of the commit that the member owned under the named tokens when the request
    /// arrived.
    pub(super) owned_at_arrival: BTreeSet<Partition>,
}

impl Simulation {
    /// Sends the next request of a member, if one is due. With `to` it reaches that node without
    /// delay.
    pub(super) fn send_next_request(&mut self, i: usize, to: Option<usize>) {
        let id = self.calls.len() as u64;
        let Some(mut command) = self.processes[i].request(self.now, &mut self.rng, id) else {
            return;
        };
        self.note_reports(&command);
        self.add_report(i, &mut command);
        let call = self.new_call(Some(i), command);
        self.send(call, to);
    }

    pub(super) fn new_call(&mut self, process: Option<usize>, command: Command) -> usize {
        let p = process.map(|i| &self.processes[i]);
        let group = p.map_or_else(|| self.groups[0].clone(), |p| p.group.clone());
        let deletions = self.checker.deletions.get(&group).copied().unwrap_or_default();
        let (attempt, sent) = p.map_or((0, 0), |p| (p.attempt, p.clock.at(self.now)));
        self.calls.push(Call {
            process,
            client: None,
            commit_context: None,
            attempt,
            sent,
            arrived: 0,
            copy: false,
            stalled_at: None,
            wait_ms: 0,
            group,
            command,
            change_ticket: None,
            deletions,
            recorded_calls: Vec::new(),
            last_response: Floor::default(),
            applied_at_arrival: 0,
            member_at_arrival: None,
            owned_at_arrival: BTreeSet::new(),
        });
        self.calls.len() - 1
    }

    /// A copy of a request, as a faulty network creates it.
    pub(super) fn copy_call(&mut self, call: usize) -> usize {
        let c = &self.calls[call];
        let copy = Call {
            arrived: 0,
            copy: true,
            stalled_at: None,
            group: c.group.clone(),
            command: c.command.clone(),
            recorded_calls: Vec::new(),
            last_response: Floor::default(),
            member_at_arrival: None,
            commit_context: None,
            owned_at_arrival: BTreeSet::new(),
            ..*c
        };
        self.calls.push(copy);
        self.calls.len() - 1
    }

    /// Sometimes a node's thread reads the clock for a copy of a heartbeat, and gets the shard's
    /// lock only after later heartbeats have renewed the session (`safety.md` 10).
    pub(super) fn stall_copy_before_lock(&mut self, node: usize, call: usize) {
        let is_heartbeat = matches!(self.calls[call].command, Command::Heartbeat(_));
        if !is_heartbeat || self.calls[call].copy || !self.admin_rng.pct(self.plan.copies_pct) {
            return;
        }
        let resumes_at = self.now + TICK + self.admin_rng.below(self.plan.session_ms);
        if resumes_at < self.plan.chaos_ms {
            self.event_counts.hit("heartbeat stalled before the lock");
            let copy = self.copy_call(call);
            self.calls[copy].stalled_at = Some(self.now);
            self.schedule(resumes_at, Event::Request { node: Some(node), call: copy });
        }
    }

    pub(super) fn send(&mut self, call: usize, to: Option<usize>) {
        let faults_over = self.faults_over();
        let client = self.calls[call].client;
        let disconnected = self.calls[call]
            .process
            .is_some_and(|i| self.now < self.processes[i].requests_lost_until)
            || client.is_some_and(|i| self.now < self.clients[i].requests_lost_until);
        let delay =
            TICK + if faults_over || to.is_some() { 0 } else { self.rng.below(self.plan.delay_ms) };
        if !faults_over && client.is_none() && self.rng.pct(self.plan.copies_pct) {
            let late = self.now + delay + self.rng.below(self.plan.copies_late_ms);
            if late < self.plan.chaos_ms + 5_000 && !disconnected {
                self.event_counts.hit("duplicated requests");
                let c = self.copy_call(call);
                self.schedule(late, Event::Request { node: None, call: c });
            }
        }
        if (disconnected || (!faults_over && self.rng.pct(self.plan.loss_pct))) && to.is_none() {
            self.event_counts.hit("lost requests");
            return;
        }
        // Half of the members keep sending to a leader that was replaced.
        let sender = self.calls[call].process.or(client);
        let deposed = self.replicas.deposed.map(|d| d.node);
        let use_deposed = deposed.is_some() && self.rng.pct(15);
        let deposed =
            deposed.filter(|_| use_deposed || sender.is_some_and(|i| i.is_multiple_of(2)));
        let fetch = matches!(self.calls[call].command, Command::FetchOffsets { .. });
        let random = !faults_over && self.rng.pct(if fetch { 60 } else { 2 });
        let random = random.then(|| self.rng.below(3) as usize);
        self.schedule(self.now + delay, Event::Request { node: to.or(deposed).or(random), call });
    }

    pub(super) fn deliver_to_member(
        &mut self,
        call: usize,
        result: Result<Response, GroupError>,
    ) -> CheckResult {
        let c = &self.calls[call];
        if let Some(i) = c.client {
            self.deliver_to_client(i, call, result);
            return Ok(());
        }
        let Some(i) = c.process else {
            self.deliver_to_ticketed_admin(call, &result);
            return Ok(());
        };
        let p = &mut self.processes[i];
        if !p.alive() || self.now < p.responses_lost_until {
            return Ok(());
        }
        if self.now < p.paused {
            let later = p.paused;
            self.schedule(later, Event::Response { call, result });
            return Ok(());
        }
        let (before, believed) = (p.received, p.believes(self.now));
        p.handle_response(self.now, &mut self.rng, call as u64, c.attempt, c.sent, &result);
        let changed = p.received != before;
        if let Some((revision, known)) = p.differences.derived.take() {
            self.checker.check_same_assignment(&p.name, revision, &known)?;
        }
        if let Ok(Response::Heartbeat(HeartbeatView { granted: Some(_), .. })) = result {
            self.event_counts.hit("response with a difference");
        }
        self.belief_started |= changed || !believed;
        if let Err(e) = &result {
            self.log_message(|w| {
                let p = &w.processes[i];
                format!("{} <- {e}; now {:?}", p.name, p.phase)
            });
        }
        if changed {
            self.log_message(|w| {
                let p = &w.processes[i];
                let target: Vec<String> =
                    p.target.iter().map(|(q, t)| format!("{q} (token {t})")).collect();
                format!("{} <- assignment {}: {}", p.name, p.received, target.join(", "))
            });
            // A member registers its tokens at the sink before it works.
            let p = &self.processes[i];
            for (q, token) in p.beliefs(self.now) {
                let partition = (p.group.clone(), q.clone());
                if !self.checker.check_write(
                    &partition,
                    token,
                    p.waiver(self.now, token),
                    &p.name,
                )? {
                    self.event_counts.hit(STALE_WRITE);
                }
            }
        }
        Ok(())
    }

    /// Sends a commit of a member.
    pub(super) fn send_commit(&mut self, i: usize, partition: Partition, token: u64) -> usize {
        let p = &mut self.processes[i];
        p.commit_seq += 1;
        let member = Some(CommitMember {
            member: p.id.clone(),
            incarnation: p.incarnation,
            commit_seq: p.commit_seq,
        });
        let offset = self.next_offset(&(self.processes[i].group.clone(), partition.clone()));
        let offset = CommitOffset {
            partition,
            token: FencingToken(token),
            offset,
            metadata: String::new(),
            leader_epoch: None,
        };
        let call =
            self.new_call(Some(i), Command::Commit(Commit { member, offsets: vec![offset] }));
        self.send(call, None);
        call
    }

    /// Sometimes a member sends one more write under its valid lease, and the network delays it.
    fn delay_write(&mut self, process: usize, partition: GroupPartition, token: u64) {
        if !self.faults_over() && self.write_rng.pct(LATE_WRITES_PCT) {
            let at = self.now + self.write_rng.below(self.plan.session_ms);
            self.schedule(at, Event::LateWrite { process, partition, token });
        }
    }

    pub(super) fn deliver_late_write(
        &mut self,
        process: usize,
        partition: &GroupPartition,
        token: u64,
    ) -> CheckResult {
        if !self.checker.deliver_write(partition, token, &self.processes[process].name)? {
            self.event_counts.hit(LATE_WRITE);
        }
        Ok(())
    }

    pub(super) fn write_to_sinks(&mut self) -> CheckResult {
        for i in 0..self.processes.len() {
            let p = &self.processes[i];
            if p.owned.is_empty() || self.now < p.paused || !self.rng.pct(5) {
                continue;
            }
            let believed: Vec<(Partition, u64)> =
                p.beliefs(self.now).map(|(q, t)| (q.clone(), t)).collect();
            let Some((q, token)) = self.rng.pick(&believed).cloned() else { continue };
            let partition = (p.group.clone(), q.clone());
            let waiver = p.waiver(self.now, token);
            let accepted = self.checker.check_write(&partition, token, waiver, &p.name)?;
            self.event_counts.hit(if accepted { "writes" } else { STALE_WRITE });
            if accepted && waiver.is_none() {
                self.delay_write(i, partition, token);
            }
            if !self.faults_over() && self.rng.ppm(self.plan.commits * 5) {
                self.event_counts.hit("fetches");
                let call = self.new_call(
                    Some(i),
                    Command::FetchOffsets {
                        topic: Some(q.topic.clone()),
                        partition: Some(q.partition),
                    },
                );
                self.send(call, None);
            }
            if self.now < self.plan.chaos_ms && accepted && self.rng.ppm(self.plan.commits * 5) {
                let call = self.send_commit(i, q, token);
                if self.rng.pct(30) {
                    // A retry that may be overtaken by later commits or overtake them.
                    let again = self.copy_call(call);
                    self.calls[again].copy = false;
                    let late = self.now + self.rng.below(3_000);
                    self.schedule(late, Event::Request { node: None, call: again });
                }
                self.event_counts.hit("commits");
            }
        }
        Ok(())
    }
}
