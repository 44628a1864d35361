//! What a leader receives from the node that drives it: leadership, requests, metadata, results of
//! jobs, and the time. [`Shard::poll`] does the work.

use super::{
    actions::{Action, Now},
    classic,
    effects::restart_armed_timers,
    fields::Shard,
    health,
    leader_state::{ArmedTimer, LeaderState},
    load,
    long_polls::{end_earlier_long_poll, end_long_poll, wake_long_polls},
    queued::{CommandSource, QueuedCommand},
    responses::reply,
    sessions::note_sender,
    takeover::note_heartbeat,
    timer_updates::{arm_group, assignor_failed, follow_group, refresh_group, sweep_retention},
    timers::Timers,
};
use crate::{
    command::*,
    decide::{
        self,
        offload::{Job, JobKind, JobOutput, JobResult},
    },
    timer::Timer,
    types::{ids::*, topics::Metadata},
};
use std::{collections::BTreeSet, sync::Arc};

/// If the driver is late by more than this many ms, all timers are postponed.
const LATE_MS: u64 = 200;

impl Shard {
    /// Takes a newer metadata image. Queues a refresh for the groups that it affects.
    pub fn update_metadata(&mut self, image: Arc<Metadata>, now: Now) {
        if image.revision < self.metadata.revision {
            return;
        }
        let before = std::mem::replace(&mut self.metadata, image);
        let Some(leader) = &mut self.leader_state else { return };
        // The groups in flight were decided on the old image. They are compared again when the
        // entry is applied.
        for id in leader.in_flight.as_ref().map(|f| f.groups.clone()).unwrap_or_default() {
            leader.group_mut(&id).has_pending_metadata = true;
        }
        let image = &*self.metadata;
        let affected = leader.topic_index.take_affected(&self.state, &before, image);
        if affected.is_empty() {
            return;
        }
        let groups = || affected.iter().filter_map(|id| self.state.groups.get_key_value(id));
        for (id, group) in groups() {
            self.stats.examined_groups += 1;
            refresh_group(leader, id, group, image, &self.limits, now);
        }
        // Offsets of deleted topics are dropped, even if their group is empty.
        let deleted = before.topics.differences(&image.topics, |old, new| old.id == new.id);
        let deleted: BTreeSet<&TopicName> = deleted.map(|(name, _)| name).collect();
        for (id, group) in groups() {
            if !deleted.is_empty() && group.committed_topics().any(|t| deleted.contains(t)) {
                leader.queue_timer(id, Timer::Sweep, now);
            }
        }
    }

    /// Makes the next [`update_metadata`](Shard::update_metadata) examine every group.
    pub fn mark_all_groups(&mut self) {
        let Some(leader) = &mut self.leader_state else { return };
        for id in self.state.groups.keys() {
            leader.topic_index.mark_group(id);
        }
    }

    /// Starts to lead, or continues after a long lapse of the leader lease. The caller must have
    /// applied every entry that was committed before `term`. All timers start at full length
    /// (`safety.md` 19).
    pub fn lead(&mut self, node: u64, term: Term, now: Now) {
        if self.leader_state.as_ref().is_none_or(|l| l.term != term || l.node != node) {
            self.step_down();
            self.leader_state = Some(LeaderState::new(node, term, self.state.time_ms, now));
        }
        let Some(leader) = &mut self.leader_state else { return };
        let now = leader.start_serving(now);
        leader.serving_since = leader.lease_time(now.mono_ms);
        let in_flight = leader.restart_timers_in_flight(now);
        leader.timers = Timers::default();
        leader.arm_long_polls(now);
        for (id, g) in &self.state.groups {
            arm_group(leader, id, g, now);
            classic::take_over(leader, id, g, &self.limits, now);
        }
        for ArmedTimer { group, timer, at } in in_flight {
            leader.timers.arm(&group, timer, at);
        }
        self.mark_all_groups();
        self.update_metadata(self.metadata.clone(), now);
    }

