//! What the joins of several protocols have in common. A process that may be another one than before
//! gets its partitions under new tokens (`safety.md` 7).

use crate::{
    draft::Draft,
    records::*,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// Adds a member of one of Kafka's protocols. The records that follow give it its metadata and its
/// kind.
pub fn record_kafka_join(
    draft: &mut Draft,
    id: &MemberId,
    instance: Option<&InstanceId>,
    session_ms: u64,
) {
    let joined = Joined {
        member: id.clone(),
        protocol: Protocol::Consumer,
        incarnation: Incarnation::default(),
        replaces: None,
        instance_id: instance.cloned(),
        metadata: MemberMetadata::default(),
        session_advertised_ms: session_ms,
        session_enforced_ms: session_ms,
        joined_at: AssignmentRevision(draft.next_token(0)),
        freed: Vec::new(),
    };
    draft.add_record(Record::Joined(Box::new(joined)));
}

/// A new assignment revision, and a new token for each assigned partition.
fn new_tokens(
    draft: &Draft,
    member: &Member,
) -> (AssignmentRevision, Vec<(Partition, FencingToken)>) {
    let token = |(p, drawn): (&Partition, u64)| (p.clone(), FencingToken(draft.next_token(drawn)));
    (AssignmentRevision(draft.next_token(0)), member.assigned.keys().zip(1..).map(token).collect())
}

/// A current Kafka member joins again, and keeps its partitions.
pub fn regrant_partitions(draft: &mut Draft, id: &MemberId) {
    let Some(member) = draft.member(id).filter(|m| !m.assigned.is_empty()) else { return };
    let (revision, tokens) = new_tokens(draft, member);
    draft.add_record(Record::Regranted { member: id.clone(), revision, tokens });
    draft.add_history(HistoryKind::Rejoined, format!("{id} rejoined with epoch 0"), Some(id));
}

/// A static member returns: the new process receives the partitions of its place under new tokens.
pub fn replace_static_member(
    draft: &mut Draft,
    group: &GroupId,
    old: &MemberId,
    new: &MemberId,
    incarnation: Incarnation,
) {
    let Some(member) = draft.member(old) else { return };
    let (revision, tokens) = new_tokens(draft, member);
    let metadata = draft.context.metadata;
    let session_ms = match member.kind() {
        MemberKind::Http => metadata.config_of(group).session_timeout_ms,
        // The rest of the request gives a classic or Streams member its own timeout.
        MemberKind::Consumer | MemberKind::Classic(_) | MemberKind::Streams(_) => {
            metadata.kafka_session_ms(group)
        }
    };
    draft.add_record(Record::Replaced(Box::new(Replaced {
        old: old.clone(),
        new: new.clone(),
        incarnation,
        revision,
        tokens,
        session_ms,
    })));
    draft.add_history(
        HistoryKind::Returned,
        format!("{new} returned in the place of {old}"),
        Some(new),
    );
}
