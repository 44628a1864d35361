//! The nodes around the shards: they pass requests to the leader, propose entries, and send
//! responses only after a lease check.

use super::*;
use baton_coordinator::budget::Budget;
use baton_coordinator::shard::*;

impl Simulation {
    pub(super) fn receive_request(&mut self, node: Option<usize>, call: usize) -> CheckResult {
        let Some(n) = node.or(self.replicas.leader) else {
            self.refuse_request(call);
            return Ok(());
        };
        self.unread_requests.remove(&(n, call));
        if !self.replicas.nodes[n].up {
            return Ok(());
        }
        if self.now < self.replicas.nodes[n].paused {
            // The node reads its sockets after it has run its timers. Both are due, and either
            // order must work.
            let later = self.replicas.nodes[n].paused + TICK;
            self.unread_requests.insert((n, call));
            self.schedule(later, Event::Request { node: Some(n), call });
            return Ok(());
        }
        if self.is_from_closed_connection(call) {
            return Ok(());
        }
        if self.replicas.nodes[n].shard.leading_term().is_none() {
            self.refuse_request(call);
            return Ok(());
        }
        self.note_late_first_join(call);
        self.stall_copy_before_lock(n, call);
        let clocks = self.replicas.clocks(n, self.calls[call].stalled_at.unwrap_or(self.now));
        self.record_arrival(call);
        self.calls[call].applied_at_arrival = self.replicas.nodes[n].applied;
        self.note_contact(n, call);
        let request = self.request(call);
        self.add_to_digest(call as u64);
        self.log_message(|w| {
            let c = &w.calls[call];
            let copy = if c.copy { " (copy)" } else { "" };
            format!("{} -> node {n}: #{call}{copy} {}", w.sender(c), describe(&c.command))
        });
        // Half of the heartbeats may use the fast path. The others take the normal path.
        let may_be_fast = call.is_multiple_of(2) && self.calls[call].wait_ms == 0;
        let term = self.replicas.nodes[n]
            .shard
            .leading_term()
            .filter(|t| may_be_fast && self.replicas.lease(n, *t, self.now));
        if let Some((term, response)) = term.and_then(|t| {
            Some((t, self.replicas.nodes[n].shard.try_fast_heartbeat(&request, clocks)?))
        }) {
            self.event_counts.hit("heartbeats on the fast path");
            let result = Ok(response);
            self.check_in_flight(n, term, call, &result)?;
            return self.send_response(n, term, call, result);
        }
        self.open_requests.insert((n, call));
        self.release_heartbeat(n, call, clocks);
        let wait_ms = self.calls[call].wait_ms;
        self.replicas.nodes[n].shard.handle_long_poll(
            Ticket(call as u64),
            request,
            wait_ms,
            clocks,
        );
        Ok(())
    }

    fn request(&mut self, call: usize) -> Request {
        let c = &self.calls[call];
        // Kafka requests have no timeout field; the Kafka front end sets one.
        let http = matches!(
            c.command,
            Command::Heartbeat(_)
                | Command::Commit(_)
                | Command::FetchOffsets { .. }
                | Command::DeleteOffsets { .. }
                | Command::DeleteGroup { .. }
        );
        let mut command = c.command.clone();
        if let Command::Heartbeat(h) = &mut command {
            h.poll = self.poll_id(call);
        }
        let budget_ms = Some(if http { self.plan.timeout_ms } else { 5_000 });
        let mut request = Request { budget_ms, ..Request::new(c.group.clone(), command) };
        request.change_ticket = c.change_ticket;
        if self.plan.rare_fields {
            self.add_rare_fields(call, &mut request);
        }
        self.sent_fields.note_request(&request, &mut self.event_counts);
        request
    }

    /// A Kafka client gets its responses in the order of its requests. So another request ends the
    /// wait of its heartbeat, as in the gateway.
    fn release_heartbeat(&mut self, n: usize, call: usize, clocks: Now) {
        let c = &self.calls[call];
        let Some(client) = c.client.map(|i| &self.clients[i]) else { return };
        if c.command.heartbeat_member().is_none() && client.waiting.is_some() && c.wait_ms > 0 {
            self.replicas.nodes[n].shard.release(&c.group, &client.id, clocks);
            self.event_counts.hit("held heartbeat released by another request");
        }
    }

    /// The known limit of `safety.md` 6: the late first join of a dead process, which declares its
    /// predecessors dead, looks like the join of a process that has just started.
    fn note_late_first_join(&mut self, call: usize) {
        let c = &self.calls[call];
        let Command::Heartbeat(h) = &c.command else { return };
        let sender = c.process.map(|i| &self.processes[i]);
        // A deleted group has forgotten its processes.
        let is_unknown = !self.checker.has_been_in(&c.group, h.incarnation);
        if h.predecessor_dead && is_unknown && sender.is_some_and(|p| !p.alive()) {
            self.checker.note_late_join(&c.group, h.incarnation);
            self.event_counts.hit("first join of a dead process");
        }
    }

