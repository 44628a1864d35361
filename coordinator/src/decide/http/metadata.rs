//! What a heartbeat changes in its member's metadata.

use crate::{
    command::*,
    decide::{metadata::start_rebalance, subscription::*, topics::missing_topics_note},
    draft::Draft,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// The fields of a heartbeat that the member keeps. A new field must also be added to
/// [`Heartbeat::changes_metadata`], and to `has_metadata` of `view.rs`.
pub fn stated_metadata(heartbeat: &Heartbeat) -> MetadataUpdate {
    MetadataUpdate {
        subscribed: heartbeat.subscribed_topics.clone(),
        regex: heartbeat.subscribed_regex.clone(),
        assignor: heartbeat.assignor.clone(),
        rack: heartbeat.rack.clone(),
        capacity: heartbeat.capacity,
        rebalance_timeout_ms: heartbeat.rebalance_timeout_ms,
        client: (heartbeat.epoch == 0).then(|| heartbeat.client.clone()),
        streams: None,
        profile: (heartbeat.epoch == 0).then(|| heartbeat.profile.clone()),
    }
}

/// Records what the heartbeat changes in the member's metadata. Returns whether the member now uses
/// a regular expression that no other member uses.
pub fn update_subscription(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<bool, GroupError> {
    // A late copy of a join must not undo later changes.
    let late = !heartbeat.changes_metadata()
        || draft
            .member(&heartbeat.member)
            .is_none_or(|m| heartbeat.assignment_revision < m.joined_at);
    if late { Ok(false) } else { update_metadata(draft, group, heartbeat) }
}

pub fn update_metadata(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<bool, GroupError> {
    let Some(member) = draft.member(&heartbeat.member) else { return Ok(false) };
    let before = MemberMetadata::of(member);
    let new = stated_metadata(heartbeat).apply_to(&before);
    let change = update_member_metadata(draft, &heartbeat.member, &before, &new)?;
    if change.bump {
        let note = missing_topics_note(draft.context.metadata, &new.subscribed);
        let cause = format!("{}{note}", change.cause(&heartbeat.member));
        start_rebalance(draft, group, HistoryKind::Subscription, cause, Some(&heartbeat.member));
    }
    Ok(change.unresolved)
}
