//! The fast path for requests that change nothing: heartbeats that are not long polls, and commits
//! of Kafka clients whose offsets another system stores.

use super::{
    actions::Now,
    fields::Shard,
    health,
    leader_state::{LeaderState, plain_context},
    load,
    sessions::renew_session,
    takeover::note_heartbeat,
};
use crate::{
    command::{classic::ClassicCommand, *},
    decide::{self, classic::Transition},
    draft::{Context, Draft, Effect},
    types::{ids::*, state::*},
};

impl Shard {
    /// Decides a heartbeat at once if it changes nothing, and renews its session from `now`.
    /// Returns None if the request must go through [`handle`](Shard::handle); then nothing has
    /// changed.
    ///
    /// The caller may send the response only under a lease check of the term of
    /// [`leading_term`](Shard::leading_term) that is valid now or later.
    pub fn try_fast_heartbeat(&mut self, request: &Request, now: Now) -> Option<Response> {
        let Request { group, command, min_meta_revision, .. } = request;
        let member = command.heartbeat_member()?;
        let leader = self.leader_state.as_mut()?;
        let now = leader.advance_clock(now);
        if must_queue(leader, group) || self.metadata.revision < *min_meta_revision {
            return None;
        }
        // The comparison with the metadata searches all members. It is due once for each revision.
        let known = leader.group(group);
        let metadata_checked = known.checked_revision == Some(self.metadata.revision);
        if matches!(command, Command::ConsumerGroupHeartbeat(_)) && !metadata_checked {
            return None;
        }
        let g = self.state.groups.get(group)?;
        // A cheap test that excludes most other heartbeats. The draft below is the exact test.
        let may_be_unchanged = repeats_state(command, g.members.get(member)?)
            && g.reachable_epoch() == g.target_epoch
            && g.regex_subscribers.is_empty();
        if !may_be_unchanged || known.long_polls.contains_key(member) {
            return None;
        }
        decide::check_request(group, command, &self.limits).ok()?;
        let context = Context {
            metadata_checked,
            withheld: known.withheld,
            ..plain_context(&self.metadata, &self.limits, now, leader.shard_time(now))
        };
        let mut draft = Draft::of(Some(g.clone()), self.state.last_token, &context);
        let response = decide::decide_request(&mut draft, group, command).ok()?;
        let changes_nothing = draft.records.is_empty()
            && draft.effects.is_empty()
            && draft.regexes_to_resolve.is_none()
            && !draft.needs_target_job
            && !draft.assignor_failed;
        if !changes_nothing {
            return None;
        }
        self.stats.heartbeats += 1;
        note_heartbeat(leader, &self.state, request, now);
        health::note_report(leader, &self.state, request, now);
        load::note_report(leader, &self.state, request);
        renew_session(leader, group, now.mono_ms, Some(g), Some(&response));
        Some(response)
    }

    /// Decides at once whether a Kafka client may commit or read offsets that another system stores.
    /// The conditions are those of [`try_fast_heartbeat`](Self::try_fast_heartbeat), which also
    /// returns None if one is not met.
    pub fn try_fast_offsets(&mut self, request: &Request, now: Now) -> Option<Response> {
        let Request { group, command, .. } = request;
        let leader = self.leader_state.as_mut()?;
        let now = leader.advance_clock(now);
        let g = self.state.groups.get(group)?;
        if !self.limits.external_offsets || g.quarantined.is_some() || must_queue(leader, group) {
            return None;
        }
        decide::check_request(group, command, &self.limits).ok()?;
        let context = plain_context(&self.metadata, &self.limits, now, leader.shard_time(now));
        let mut draft = Draft::of(Some(g.clone()), self.state.last_token, &context);
        let (mut response, mut session) = (None, None);
        match command {
            Command::KafkaCommit(c) if g.is_classic() => {
                let volatile = leader.groups.get_mut(group)?.classic.as_mut()?;
                let mut t = Transition::new(group, &mut draft, volatile);
                decide::classic::decide_request(
                    &mut t,
                    Ticket(0),
                    &ClassicCommand::Commit(c.into()),
                );
                for effect in std::mem::take(&mut draft.effects) {
                    match effect {
                        Effect::Reply(_, result) => response = Some(result.ok()?),
                        Effect::Arm(timer, after_ms) => session = Some((timer, after_ms)),
                        _ => return None,
                    }
                }
            }
            Command::KafkaCommit(_) | Command::KafkaFetch(_) => {
                response = Some(decide::decide_request(&mut draft, group, command).ok()?);
            }
            _ => return None,
        }
        if !draft.records.is_empty() || !draft.effects.is_empty() {
            return None;
        }
        if let Some((timer, after_ms)) = session {
            leader.timers.arm(group, timer, now.mono_ms + after_ms);
        }
        response
    }
}

/// Queued commands, replayed batches that the leader has not processed, and a batch of the group in
/// flight come first (`safety.md` 1).
fn must_queue(leader: &LeaderState, group: &GroupId) -> bool {
    !leader.queue.is_empty()
        || !leader.changed.is_empty()
        || !leader.armed.is_empty()
        || !leader.rejected.is_empty()
        || leader.is_in_flight(group)
}

/// Whether the heartbeat of a stable member only repeats its stored state.
fn repeats_state(command: &Command, member: &Member) -> bool {
    let is_current =
        |epoch: Epoch| epoch > 0 && epoch == member.epoch && member.state == MemberState::Stable;
    match command {
        Command::Heartbeat(h) => {
            is_current(h.epoch)
                && h.assignment_revision == member.assignment_revision
                && h.wait_ms == 0
                && !h.changes_metadata()
        }
        Command::ConsumerGroupHeartbeat(h) => is_current(h.epoch) && h.owned.is_none(),
        // The response to a Streams member depends on what the leader remembers.
        _ => false,
    }
}