    /// Records the committed state that concerns a request when it arrives.
    fn record_arrival(&mut self, call: usize) {
        let (member_at_arrival, commit_context, owned_at_arrival) =
            (self.membership(call), self.commit_context(call), self.owned_partitions(call));
        self.record_commit_numbers(call);
        let c = &mut self.calls[call];
        if let (Some(i), Command::Heartbeat(h)) = (c.process, &c.command) {
            let is_member = member_at_arrival.is_some();
            self.processes[i].note_request(h, call as u64, c.copy, is_member);
            for (p, token) in self.processes[i].working().filter(|_| is_member && !c.copy) {
                self.checker.note_working(
                    (c.group.clone(), p.clone()),
                    &h.member,
                    *token,
                    self.now,
                );
            }
        }
        (c.arrived, c.member_at_arrival, c.commit_context, c.owned_at_arrival) =
            (self.now, member_at_arrival, commit_context, owned_at_arrival);
        self.record_call(call);
    }

    fn sender(&self, c: &Call) -> &str {
        let member = c.process.map(|i| &self.processes[i].name);
        let client = c.client.map(|i| &self.clients[i].name);
        member.or(client).map_or("administrator", String::as_str)
    }

    /// The committed join revision and epoch of the sender of a heartbeat.
    fn membership(&self, call: usize) -> Option<(AssignmentRevision, Epoch)> {
        let c = &self.calls[call];
        let Command::Heartbeat(h) = &c.command else { return None };
        self.replicas
            .newest()
            .shard
            .group(&c.group)?
            .members
            .get(&h.member)
            .filter(|m| m.incarnation == h.incarnation)
            .map(|m| (m.joined_at, m.epoch))
    }
    /// The partitions of a commit that its member owns in the committed state, under the tokens of
    /// the commit.
    fn owned_partitions(&self, call: usize) -> BTreeSet<Partition> {
        let c = &self.calls[call];
        let (Command::Commit(Commit { member: Some(m), offsets }), Some(g)) =
            (&c.command, self.replicas.newest().shard.group(&c.group))
        else {
            return BTreeSet::new();
        };
        let holds = |o: &&CommitOffset| {
            g.owners.get(&o.partition).is_some_and(|x| {
                x.member == m.member && x.incarnation == m.incarnation && x.token == o.token
            })
        };
        offsets.iter().filter(holds).map(|o| o.partition.clone()).collect()
    }
    fn record_commit_numbers(&mut self, call: usize) {
        let c = &self.calls[call];
        let Command::Commit(Commit { member: Some(m), offsets }) = &c.command else { return };
        for o in offsets {
            let greatest = self
                .commit_numbers
                .entry(((c.group.clone(), o.partition.clone()), o.token.0))
                .or_default();
            *greatest = (*greatest).max(m.commit_seq);
        }
    }
    fn refuse_request(&mut self, call: usize) {
        let result = Err(GroupError::Unavailable { reason: "not the leader".into() });
        self.deliver_response(call, result);
    }
    fn deliver_response(&mut self, call: usize, result: Result<Response, GroupError>) {
        let faults_over = self.faults_over();
        if self.calls[call].copy || (!faults_over && self.rng.pct(self.plan.loss_pct)) {
            return;
        }
        let delay = TICK + if faults_over { 0 } else { self.rng.below(self.plan.delay_ms) };
        self.schedule(self.now + delay, Event::Response { call, result });
    }

    /// Sends a response if the leader lease is valid, and checks it.
    pub(super) fn send_response(
        &mut self,
        node: usize,
        term: Term,
        call: usize,
        result: Result<Response, GroupError>,
    ) -> CheckResult {
        let n = &self.replicas.nodes[node];
        if !n.up {
            return Ok(());
        }
        let same_term = n.shard.leading_term() == Some(term);
        let bug = baton_seeded_bugs::on(7) || (result.is_err() && baton_seeded_bugs::on(26));
        if !(same_term && (self.replicas.lease(node, term, self.now) || bug)) {
            self.event_counts.hit("responses withheld without a lease");
            self.refuse_request(call);
            return Ok(());
        }
        self.check_client_response(call, &result)?;
        self.check_member_response(call, &result)?;
        self.record_response(call, &result);
        self.add_to_digest(call as u64 ^ 0xa5);
        self.deliver_response(call, result);
        Ok(())
    }