    /// Stops leading. Every waiting request gets a retriable error; an entry in flight may still be
    /// committed.
    pub fn step_down(&mut self) {
        let Some(leader) = self.leader_state.take() else { return };
        self.change_tickets.clear();
        // Responses that were not polled yet belong to the old term and must not be sent.
        let ready = std::mem::take(&mut self.out)
            .into_iter()
            .filter_map(|a| if let Action::Reply { ticket, .. } = a { Some(ticket) } else { None });
        let waiting = leader
            .queue
            .into_iter()
            .filter_map(|w| w.ticket)
            .chain(
                leader.groups.values().flat_map(|g| g.long_polls.values()).map(|poll| poll.ticket),
            )
            .chain(leader.job_requests.into_values())
            .chain(
                leader.groups.values().flat_map(|g| &g.classic).flat_map(|c| c.pending_tickets()),
            );
        let in_flight = leader.in_flight.into_iter().flat_map(|f| f.replies).map(|a| a.ticket);
        for ticket in ready.chain(waiting).chain(in_flight).collect::<Vec<_>>() {
            let result = Err(GroupError::Unavailable {
                reason: "this node stopped leading the group's shard".into(),
            });
            self.out.push_back(Action::Reply { ticket, result });
        }
    }

    /// Queues a request. [`poll`](Shard::poll) returns its response as an [`Action::Reply`] with
    /// the same ticket, which must be unique among the waiting requests.
    pub fn handle(&mut self, ticket: Ticket, request: Request, now: Now) {
        self.handle_long_poll(ticket, request, 0, now);
    }

    /// Like [`handle`](Shard::handle), but the response to a heartbeat of any protocol waits for up to
    /// `wait_ms` if nothing has changed for the member.
    pub fn handle_long_poll(
        &mut self,
        ticket: Ticket,
        request: Request,
        wait_ms: Millis,
        now: Now,
    ) {
        let Some(leader) = &mut self.leader_state else {
            let result = Err(GroupError::Unavailable {
                reason: "this node does not lead the group's shard".into(),
            });
            self.out.push_back(Action::Reply { ticket, result });
            return;
        };
        if let Err(error) = decide::check_request(&request.group, &request.command, &self.limits) {
            return reply(&mut self.out, Some(ticket), Err(error));
        }
        let now = leader.advance_clock(now);
        note_sender(leader, &self.state, &request, now);
        note_heartbeat(leader, &self.state, &request, now);
        // If the request waited here, later requests would overtake it (`safety.md` 23).
        let have = self.metadata.revision;
        if have < request.min_meta_revision {
            let loading = GroupError::Loading { have, need: request.min_meta_revision };
            return reply(&mut self.out, Some(ticket), Err(loading));
        }
        // A ticket is used up in the step that queues its change, so a change that arrives after
        // the ticket's replacement is also decided after it (`safety.md` 50).
        let (tickets, group) = (&mut self.change_tickets, Some(&request.group));
        if let Command::IssueTicket(order) = request.command {
            let issued = tickets.issue(leader.term, group, order, now.mono_ms);
            return reply(&mut self.out, Some(ticket), Ok(Response::TicketIssued(issued)));
        }
        if request.change_ticket.is_some_and(|used| !tickets.redeem(used, group, now.mono_ms)) {
            return reply(&mut self.out, Some(ticket), Err(GroupError::TicketExpired));
        }
        health::note_report(leader, &self.state, &request, now);
        load::note_report(leader, &self.state, &request);
        let wait_ms = wait_ms.max(request.command.wait_ms());
        end_earlier_long_poll(leader, &mut self.out, &request.group, &request.command, now);
        let Request { group, command, budget_ms, principal, .. } = request;
        leader.enqueue(QueuedCommand {
            ticket: Some(ticket),
            group,
            source: CommandSource::Request(command),
            arrived: now.mono_ms,
            budget_ms,
            principal,
            wait_ms,
            is_repeated: false,
        });
    }

    /// Whether a job would respond to a request that was cancelled, so that it need not run.
    pub fn is_abandoned(&self, job: &Job) -> bool {
        let is_awaited = |l: &LeaderState| l.job_requests.contains_key(&job.run);
        job.task.kind() == JobKind::Respond && !self.leader_state.as_ref().is_some_and(is_awaited)
    }

