//! Changes of a member's metadata, and subscriptions by regular expression. Members of all
//! protocols use these functions.

use super::{
    conversion,
    metadata::{Bump, refresh_metadata, topic_metadata},
    regexes,
    target::{assignor_changed, update_target, used_assignor},
};
use crate::{
    command::{GroupError, describe_missing},
    consumer_protocol::{CONSUMER_PROTOCOL_TYPE, ConsumerProtocolSubscription},
    draft::Draft,
    records::*,
    types::{classic::ClassicGroup, config::Limits, ids::*, state::*, topics::Metadata},
};
use std::collections::{BTreeMap, BTreeSet};

/// How a member's metadata changed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Change {
    /// The subscribed topics or the regular expression changed.
    pub subscription: bool,
    /// The group epoch must be raised.
    pub bump: bool,
    /// The member uses a regular expression that no other member uses.
    pub unresolved: bool,
    /// Another input of the assignor that changed.
    pub preference: Option<&'static str>,
}

impl Change {
    /// Why the group epoch is raised.
    pub fn cause(&self, member: &MemberId) -> String {
        format!("{member} changed its {}", self.preference.unwrap_or("subscription"))
    }
}

/// Records a member's new metadata. The group epoch must be raised if the subscription changed, or
/// an input that the group's assignor uses.
pub fn update_member_metadata(
    draft: &mut Draft,
    id: &MemberId,
    before: &MemberMetadata,
    now: &MemberMetadata,
) -> Result<Change, GroupError> {
    let regex = before.regex != now.regex;
    // An expression that another member uses is valid. Checking it for every member of a large
    // group would take long.
    let known = |r: &String| draft.group().is_some_and(|g| g.members_with_regex(r) > 0);
    if let (true, Some(r)) = (regex, now.regex.as_ref().filter(|r| !known(r))) {
        regexes::check(r).map_err(|detail| GroupError::InvalidRegex { detail })?;
    }
    let names = before.subscribed != now.subscribed;
    if before != now {
        draft.add_record(Record::MemberUpdated {
            member: id.clone(),
            metadata: Box::new(now.clone()),
        });
    }
    let mut change = Change { subscription: names || regex, bump: names, ..Change::default() };
    let Some(g) = draft.group() else { return Ok(change) };
    if regex {
        match &now.regex {
            // KAFKA-19899: removing the expression is a change too.
            None => change.bump = true,
            Some(r) if g.members_with_regex(r) == 1 => change.unresolved = true,
            Some(r) => change.bump |= g.regexes.contains_key(r),
        }
    }
    if !change.bump {
        change.preference = changed_preference(g, draft.context.limits, before, now);
        change.bump = change.preference.is_some();
    }
    forget_regex(draft, before.regex.as_ref().filter(|_| regex));
    Ok(change)
}

/// The subscribed topics that do not exist, according to the metadata that the group has recorded.
/// Each heartbeat calls this, so it walks both lists once.
pub fn missing_topics<'a>(
    g: &'a Group,
    subscribed: &'a BTreeSet<TopicName>,
) -> impl Iterator<Item = &'a TopicName> {
    let from = subscribed.first();
    // Such a group has tasks in the place of topics.
    let of_streams = g.streams.as_deref().map(|s| &s.topics);
    let mut known = from.into_iter().flat_map(|t| g.topics.range(t..)).map(|(t, _)| t).peekable();
    subscribed.iter().filter(move |t| {
        if let Some(topics) = of_streams {
            return !topics.contains_key(*t);
        }
        while known.next_if(|k| k < t).is_some() {}
        known.peek() != Some(t)
    })
}

/// The end of the cause of a change in the history, if a member subscribes to missing topics.
pub fn missing_topics_note<'a>(
    image: &Metadata,
    subscribed: impl IntoIterator<Item = &'a TopicName>,
) -> String {
    let missing: Vec<&TopicName> =
        subscribed.into_iter().filter(|t| !image.topics.contains_key(t)).collect();
    match missing.len() {
        0 => String::new(),
        count => format!("; {}", describe_missing(missing, count as u64)),
    }
}

fn changed_preference(
    g: &Group,
    limits: &Limits,
    before: &MemberMetadata,
    now: &MemberMetadata,
) -> Option<&'static str> {
    if before.assignor != now.assignor && assignor_changed(g, limits) {
        Some("assignor")
    } else if before.capacity.unwrap_or(1) != now.capacity.unwrap_or(1)
        && used_assignor(g, limits).uses_loads()
    {
        Some("capacity")
    } else if before.rack != now.rack && used_assignor(g, limits).uses_zones() {
        Some("rack")
    } else {
        None
    }
}

/// Drops the topics of a regular expression once no member uses it.
pub fn forget_regex(draft: &mut Draft, regex: Option<&String>) {
    let Some(r) = regex else { return };
    if draft.group().is_some_and(|g| g.regexes.contains_key(r) && g.members_with_regex(r) == 0) {
        draft.add_record(Record::Regex { regex: r.clone(), resolved: None });
    }
}