    /// Checks a response to an HTTP member.
    fn check_member_response(
        &mut self,
        call: usize,
        result: &Result<Response, GroupError>,
    ) -> CheckResult {
        let c = &self.calls[call];
        match (&c.command, result) {
            (Command::Heartbeat(h), Ok(Response::Heartbeat(v))) => {
                self.checker.check_heartbeat_response(&c.group, v)?;
                let sender = (&h.member, h.incarnation);
                self.checker.check_prompt(&c.group, sender, c.applied_at_arrival)?;
                let member = (c.group.clone(), h.member.clone(), h.incarnation);
                let received = (v.assignment_revision.0, v.member_epoch);
                self.responses.answered(&member, &c.last_response, received)?;
                let last = self.last_heartbeats.entry(member).or_default();
                *last = (*last).max(c.stalled_at.unwrap_or(c.arrived));
                Ok(())
            }
            (Command::Heartbeat(h), Err(why)) => {
                let (then, now) = (c.member_at_arrival, self.membership(call));
                let had_epoch = |epoch: Epoch| {
                    let set_at =
                        self.member_epochs.get(&(c.group.clone(), h.member.clone(), epoch));
                    [then, now].iter().flatten().any(|(_, e)| *e == epoch)
                        || set_at.is_some_and(|at| *at >= c.arrived)
                };
                responses::check_refused_heartbeat(
                    &c.group,
                    &h.member,
                    why,
                    then.is_some_and(|(join, _)| now.is_some_and(|(j, _)| j == join)),
                    had_epoch,
                )
            }
            (
                Command::Commit(Commit { member: Some(m), offsets }),
                Ok(Response::Committed(results)),
            ) => self.check_commit_response(call, m.commit_seq, offsets.clone(), results),
            _ => Ok(()),
        }
    }

    fn check_commit_response(
        &mut self,
        call: usize,
        commit_seq: u64,
        offsets: Vec<CommitOffset>,
        results: &[(Partition, Result<(), CommitError>)],
    ) -> CheckResult {
        let (c, owned) = (&self.calls[call], self.owned_partitions(call));
        for (o, (p, result)) in offsets.iter().zip(results) {
            let Err(why) = result else { continue };
            self.check_last_commit(c, o, *why)?;
            let partition = (c.group.clone(), p.clone());
            let greatest = self.commit_numbers.get(&(partition, o.token.0)).copied();
            responses::check_refused_commit(
                &format!("{} {p}", c.group),
                *why,
                c.owned_at_arrival.contains(p) && owned.contains(p),
                greatest.unwrap_or_default() > commit_seq,
            )?;
        }
        if self.checker.deletions.get(&c.group).copied().unwrap_or_default() != c.deletions {
            return Ok(());
        }
        for (o, (p, _)) in offsets.iter().zip(results).filter(|(_, (_, r))| r.is_ok()) {
            let partition = (c.group.clone(), p.clone());
            self.checker.record_acked_commit(partition, o.token.0, commit_seq, o.offset)?;
        }
        Ok(())
    }

    /// Runs timers under a valid lease, then all actions that the shards request.
    pub(super) fn drive_shards(&mut self) -> CheckResult {
        for n in 0..self.replicas.nodes.len() {
            let node = &self.replicas.nodes[n];
            if !node.up || self.now < node.paused {
                continue;
            }
            let clocks = self.replicas.clocks(n, self.now);
            if let Some(term) = node.shard.leading_term()
                && node.shard.poll_timeout().is_some_and(|at| at <= clocks.mono_ms)
                && self.replicas.lease(n, term, self.now)
            {
                self.run_timers(n, clocks)?;
            }
            while let Some(action) = self.replicas.nodes[n].shard.poll(clocks) {
                let term = self.replicas.nodes[n].shard.leading_term();
                if let Action::Reply { ticket, result } = &action {
                    self.open_requests.remove(&(n, ticket.0 as usize));
                    self.note_classic_reply(ticket.0 as usize, result);
                }
                match (action, term) {
                    (Action::Propose(entry), _) => self.propose(n, entry)?,
                    (Action::RunJob(work), _) => self.run_job(n, work, clocks),
                    (Action::Reply { ticket, result }, Some(term)) => {
                        if let Err(GroupError::Unavailable { reason }) = &result
                            && reason.contains("it would break an invariant")
                        {
                            return violation("replay", format!("node {n}: {reason}"));
                        }
                        if timed_out_in_queue(&result) {
                            self.event_counts.hit("requests timed out in the queue");
                        }
                        self.check_in_flight(n, term, ticket.0 as usize, &result)?;
                        let at = self.now + self.rng.below(4) * TICK;
                        self.schedule(
                            at,
                            Event::SendResponse { node: n, term, call: ticket.0 as usize, result },
                        );
                    }
                    (Action::Reply { ticket, result }, None) => {
                        responses::check_follower_response(&result)?;
                        self.deliver_response(ticket.0 as usize, result);
                    }
                }
            }
            state::check_no_refused_batches(n as u64, &self.replicas.nodes[n].shard)?;
            self.check_waiting_polls(n)?;
        }
        self.check_phases()
    }