    /// Takes the result of an [`Action::RunJob`]. Results of lost or outdated jobs are ignored.
    pub fn complete_job(&mut self, done: JobResult, now: Now) {
        let Some(leader) = &mut self.leader_state else { return };
        let JobResult { group, run, kind, result } = done;
        if kind == JobKind::Respond {
            let response = match result {
                Ok(JobOutput::Response(response)) => response,
                _ => Err(GroupError::Unavailable { reason: "the computation failed".into() }),
            };
            return reply(&mut self.out, leader.job_requests.remove(&run), response);
        }
        if leader.group(&group).jobs.get(&kind).map(|job| job.run) != Some(run) {
            return;
        }
        let g = leader.group_mut(&group);
        // A target counts as running until it is decided. Otherwise a heartbeat that is queued before
        // it could start the next job, which would rely on preparations that this target drops.
        if !matches!(result, Ok(JobOutput::Target { .. })) {
            g.jobs.remove(&kind);
        }
        match kind {
            JobKind::Resolve => g.regexes_at = Some(now.mono_ms),
            JobKind::Assign => g.assigned_at = Some(now.mono_ms),
            JobKind::Slot | JobKind::Respond => {}
        }
        match result {
            Ok(JobOutput::Slot(closed)) if !load::take_slot(leader, &group, &closed) => {}
            Ok(output) => leader.enqueue_internal(&group, CommandSource::JobOutput(output), now),
            Err(_) => assignor_failed(leader, &self.state, &mut self.stats, &group, now),
        }
    }

    /// When to call [`handle_timeout`](Shard::handle_timeout) next, in [`Now::mono_ms`]. None: not
    /// leading.
    pub fn poll_timeout(&self) -> Option<Millis> {
        self.leader_state
            .as_ref()
            .map(|l| l.timers.next().map_or(l.sweep_at, |t| t.min(l.sweep_at)))
    }

    /// Queues the commands of expired timers. The caller must have the leader lease.
    ///
    /// If the call is more than 200 ms late, all timers move by the delay instead, because
    /// heartbeats may have arrived meanwhile and not been read yet (`safety.md` 19).
    pub fn handle_timeout(&mut self, now: Now) {
        let Some(leader) = &mut self.leader_state else { return };
        if let Some(due) = leader.timers.next()
            && now.mono_ms > due + LATE_MS
        {
            leader.postpone_timers(now.mono_ms - due);
            // The earliest deadline is now. The driver reads waiting requests before the next call.
            return;
        }
        if now.mono_ms >= leader.sweep_at {
            sweep_retention(leader, &self.state, &self.metadata, &self.limits, self.budget, now);
        }
        let Some(mut view) = self.leader_view() else { return };
        while let Some((group, timer)) = view.leader.timers.pop_due(now.mono_ms) {
            match timer {
                Timer::EndLongPoll { member } => {
                    end_long_poll(view.leader, view.out, &group, &member, now)
                }
                Timer::CloseSlot => load::close_slot(&mut view, &group, now),
                timer => view.leader.queue_timer(&group, timer, now),
            }
        }
    }

    /// Updates timers, long polls and classic groups for the batches replayed since the last poll.
    pub(super) fn follow_replayed_batches(&mut self, now: Now) {
        let Some(leader) = &mut self.leader_state else { return };
        restart_armed_timers(leader, now);
        classic::restart_rejected(leader, &mut self.out, &self.state, &self.limits, now);
        for batch in std::mem::take(&mut leader.changed) {
            let id = &batch.group;
            let group = self.state.groups.get(id).map(|g| &**g);
            leader.group_mut(id).burst.poll(now.mono_ms);
            follow_group(leader, &batch, group, now);
            if let Some(g) = group
                && std::mem::take(&mut leader.group_mut(id).has_pending_metadata)
            {
                refresh_group(leader, id, g, &self.metadata, &self.limits, now);
            }
            classic::follow_batch(leader, &mut self.out, id, group, &self.limits, now);
            wake_long_polls(leader, &batch, group, &self.limits, now);
            if group.is_none() {
                leader.groups.remove(id);
            }
        }
    }
}
