//! How long the session of a member is, and how often it has to send heartbeats.
//!
//! The running session is a timer of the leader. `shard/sessions.rs` renews it.

use crate::{
    draft::Draft,
    records::Record,
    types::{ids::*, state::*},
};

/// Gives a member the session timeout that the group's settings have for its protocol.
pub fn follow_session_setting(draft: &mut Draft, id: &MemberId, session_ms: u64) {
    if !draft.image_is_behind() {
        set_session_timeout(draft, id, session_ms);
    }
}

/// Advertises a session timeout. A longer one is enforced at once, and so is a shorter one of a
/// member without a lease. Otherwise the old session has to pass first, see
/// [`lower_enforced_session`] (`safety.md` 11).
pub fn set_session_timeout(draft: &mut Draft, id: &MemberId, advertised_ms: u64) {
    let Some(member) = draft.member(id) else { return };
    let enforced_ms = if member.has_lease() {
        member.session_enforced_ms.max(advertised_ms)
    } else {
        advertised_ms
    };
    if (member.session_advertised_ms, member.session_enforced_ms) != (advertised_ms, enforced_ms) {
        draft.add_record(Record::Session { member: id.clone(), advertised_ms, enforced_ms });
    }
}

/// Enforces the advertised session. Called once the previous, longer session has passed since the
/// shorter one was advertised (`safety.md` 11).
pub fn lower_enforced_session(draft: &mut Draft, member: &MemberId, advertised_ms: u64) {
    let lowered = |m: &Member| {
        m.session_advertised_ms == advertised_ms && m.session_enforced_ms > advertised_ms
    };
    if draft.member(member).is_some_and(lowered) {
        draft.add_record(Record::Session {
            member: member.clone(),
            advertised_ms,
            enforced_ms: advertised_ms,
        });
    }
}

/// The heartbeat interval for the member's next request. A member that is not yet at the target
/// gets the shorter pending interval, so that partitions change owners quickly. So does a member
/// that is releasing, because libraries then wait for the interval before their next long poll.
pub fn next_interval_ms(group: &Group, member: &Member) -> u64 {
    let pending = member.state != MemberState::Stable
        || member.epoch != group.reachable_epoch()
        || !member.pending.is_empty();
    let steady = group.heartbeat_interval_ms();
    match group.config.pending_interval_ms {
        short if pending && short > 0 => short.min(steady),
        _ => steady,
    }
}
