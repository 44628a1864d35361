//! Long polls: heartbeats whose responses wait until something changes for their members.
//!
//! HTTP members ask for one with `wait_ms`. Kafka's protocols have no such field, so their gateway
//! passes the time to [`Shard::handle_long_poll`], and ends it with [`Shard::release`] when the
//! client needs another response. Each protocol's folder in `decide/` says what counts as a change.

use super::{
    actions::{Action, Now},
    fields::Shard,
    leader_group::LongPoll,
    leader_state::{LeaderState, PendingResponse, ReplayedBatch},
    queued::{CommandSource, QueuedCommand},
};
use crate::{
    command::*,
    decide,
    draft::Effect,
    records::Record,
    timer::Timer,
    types::{config::Limits, ids::*, state::*},
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

/// The end of an HTTP member's wait, rounded down so that many long polls end together. They then
/// share a lease check, and the messages to the nodes that forwarded them.
///
/// Rounding shortens the wait by at most a twelfth: if a response is early by a tenth, a client
/// library assumes that the server does not support long polls. The largest step fits the
/// libraries' default of 1.8 to 2 s.
fn round_down(arrived: Millis, wait_ms: Millis) -> Millis {
    let step = [150, 75, 25].into_iter().find(|step| 12 * step <= wait_ms).unwrap_or(1);
    (arrived + wait_ms) / step * step
}

/// The time until which a heartbeat's response may wait. None if it has news for the member, or if
/// nobody asked for a wait. `group` is the group after the decision.
pub(super) fn long_poll_until(
    queued: &QueuedCommand,
    group: Option<&Group>,
    limits: &Limits,
    result: &Result<Response, GroupError>,
) -> Option<Millis> {
    let (CommandSource::Request(command), Ok(response)) = (&queued.source, result) else {
        return None;
    };
    let group = group.filter(|_| queued.wait_ms > 0)?;
    let wait_ms = queued.wait_ms.min(decide::longest_wait_ms(group, command, response, limits)?);
    (wait_ms > 0).then(|| match command {
        Command::Heartbeat(_) => round_down(queued.arrived, wait_ms),
        _ => queued.arrived + wait_ms,
    })
}

impl QueuedCommand {
    /// The heartbeat of a long poll, as it is decided again: its response may change, but it
    /// no longer reports anything (`safety.md` 36). If the wait is over, its response does not wait
    /// again.
    fn again(mut self, is_over: bool) -> Self {
        self.is_repeated = true;
        self.budget_ms = None;
        if let CommandSource::Request(command) = &mut self.source {
            command.drop_reports();
        }
        if is_over {
            self.wait_ms = 0;
        }
        self
    }

    /// Drops the effects that renew the session. The session of a long poll began when its
    /// heartbeat arrived: a member that has been silent since must not live longer because its
    /// group changes.
    pub(super) fn without_renewal(&self, effects: &mut Vec<Effect>) {
        if self.is_repeated {
            let renews = |e: &Effect| {
                matches!(
                    e,
                    Effect::RenewSession(_) | Effect::Arm(Timer::ExpireClassicSession { .. }, _)
                )
            };
            effects.retain(|e| !renews(e));
        }
    }
}

/// Sends a response, or lets it wait as a long poll.
pub(super) fn respond_or_wait(
    leader: &mut LeaderState,
    out: &mut VecDeque<Action>,
    pending: PendingResponse,
) {
    let PendingResponse { ticket, group, long_poll, result } = pending;
    let waiting = long_poll.and_then(|(command, until)| {
        Some((command.source.heartbeat_member()?.clone(), command, until))
    });
    let (Some((member, command, until)), Ok(response)) = (waiting, &result) else {
        return out.push_back(Action::Reply { ticket, result });
    };
    if leader.group_mut(&group).released.remove(&member) {
        return out.push_back(Action::Reply { ticket, result });
    }
    let response = response.clone();
    let poll =
        LongPoll { ticket, command, until, response, passed_over: None, has_its_target: false };
    // The time may have passed while the entry was in flight. A deadline before the last poll would
    // mean that the driver was late, and move all timers (`safety.md` 19).
    let timer = Timer::EndLongPoll { member: member.clone() };
    leader.timers.arm(&group, timer, until.max(leader.polled_at));
    match leader.group_mut(&group).long_polls.insert(member, poll) {
        Some(earlier) if earlier.passed_over.is_some() => leader.decide_again(earlier, true),
        Some(LongPoll { ticket, response, .. }) => {
            out.push_back(Action::Reply { ticket, result: Ok(response) })
        }
        None => {}
    }
}

/// Ends a long poll and sends its response. If a batch of the group is in flight, the heartbeat is
/// decided again after it (`safety.md` 1).
pub(super) fn end_long_poll(
    leader: &mut LeaderState,
    out: &mut VecDeque<Action>,
    group: &GroupId,
    member: &MemberId,
    now: Now,
) {
    let Some(long_poll) = leader.take_long_poll(group, member, now) else { return };
    if leader.is_in_flight(group) || long_poll.passed_over.is_some() {
        leader.decide_again(long_poll, true);
    } else {
        let (ticket, result) = (long_poll.ticket, Ok(long_poll.response));
        out.push_back(Action::Reply { ticket, result });
    }
}

/// A later heartbeat of the same process ends its long poll. Only HTTP members name their process.
pub(super) fn end_earlier_long_poll(
    leader: &mut LeaderState,
    out: &mut VecDeque<Action>,
    group: &GroupId,
    later: &Command,
    now: Now,
) {
    let Some(member) = later.heartbeat_member() else { return };
    let Some(g) = leader.groups.get_mut(group) else { return };
    g.released.remove(member);
    let Some(earlier) = g.long_polls.get(member) else { return };
    let process = |command: &Command| match command {
        Command::Heartbeat(h) => Some(h.incarnation),
        _ => None,
    };
    let CommandSource::Request(waiting) = &earlier.command.source else { return };
    if process(waiting) == process(later) {
        end_long_poll(leader, out, group, member, now);
    }
}

/// Whether the record can be news only for the members that it names, and for those that wait for a
/// partition that it releases.
pub(super) fn is_local(record: &Record) -> bool {
    matches!(
        record,
        Record::Keys(_)
            | Record::Reconciled(_)
            | Record::History(_)
            | Record::KeyHistory(_)
            | Record::RemovedKeysExpired { .. }
            | Record::Offset(_)
    )
}

/// Decides the long polls of a changed group again, because there may be news for their members.
///
/// In a large group, members that only get a new epoch keep waiting. Otherwise each join would
/// cost a record and a response for every member at once, and other groups would wait. Members
/// whose partitions change are woken a step at a time, and each step's batch wakes the next. This
/// keeps new heartbeats from timing out behind thousands of long polls.
pub(super) fn wake_long_polls(
    leader: &mut LeaderState,
    batch: &ReplayedBatch,
    group: Option<&Group>,
    limits: &Limits,
    now: Now,
) {
    let ReplayedBatch { group: id, members: changed, .. } = batch;
    // Such a group has only HTTP members, and none of them waits for its turn to be woken.
    let is_simple = |g: &&Group| {
        g.keys.is_some() && (g.rebalancing_since.is_none() || !limits.is_large(g.members.len()))
    };
    if let Some(g) = group.filter(|_| batch.is_local).filter(is_simple) {
        let moving = g.unsettled.keys().filter(|member| can_move(g, member));
        return requeue(leader, id, changed.iter().chain(moving).cloned().collect(), now);
    }
    let shrinking = group.filter(|_| leader.group(id).is_shrinking);
    let keeps_response = |member: &MemberId, poll: &LongPoll| {
        shrinking.is_some_and(|g| poll.outlasts_leave(g)) && !changed.contains(member)
    };
    // With a limit on moves, the next target waits until every Kafka member has this one's epoch.
    let Some(g) = group.filter(|g| limits.is_large(g.members.len()) && !g.target_inputs.moves_left)
    else {
        let woken = leader.group(id).long_polls.iter().filter(|(m, poll)| !keeps_response(m, poll));
        let woken = woken.map(|(member, _)| member.clone()).collect();
        return requeue(leader, id, woken, now);
    };
    let mut woken: Vec<MemberId> = changed.iter().cloned().collect();
    let mut room = limits.step_heartbeats.max(1);
    for (member, poll) in &mut leader.group_mut(id).long_polls {
        let is_up_to_date = poll.has_its_target && poll.passed_over == Some(g.target_epoch);
        if is_up_to_date || keeps_response(member, poll) {
            continue;
        }
        if room == 0 && matches!(poll.response, Response::Heartbeat(_)) {
            (poll.has_its_target, poll.passed_over) = (false, Some(g.target_epoch));
            continue;
        }
        let has_news = match (&poll.response, g.members.get(member)) {
            (Response::Heartbeat(v), Some(m)) => v.assignment_revision != m.assignment_revision,
            _ => false,
        };
        match if has_news { NextStep::Now } else { next_step(g, member) } {
            NextStep::Now => woken.push(member.clone()),
            NextStep::Move => {
                room = room.saturating_sub(1);
                woken.push(member.clone());
            }
            step => {
                poll.has_its_target = step == NextStep::None;
                poll.passed_over = Some(g.target_epoch);
            }
        }
    }
    requeue(leader, id, woken, now);
}

/// When the partitions of a member change next.
#[derive(PartialEq)]
enum NextStep {
    /// It has exactly its target partitions.
    None,
    /// It has news once another member releases one of its target partitions.
    AfterRelease,
    /// It gains or loses partitions with its next heartbeat, which therefore writes a record.
    Move,
    /// Now, or only a decision can tell.
    Now,
}

fn next_step(group: &Group, id: &MemberId) -> NextStep {
    let Some(member) = group.members.get(id).filter(|m| m.pending.is_empty() && !m.hands_over())
    else {
        return NextStep::Now;
    };
    let (can_move, is_complete) = (can_move(group, id), !group.unsettled.contains_key(id));
    match member.kind() {
        MemberKind::Http if can_move => NextStep::Move,
        _ if can_move => NextStep::Now,
        MemberKind::Http if is_complete => NextStep::None,
        MemberKind::Http => NextStep::AfterRelease,
        MemberKind::Consumer if is_complete && member.state == MemberState::Stable => {
            NextStep::None
        }
        MemberKind::Consumer | MemberKind::Classic(_) | MemberKind::Streams(_) => NextStep::Now,
    }
}

/// Whether a partition of the member's target is free, or the member has one outside its target.
fn can_move(group: &Group, id: &MemberId) -> bool {
    let is_own = |owner: &Owner| owner.member == *id && owner.state == OwnerState::Assigned;
    group.unsettled_at(id).any(|p| group.owners.get(p).is_none_or(is_own))
}

/// Decides all long polls of a group again.
pub(super) fn requeue_long_polls(leader: &mut LeaderState, id: &GroupId, now: Now) {
    let members: Vec<MemberId> = leader.group(id).long_polls.keys().cloned().collect();
    requeue(leader, id, members, now);
}

fn requeue(leader: &mut LeaderState, id: &GroupId, members: Vec<MemberId>, now: Now) {
    for m in members {
        if let Some(long_poll) = leader.take_long_poll(id, &m, now) {
            leader.decide_again(long_poll, false);
        }
    }
}

impl LeaderState {
    pub(super) fn has_long_poll(&self, id: &GroupId) -> bool {
        !self.group(id).long_polls.is_empty()
    }

    /// Ends a long poll, because its response can be sent or is decided again.
    fn take_long_poll(&mut self, id: &GroupId, member: &MemberId, now: Now) -> Option<LongPoll> {
        let group = self.groups.get_mut(id)?;
        let long_poll = group.long_polls.remove(member)?;
        group.answered_polls.insert(member.clone(), now.mono_ms);
        self.timers.cancel(id, &Timer::EndLongPoll { member: member.clone() });
        Some(long_poll)
    }

    fn decide_again(&mut self, long_poll: LongPoll, is_over: bool) {
        self.enqueue(Arc::unwrap_or_clone(long_poll.command).again(is_over));
    }
}

impl Shard {
    /// Ends a Kafka member's long poll because its client is also waiting for another response, and
    /// Kafka clients receive responses in order.
    pub fn release(&mut self, group: &GroupId, member: &MemberId, now: Now) {
        let Some(leader) = &mut self.leader_state else { return };
        if leader.group(group).long_polls.contains_key(member) {
            end_long_poll(leader, &mut self.out, group, member, now);
        } else if self.state.groups.get(group).is_some_and(|g| g.has_member(member)) {
            // It has not been decided yet.
            leader.group_mut(group).released.insert(member.clone());
        }
    }

    /// The caller of a request is gone: drops its long poll.
    ///
    /// A join or sync of a classic group stays, because the client may return for the response. If
    /// it does not, the session that starts with the response expires.
    pub fn cancel_request(&mut self, ticket: Ticket) {
        self.cancel_requests(&[ticket].into());
    }

    /// The same for several requests.
    pub fn cancel_requests(&mut self, tickets: &BTreeSet<Ticket>) {
        let Some(leader) = &mut self.leader_state else { return };
        leader.job_requests.retain(|_, ticket| !tickets.contains(ticket));
        for (id, g) in &mut leader.groups {
            for (member, _) in g.long_polls.extract_if(.., |_, p| tickets.contains(&p.ticket)) {
                leader.timers.cancel(id, &Timer::EndLongPoll { member });
            }
        }
    }
}
