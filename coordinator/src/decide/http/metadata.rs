//! What a heartbeat changes in its member's metadata.

use crate::{
    command::*,
    decide::{metadata::start_rebalance, subscription::*, topics::missing_topics_note},
    draft::Draft,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// The fields of a heartbeat that the member keeps. A new one is also named in
/// [`Heartbeat::changes_metadata`], and in `has_metadata` of `view.rs`.
pub fn stated_metadata(h: &Heartbeat) -> MetadataUpdate {
    MetadataUpdate {
        subscribed: h.subscribed_topics.clone(),
        regex: h.subscribed_regex.clone(),
        assignor: h.assignor.clone(),
        rack: h.rack.clone(),
        capacity: h.capacity,
        rebalance_timeout_ms: h.rebalance_timeout_ms,
        client: (h.epoch == 0).then(|| h.client.clone()),
        streams: None,
        profile: (h.epoch == 0).then_some(h.profile),
    }
}

/// Records what the heartbeat changes in the member's metadata. Returns whether the member now uses
/// a regular expression that no other member uses.
pub fn update_subscription(
    draft: &mut Draft,
    group: &GroupId,
    h: &Heartbeat,
) -> Result<bool, GroupError> {
    // A late copy of a join must not undo later changes.
    let late = !h.changes_metadata()
        || draft.member(&h.member).is_none_or(|m| h.assignment_revision < m.joined_at);
    if late { Ok(false) } else { update_metadata(draft, group, h) }
}

pub fn update_metadata(
    draft: &mut Draft,
    group: &GroupId,
    h: &Heartbeat,
) -> Result<bool, GroupError> {
    let Some(m) = draft.member(&h.member) else { return Ok(false) };
    let before = MemberMetadata::of(m);
    let new = stated_metadata(h).apply_to(&before);
    let change = update_member_metadata(draft, &h.member, &before, &new)?;
    if change.bump {
        let note = missing_topics_note(draft.context.metadata, &new.subscribed);
        let cause = format!("{}{note}", change.cause(&h.member));
        start_rebalance(draft, group, HistoryKind::Subscription, cause, Some(&h.member));
    }
    Ok(change.unresolved)
}
