//! Quick takeover: an HTTP member whose long poll was aborted is removed before its session expires,
//! if its group has set `consumer.takeover.timeout.ms` (`safety.md` 44).
//!
//! The kernel closes the connections of a process that crashes. A live member closes them too, so
//! the rules here wait for the session to expire whenever there is doubt.

use super::{
    actions::Now,
    fields::Shard,
    leader_group::{Contacts, NewestHeartbeat},
    leader_state::LeaderState,
    queued::{CommandSource, QueuedCommand},
};
use crate::{
    command::*,
    timer::Timer,
    types::{ids::*, state::*},
};

/// How long quick takeover is off after most members of a group were cut off, ms. The members
/// return one by one, and their proxy may close further connections.
const COMMON_CAUSE_MS: Millis = 5_000;
/// The minimum time that a request must have been open, ms. One that was closed sooner may have
/// been delayed on its way, and its sender may have sent others since.
const OPEN_MIN_MS: Millis = 5;

/// Notes a heartbeat that has arrived. It clears its member of any suspicion.
pub(super) fn note_heartbeat(
    leader: &mut LeaderState,
    state: &ShardState,
    request: &Request,
    now: Now,
) {
    let Command::Heartbeat(h) = &request.command else { return };
    let Some(group) = state.groups.get(&request.group) else { return };
    let is_watched = group.config.takeover_timeout_ms > 0;
    if !is_watched && leader.group(&request.group).contacts.newest.is_empty() {
        return;
    }
    // A process that waits for the member id says nothing about the one that has it.
    if group.members.get(&h.member).is_none_or(|m| m.incarnation != h.incarnation) {
        return;
    }
    let known = leader.group_mut(&request.group);
    let previous = known.contacts.newest.get(&h.member);
    let uses_polls = h.poll.is_some() || previous.is_some_and(|x| x.uses_polls);
    // A node forwards a poll again after a failure, however long ago the member has sent it.
    let is_repeated = h.poll.is_some() && previous.is_some_and(|x| x.poll == h.poll);
    let previous = previous.map(|x| x.arrived);
    known.contacts.forget(&h.member);
    if !is_watched {
        return;
    }
    // The member sent this heartbeat after the last response, and waits at least this long. One that
    // displaces a long poll may be older than that poll.
    let sent_after = previous.max(known.answered_polls.get(&h.member).copied());
    let may_be_old = is_repeated || known.long_polls.contains_key(&h.member);
    let conclusive_until = match sent_after.filter(|_| !may_be_old) {
        Some(sent_after) => {
            now.mono_ms.min(sent_after + request.budget_ms.unwrap_or(0)) + h.wait_ms
        }
        None => 0,
    };
    let Heartbeat { incarnation, poll, wait_ms, .. } = *h;
    let arrived = now.mono_ms;
    let newest =
        NewestHeartbeat { incarnation, poll, uses_polls, arrived, wait_ms, conclusive_until };
    known.contacts.newest.insert(h.member.clone(), newest);
}

/// Whether the command is the timer of a takeover that must not happen any more.
pub(super) fn is_cleared(
    leader: &LeaderState,
    queued: &QueuedCommand,
    group: Option<&Group>,
    now: Now,
) -> bool {
    let CommandSource::Timer(Timer::Takeover { member, poll }) = &queued.source else {
        return false;
    };
    !group.is_some_and(|g| has_crashed(leader, &queued.group, g, (member, *poll), now.mono_ms))
}

fn has_crashed(
    leader: &LeaderState,
    group: &GroupId,
    stored_group: &Group,
    (member, poll): (&MemberId, PollId),
    now: Millis,
) -> bool {
    let known = leader.group(group);
    let Contacts { newest, suspects, trusted_from } = &known.contacts;
    // Another process may have taken the id since. And with no other member to compare with, a crash
    // looks like a fault of the network.
    let is_known = |(m, x): &(&MemberId, &NewestHeartbeat)| {
        stored_group.members.get(*m).is_some_and(|m| m.incarnation == x.incarnation)
    };
    if !newest.get_key_value(member).is_some_and(|x| is_known(&x))
        || newest.iter().filter(is_known).nth(1).is_none()
    {
        return false;
    }
    // A member that was between two long polls when the others were cut off has aborted none.
    let is_missing = |(m, x): &(&MemberId, &NewestHeartbeat)| {
        let last = known.answered_polls.get(*m).map_or(x.arrived, |at| x.arrived.max(*at));
        let is_overdue = now >= last + stored_group.config.takeover_timeout_ms / 2;
        suspects.contains(*m) || (x.uses_polls && is_overdue && !known.long_polls.contains_key(*m))
    };
    suspects.contains(member)
        && newest.get(member).is_some_and(|x| x.poll == Some(poll))
        && now >= *trusted_from
        && !is_most(
            newest
                .iter()
                .filter(is_missing)
                .filter(|(m, _)| stored_group.members.contains_key(m))
                .count(),
            stored_group,
        )
}

fn is_most(members: usize, group: &Group) -> bool {
    2 * members > group.members.len()
}

impl Shard {
    /// The client of an HTTP member has closed the connection of a long poll that was open for
    /// `open_ms`.
    pub fn poll_aborted(&mut self, aborted: &AbortedPoll, now: Now) {
        let AbortedPoll { group, member, poll, open_ms } = aborted;
        let (Some(l), Some(g)) = (&mut self.leader_state, self.state.groups.get(group)) else {
            return;
        };
        let newest = l.group(group).contacts.newest.get(member);
        let Some(newest) = newest.filter(|x| x.poll == Some(*poll)) else { return };
        // A poll that was open for longer than its wait was overdue, for example in an election.
        let is_conclusive = (OPEN_MIN_MS..newest.wait_ms).contains(open_ms)
            && now.mono_ms < newest.conclusive_until;
        let contacts = &mut l.group_mut(group).contacts;
        contacts.suspects.insert(member.clone());
        let after_ms = g.config.takeover_timeout_ms;
        if is_most(contacts.suspects.len(), g) {
            contacts.trusted_from = now.mono_ms + after_ms + COMMON_CAUSE_MS;
        } else if is_conclusive && after_ms > 0 && now.mono_ms >= contacts.trusted_from {
            let timer = Timer::Takeover { member: member.clone(), poll: *poll };
            l.timers.arm_if_absent(group, timer, now.mono_ms + after_ms);
        }
    }
}
