//! Long polls: heartbeats whose responses are held until there is news for their members.
//!
//! HTTP members ask for one with `wait_ms`. Kafka's protocols have no such field, so their gateway
//! passes the time to [`Shard::handle_held`], and ends it with [`Shard::release`] when the client
//! needs another response. [`hold_until`] knows what is news in each protocol; everything else is
//! shared.

use super::{leader_state::*, timers::Timer, *};
use crate::{
    classic::{ClassicPhase, sync::has_to_join_again},
    command::classic::{ClassicCommand, ClassicResponse},
    draft::{ClassicEffect, ClassicTimer},
    types::config::lease_ms,
};

/// A heartbeat whose response is held.
#[derive(Clone)]
pub(super) struct LongPoll {
    pub(super) ticket: Ticket,
    command: Arc<QueuedCommand>,
    pub(super) until: Millis,
    response: Response,
    /// The group has changed since the response was decided, but the target of this epoch leaves the
    /// member as it is. The heartbeat is decided again when the wait ends.
    passed_over: Option<Epoch>,
}

/// To decide a heartbeat and respond costs as much as this many partitions in a step.
const PARTITIONS_PER_HEARTBEAT: usize = 20;

/// The longest wait of a Kafka member, ms: as for HTTP members a part of the session, so that a
/// lost response costs no member its partitions.
fn wait_max_ms(session_ms: u64) -> u64 {
    lease_ms(session_ms) / 3
}

/// The same for a classic member. It ends just before a whole second, because the client sends its
/// next heartbeat at a multiple of its own interval, and hears nothing until then.
fn classic_wait_max_ms(session_ms: u64) -> u64 {
    (session_ms / 3_000 * 1_000).saturating_sub(100)
}

/// Until when the response to a heartbeat may be held. None if it has news for the member, or if
/// nobody asked for a wait. `g` is the group after the decision.
pub(super) fn hold_until(
    w: &QueuedCommand,
    g: Option<&Group>,
    result: &Result<Response, GroupError>,
) -> Option<Millis> {
    let (CommandSource::Request(command), Ok(response)) = (&w.source, result) else { return None };
    let for_ms = match (command, response) {
        (Command::Heartbeat(h), Response::Heartbeat(v)) => {
            let is_current = h.epoch == v.member_epoch
                && h.assignment_revision == v.assignment_revision
                && v.assignment.is_none();
            if is_current { v.waited_at_most_ms } else { 0 }
        }
        _ if w.wait_ms == 0 => 0,
        (Command::ConsumerGroupHeartbeat(h), Response::ConsumerGroupHeartbeat(v)) => {
            let m = g?.members.get(&v.member)?;
            // A member that has to revoke partitions reports it as soon as it can send a heartbeat.
            let is_current =
                h.epoch > 0 && !v.has_news(h.epoch) && m.state != MemberState::UnrevokedPartitions;
            if is_current { w.wait_ms.min(wait_max_ms(m.session_enforced_ms)) } else { 0 }
        }
        (
            Command::Classic(ClassicCommand::Heartbeat(h)),
            Response::Classic(ClassicResponse::Heartbeat),
        ) => {
            let session_ms = match g?.classic.as_deref() {
                // In the other phases the member waits for a response that it needs soon.
                Some(c) if c.phase != ClassicPhase::Stable => return None,
                Some(c) if has_to_join_again(c, c.members.get(&h.member)?) => return None,
                Some(c) => c.members.get(&h.member)?.session_timeout_ms,
                None => g?.members.get(&h.member)?.session_enforced_ms,
            };
            w.wait_ms.min(classic_wait_max_ms(session_ms))
        }
        _ => 0,
    };
    (for_ms > 0).then(|| w.arrived + for_ms)
}

