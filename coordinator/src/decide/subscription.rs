//! Changes of a member's metadata, and subscriptions by regular expression. Members of all
//! protocols use these functions.

use super::{
    conversion,
    metadata::start_rebalance,
    regexes,
    target::{assignor_changed, update_target, used_assignor},
    topics::current_topics,
};
use crate::{
    command::GroupError,
    draft::Draft,
    records::*,
    types::{
        config::Limits, history_kind::HistoryKind, ids::*, state::*, streams::StreamsMetadata,
        upcoming::Profile,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// What a request of any protocol states about its member. None: unchanged.
#[derive(Default)]
pub struct MetadataUpdate {
    pub subscribed: Option<BTreeSet<TopicName>>,
    /// An empty expression removes it.
    pub regex: Option<String>,
    pub assignor: Option<String>,
    pub rack: Option<String>,
    pub capacity: Option<u32>,
    pub rebalance_timeout_ms: Option<u64>,
    pub client: Option<ClientInfo>,
    pub streams: Option<Box<StreamsMetadata>>,
    pub profile: Option<Profile>,
}

impl MetadataUpdate {
    /// The member's metadata after the request.
    pub fn apply_to(self, before: &MemberMetadata) -> MemberMetadata {
        MemberMetadata {
            subscribed: self.subscribed.unwrap_or_else(|| before.subscribed.clone()),
            regex: self.regex.or_else(|| before.regex.clone()).filter(|r| !r.is_empty()),
            assignor: self.assignor.or_else(|| before.assignor.clone()),
            rack: self.rack.or_else(|| before.rack.clone()),
            capacity: self.capacity.or(before.capacity),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
            client: self.client.unwrap_or_else(|| before.client.clone()),
            stated: before.stated.clone(),
            streams: self.streams.or_else(|| before.streams.clone()),
            profile: self.profile.unwrap_or_else(|| before.profile.clone()),
        }
    }
}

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
    let Some(group) = draft.group() else { return Ok(change) };
    if regex {
        match &now.regex {
            // KAFKA-19899: removing the expression is a change too.
            None => change.bump = true,
            Some(r) if group.members_with_regex(r) == 1 => change.unresolved = true,
            Some(r) => change.bump |= group.regexes.contains_key(r),
        }
    }
    if !change.bump {
        change.preference = changed_preference(group, draft.context.limits, before, now);
        change.bump = change.preference.is_some();
    }
    forget_regex(draft, before.regex.as_ref().filter(|_| regex));
    Ok(change)
}

fn changed_preference(
    group: &Group,
    limits: &Limits,
    before: &MemberMetadata,
    now: &MemberMetadata,
) -> Option<&'static str> {
    if before.assignor != now.assignor && assignor_changed(group, limits) {
        Some("assignor")
    } else if before.capacity.unwrap_or(1) != now.capacity.unwrap_or(1)
        && used_assignor(group, limits).uses_loads()
    {
        Some("capacity")
    } else if before.rack != now.rack
        && (used_assignor(group, limits).uses_zones() || group.config.standby_replicas > 0)
    {
        Some("rack")
    } else if before.profile != now.profile {
        Some("options")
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

/// Requests a job that resolves the group's regular expressions, if one is new, topics were
/// created, or the last job ran long ago.
pub fn schedule_regex_refresh(draft: &mut Draft, before: &RegexSnapshot, unresolved: bool) {
    let (image, c) = (draft.context.metadata, &draft.context);
    let Some(group) = draft.group() else { return };
    let now = c.now_ms;
    let last = c.regexes_at.filter(|_| before.resolved > 0);
    if group.regex_subscribers.is_empty()
        || c.resolving
        || last.is_some_and(|at| now <= at + regexes::REFRESH_MIN_MS)
    {
        return;
    }
    let is_due = unresolved
        || group.regex_subscribers.len() != before.resolved
        || before.revision < image.topics_made_at
        || last.is_some_and(|at| now > at + regexes::REFRESH_MS);
    if is_due {
        draft.regexes_to_resolve = Some(group.regex_subscribers.keys().cloned().collect());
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
        && draft.group().is_some_and(|g| current_topics(g, image) != g.topics);
    if changed {
        let cause = "the regular expressions match other topics".into();
        start_rebalance(draft, group, HistoryKind::Subscription, cause, None);
    } else if draft.group().is_some_and(|g| g.members.values().any(|m| m.is_classic())) {
        conversion::bump_if_unassigned(draft, false);
    }
    if draft.group().is_some_and(Group::has_http_members) {
        update_target(draft);
    }
}