/// What was resolved when the command began.
pub struct RegexSnapshot {
    /// The number of resolved expressions.
    resolved: usize,
    /// The oldest metadata revision that one of them was resolved on.
    revision: u64,
}

impl RegexSnapshot {
    pub fn of(draft: &Draft) -> RegexSnapshot {
        let regexes = draft.group().map(|g| &g.regexes);
        RegexSnapshot {
            resolved: regexes.map_or(0, BTreeMap::len),
            revision: regexes.and_then(|r| r.values().map(|r| r.revision).min()).unwrap_or(0),
        }
    }
}

/// The topics that the group subscribes to before a command changes them. Empty if the group has
/// already been compared with the metadata image, because this searches all members.
pub fn previously_subscribed_topics(draft: &Draft) -> BTreeSet<TopicName> {
    draft
        .group()
        .filter(|_| !draft.context.metadata_checked)
        .map(Group::subscribed_topics)
        .unwrap_or_default()
}

/// Whether the members of a classic group are consumers, which embed their subscriptions.
pub fn has_consumers(c: &ClassicGroup) -> bool {
    c.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
}

/// The topics that the members of a classic group subscribe to, with any of their strategies. None:
/// unknown, because they are no consumers or a subscription cannot be decoded.
pub fn classic_subscriptions(c: &ClassicGroup) -> Option<BTreeSet<TopicName>> {
    if !c.members.is_empty() && !has_consumers(c) {
        return None;
    }
    let (mut topics, mut before) = (BTreeSet::new(), None);
    for (_, metadata) in c.members.values().flat_map(|m| &m.protocols) {
        // Most members have the same subscription.
        if before != Some(metadata) {
            topics.extend(ConsumerProtocolSubscription::decode(&metadata.0).ok()?.topics);
            before = Some(metadata);
        }
    }
    Some(topics)
}

/// Requests a job that resolves the group's regular expressions, if one is new, topics were
/// created, or the last job is long ago.
pub fn schedule_regex_refresh(draft: &mut Draft, before: &RegexSnapshot, unresolved: bool) {
    let (image, c) = (draft.context.metadata, &draft.context);
    let Some(g) = draft.group() else { return };
    let now = c.now_ms;
    let last = c.regexes_at.filter(|_| before.resolved > 0);
    if g.regex_subscribers.is_empty()
        || c.resolving
        || last.is_some_and(|at| now <= at + regexes::REFRESH_MIN_MS)
    {
        return;
    }
    let is_due = unresolved
        || g.regex_subscribers.len() != before.resolved
        || before.revision < image.topics_made_at
        || last.is_some_and(|at| now > at + regexes::REFRESH_MS);
    if is_due {
        draft.regexes_to_resolve = Some(g.regex_subscribers.keys().cloned().collect());
    }
}

/// Records the topics that a job found for the regular expressions still in use.
pub fn apply_resolved_regexes(
    draft: &mut Draft,
    group: &GroupId,
    revision: u64,
    found: &BTreeMap<String, BTreeSet<TopicName>>,
) {
    let mut changed = false;
    for (regex, topics) in found {
        let Some(g) = draft.group() else { return };
        if g.members_with_regex(regex) == 0 {
            continue;
        }
        let before = g.regexes.get(regex);
        changed |= before.map_or(!topics.is_empty(), |b| b.topics != *topics);
        let resolved = ResolvedRegex { topics: topics.clone(), revision };
        if before != Some(&resolved) {
            draft.add_record(Record::Regex { regex: regex.clone(), resolved: Some(resolved) });
        }
    }
    // A member that changed its expression may have left topics that no member subscribes to.
    let image = draft.context.metadata;
    changed |= !draft.image_is_behind()
        && draft.group().is_some_and(|g| topic_metadata(image, &g.subscribed_topics()) != g.topics);
    if changed {
        draft.bump_epoch("subscription", "the regular expressions match other topics".into(), None);
        refresh_metadata(draft, group, Bump::Done);
    } else if draft.group().is_some_and(|g| g.members.values().any(|m| m.classic.is_some())) {
        conversion::bump_if_unassigned(draft, false);
    }
    if draft.group().is_some_and(Group::has_conforming) {
        update_target(draft);
    }
}

/// A static member returns: the new process receives the partitions of its place under new tokens.
pub fn replace_static_member(
    draft: &mut Draft,
    group: &GroupId,
    old: &MemberId,
    new: &MemberId,
    incarnation: Incarnation,
) {
    let Some(m) = draft.group().and_then(|g| g.members.get(old)) else { return };
    let revision = AssignmentRevision(draft.next_token(0));
    let tokens = m
        .assigned
        .keys()
        .enumerate()
        .map(|(i, p)| (p.clone(), FencingToken(draft.next_token(1 + i as u64))))
        .collect();
    let metadata = draft.context.metadata;
    let session_ms = match m.conforming() {
        true => metadata.config_of(group).session_timeout_ms,
        false => metadata.kafka_session_ms(group),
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
        "returned",
        format!("{new} returned in the place of {old}"),
        Some(new),
        Vec::new(),
    );
}