impl QueuedCommand {
    /// The heartbeat of a long poll, as it is decided again: its response may change, but it
    /// reports nothing any more (`safety.md` 36). If the wait is over, its response is not held
    /// again.
    fn again(mut self, is_over: bool) -> Self {
        (self.is_repeated, self.budget_ms, self.min_meta_revision) = (true, None, 0);
        match &mut self.source {
            CommandSource::Request(Command::Heartbeat(h)) if is_over => h.wait_ms = 0,
            CommandSource::Request(Command::ConsumerGroupHeartbeat(h)) => {
                **h = ConsumerHeartbeat {
                    version: h.version,
                    member: h.member.clone(),
                    made_id: h.made_id.clone(),
                    epoch: h.epoch,
                    instance_id: h.instance_id.clone(),
                    rebalance_timeout_ms: -1,
                    client: h.client.clone(),
                    streams: h.streams.as_ref().map(|s| {
                        let endpoint_epoch = s.endpoint_epoch;
                        Box::new(StreamsHeartbeat { endpoint_epoch, ..Default::default() })
                    }),
                    ..ConsumerHeartbeat::default()
                };
            }
            _ => {}
        }
        if is_over {
            self.wait_ms = 0;
        }
        self
    }

    /// Drops the effects that renew the session. The session of a long poll began when its
    /// heartbeat arrived: a member that is silent since must not live longer because its group
    /// changes.
    pub(super) fn without_renewal(&self, effects: &mut Vec<ClassicEffect>) {
        if self.is_repeated {
            let renews = |e: &ClassicEffect| {
                matches!(
                    e,
                    ClassicEffect::RenewSession(_)
                        | ClassicEffect::Arm(ClassicTimer::Session { .. }, _)
                )
            };
            effects.retain(|e| !renews(e));
        }
    }
}