    /// Jobs take time. Sometimes an assignor fails, a result arrives twice, or it reaches a leader
    /// of a later term.
    fn run_job(&mut self, n: usize, work: baton_coordinator::decide::offload::Job, clocks: Now) {
        use baton_coordinator::decide::offload::JobKind;
        let mut done = work.run();
        if self.faults_over() || !self.plan.slow_work {
            return self.replicas.nodes[n].shard.complete_job(done, clocks);
        }
        if done.kind == JobKind::Assign && self.rng.pct(10) {
            self.event_counts.hit("assignor failed");
            done.result = Err("it failed".into());
        }
        self.event_counts.hit(if done.kind == JobKind::Assign {
            "target computed in a job"
        } else {
            "regular expressions resolved in a job"
        });
        let longest = *self.rng.pick(&[20, 500, 4_000]).unwrap_or(&20);
        let mut at = self.now + self.rng.below(longest);
        if done.kind != JobKind::Assign
            && self.plan.scenarios
            && self.now > self.plan.chaos_ms * 2 / 3
            && !self.topics_frozen
            && self.rng.pct(50)
        {
            at = self.now + self.rng.range(1_500, 4_000);
            self.change_topics_during_resolution();
        }
        if self.rng.pct(20) {
            self.event_counts.hit("job result delivered twice");
            let again = at + self.rng.below(5_000);
            self.schedule(again, Event::JobDone { node: n, done: Box::new(done.clone()) });
        }
        self.schedule(at, Event::JobDone { node: n, done: Box::new(done) });
    }

    /// Runs the timers that are due. After a pause, the leader first reads the requests that wait
    /// in its sockets.
    fn run_timers(&mut self, n: usize, clocks: Now) -> CheckResult {
        let stood_still = self
            .leader_pauses
            .last()
            .is_some_and(|(at, until)| *at == n && self.now - until <= TICK);
        let shard = &mut self.replicas.nodes[n].shard;
        let late: Vec<(u64, GroupId, Timer)> = if stood_still {
            shard
                .due_timers(clocks.mono_ms)
                .into_iter()
                .filter(|(at, ..)| *at + LATE_LOOP_MS < clocks.mono_ms)
                .collect()
        } else {
            Vec::new()
        };
        if self.plan.old_age {
            shard.set_budget(Budget { limit: u64::MAX, free: u64::MAX / 4 });
            let long =
                shard.state().groups.iter().filter(|(_, g)| g.history.next - g.history.first > 15);
            shard.trim_history(long.map(|(id, g)| (id.clone(), g.history.next - 3)).collect());
        }
        shard.handle_timeout(clocks);
        if late.is_empty() {
            return Ok(());
        }
        let armed = shard.due_timers(u64::MAX);
        for (at, g, timer) in &late {
            let Timer::ExpireSession { member } = timer else { continue };
            let of_member = |c: &Call| {
                c.group == *g
                    && match &c.command {
                        Command::Heartbeat(h) => h.member == *member,
                        Command::ConsumerGroupHeartbeat(h) => h.member == *member,
                        Command::StreamsHeartbeat(h) => h.member == *member,
                        _ => false,
                    }
            };
            let waits = self
                .unread_requests
                .iter()
                .any(|(of, call)| *of == n && of_member(&self.calls[*call]));
            let events = !armed.iter().any(|(_, of, t)| of == g && t == timer);
            timers::check_late_loop(g, member, clocks.mono_ms - at, LATE_LOOP_MS, waits && events)?;
        }
        Ok(())
    }
}

/// A loop that is later than this must read requests before it expires members.
const LATE_LOOP_MS: Ms = 200;

/// Whether the request was refused because its timeout had passed before it was processed.
pub(super) fn timed_out_in_queue(result: &Result<Response, GroupError>) -> bool {
    matches!(
        result,
        Err(GroupError::Unavailable { reason }) if reason.contains("later than its timeout_ms")
    )
}

/// A command in the log.
fn describe(command: &Command) -> String {
    let Command::Heartbeat(h) = command else { return format!("{command:?}") };
    let kind = if h.epoch == 0 { "join" } else { "heartbeat" };
    let owned = h.owned.as_ref().map_or("not stated".into(), |o| format!("{o:?}"));
    let subscription = match (&h.subscribed_topics, &h.subscribed_regex) {
        (Some(topics), regex) => {
            format!(", subscribes to {topics:?} /{}/", regex.as_deref().unwrap_or_default())
        }
        (None, _) => String::new(),
    };
    let (epoch, revision) = (h.epoch, h.assignment_revision.0);
    format!("{kind} (epoch {epoch}, revision {revision}), owned: {owned}{subscription}")
}