/// Sends a response, or holds it as a long poll.
pub(super) fn respond_or_hold(
    leader: &mut LeaderState,
    out: &mut VecDeque<Action>,
    pending: PendingResponse,
) {
    let PendingResponse { ticket, group, hold, result } = pending;
    let held = hold.and_then(|(command, until)| {
        let member = command.source.heartbeat_member()?.clone();
        Some(((group, member), command, until))
    });
    let (Some((key, command, until)), Ok(response)) = (held, &result) else {
        return out.push_back(Action::Reply { ticket, result });
    };
    if leader.released.remove(&key) {
        return out.push_back(Action::Reply { ticket, result });
    }
    let held = LongPoll { ticket, command, until, response: response.clone(), passed_over: None };
    // The time may have passed while the entry was in flight. A deadline before the last poll would
    // mean that the driver was late, and move all timers (`safety.md` 19).
    let timer = Timer::Wait(key.0.clone(), key.1.clone());
    leader.timers.arm(timer, until.max(leader.polled_at));
    match leader.long_polls.insert(key, held) {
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
    let key = (group.clone(), member.clone());
    leader.released.remove(&key);
    let Some(earlier) = leader.long_polls.get(&key) else { return };
    let process = |command: &Command| match command {
        Command::Heartbeat(h) => Some(h.incarnation),
        _ => None,
    };
    let CommandSource::Request(held) = &earlier.command.source else { return };
    if process(held) == process(later) {
        end_long_poll(leader, out, group, member, now);
    }
}

/// Whether a member belongs to the group, in whatever protocol.
fn has_member(g: &Group, member: &MemberId) -> bool {
    g.members.contains_key(member)
        || g.classic.as_ref().is_some_and(|c| c.members.contains_key(member))
}

/// Decides the long polls of a changed group again, because there may be news for their members.
/// `changed` are the members that the batch names.
///
/// In a large group, Kafka members that only get a new epoch go on waiting. Otherwise each join
/// would cost a record and a response for every member at once, and other groups would wait.
pub(super) fn wake_long_polls(
    l: &mut LeaderState,
    id: &GroupId,
    group: Option<&Group>,
    changed: &BTreeSet<MemberId>,
    limits: &Limits,
    now: Now,
) {
    let is_large = |g: &&Group| g.members.len() * PARTITIONS_PER_HEARTBEAT > limits.step_partitions;
    let Some(g) = group.filter(is_large) else { return requeue_long_polls(l, id, now) };
    let polls = l.long_polls.range_mut((id.clone(), MemberId::default())..);
    let mut woken: Vec<MemberId> = changed.iter().cloned().collect();
    for ((_, member), poll) in polls.take_while(|(key, _)| key.0 == *id) {
        if poll.passed_over == Some(g.target_epoch) || has_its_target(g, member) {
            poll.passed_over = Some(g.target_epoch);
        } else {
            woken.push(member.clone());
        }
    }
    requeue(l, id, woken, now);
}

/// Whether a member of the consumer protocol has exactly the partitions of its target.
fn has_its_target(g: &Group, id: &MemberId) -> bool {
    g.members.get(id).is_some_and(|m| {
        let target = g.target.get(id).into_iter().flat_map(|partitions| partitions.iter());
        !m.conforming()
            && m.classic.is_none()
            && m.streams.is_none()
            && m.state == MemberState::Stable
            && m.assigned.keys().eq(target)
    })
}

/// Decides all long polls of a group again.
pub(super) fn requeue_long_polls(l: &mut LeaderState, id: &GroupId, now: Now) {
    let members: Vec<MemberId> = l.long_polls_of(id).cloned().collect();
    requeue(l, id, members, now);
}

fn requeue(l: &mut LeaderState, id: &GroupId, members: Vec<MemberId>, now: Now) {
    for m in members {
        if let Some(long_poll) = l.take_long_poll(id, &m, now) {
            l.decide_again(long_poll, false);
        }
    }
}

impl LeaderState {
    /// The members of a group with a long poll.
    fn long_polls_of<'a>(&'a self, id: &'a GroupId) -> impl Iterator<Item = &'a MemberId> {
        let from = (id.clone(), MemberId::default());
        self.long_polls
            .range(from..)
            .map(|(key, _)| key)
            .take_while(move |k| k.0 == *id)
            .map(|k| &k.1)
    }

    pub(super) fn has_long_poll(&self, id: &GroupId) -> bool {
        self.long_polls_of(id).next().is_some()
    }

    /// Ends a long poll, because its response can be sent or is decided again.
    fn take_long_poll(&mut self, group: &GroupId, member: &MemberId, now: Now) -> Option<LongPoll> {
        let key = (group.clone(), member.clone());
        let long_poll = self.long_polls.remove(&key)?;
        self.timers.cancel(&Timer::Wait(group.clone(), member.clone()));
        self.answered_polls.insert(key, now.mono_ms);
        Some(long_poll)
    }

    fn decide_again(&mut self, long_poll: LongPoll, is_over: bool) {
        self.enqueue(Arc::unwrap_or_clone(long_poll.command).again(is_over));
    }

    /// Forgets when the members of a group had their last long polls, except those for which
    /// `stays` is true.
    pub(super) fn forget_polls(&mut self, id: &GroupId, stays: impl Fn(&MemberId) -> bool) {
        let from = (id.clone(), MemberId::default());
        let of_group = self.answered_polls.range(from.clone()..).map(|(key, _)| key);
        let released = self.released.range(from..);
        let gone = of_group.take_while(|k| k.0 == *id).chain(released.take_while(|k| k.0 == *id));
        let gone: Vec<_> = gone.filter(|k| !stays(&k.1)).cloned().collect();
        for key in gone {
            self.answered_polls.remove(&key);
            self.released.remove(&key);
        }
    }
}

impl Shard {
    /// Queues the heartbeat of a Kafka member, like [`handle`](Shard::handle). If its response has
    /// no news for the member, it is held for up to `wait_ms`.
    pub fn handle_held(&mut self, ticket: Ticket, request: Request, wait_ms: Millis, now: Now) {
        self.accept(ticket, request, wait_ms, now);
    }

    /// The client of a Kafka member waits for another response too, which Kafka's clients get in
    /// order: the response to the member's heartbeat is held no longer.
    pub fn release(&mut self, group: &GroupId, member: &MemberId, now: Now) {
        let Some(l) = &mut self.leader_state else { return };
        let key = (group.clone(), member.clone());
        if l.long_polls.contains_key(&key) {
            end_long_poll(l, &mut self.out, group, member, now);
        } else if self.state.groups.get(group).is_some_and(|g| has_member(g, member)) {
            // It has not been decided yet.
            l.released.insert(key);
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
        let Some(l) = &mut self.leader_state else { return };
        let gone = l.long_polls.extract_if(.., |_, poll| tickets.contains(&poll.ticket));
        for ((group, member), _) in gone {
            l.timers.cancel(&Timer::Wait(group, member));
        }
    }
}

#[cfg(test)]
mod tests;
