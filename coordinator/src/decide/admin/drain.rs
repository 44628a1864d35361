//! Draining: a member hands its partitions over while it runs, so that none is without an owner when
//! its process stops.
//!
//! The drain ends with the process: another incarnation of the member is not drained.

use super::pause::{require_consumer_group, require_no_pause};
use crate::{
    command::*,
    decide::{errors::*, metadata::start_rebalance, target::update_target},
    draft::Draft,
    records::Record,
    types::{history::list_members, history_kind::HistoryKind, ids::*, state::Group},
};
use std::collections::BTreeSet;

pub fn drain(draft: &mut Draft, group: &GroupId, drain: &Drain) -> Result<Response, GroupError> {
    let g = require_consumer_group(draft, group, "a member cannot hand partitions over")?;
    let members = select_members(g, &drain.members, ("racks", &drain.racks))?;
    require_no_pause(draft, g)?;
    require_current_metadata(draft)?;
    let changes = |m: &&MemberId| g.members.get(m).is_some_and(|m| m.draining != drain.draining);
    let changed: Vec<MemberId> = members.iter().filter(changes).cloned().collect();
    if let Some(first) = changed.first().cloned() {
        let action = if drain.draining { "drains" } else { "no longer drains" };
        let cause = format!("{} {action} {}", draft.administrator(), list_members(&changed));
        draft.add_record(Record::Draining { members: changed, draining: drain.draining });
        start_rebalance(draft, group, HistoryKind::Draining, cause, Some(&first));
        update_target(draft);
    }
    Ok(Response::Drained { members })
}

/// The members with these ids and those in these racks. `field` names the request field that
/// holds the racks, for error messages.
pub fn select_members(
    group: &Group,
    ids: &BTreeSet<MemberId>,
    (field, racks): (&str, &BTreeSet<String>),
) -> Result<Vec<MemberId>, GroupError> {
    if let Some(member) = ids.iter().find(|m| !group.members.contains_key(*m)) {
        return Err(unknown_member(member));
    }
    let used: BTreeSet<&String> = group.members.values().filter_map(|m| m.rack.as_ref()).collect();
    if let Some(rack) = racks.iter().find(|r| !used.contains(r)) {
        return invalid(field, format!("no member of the group is in rack {rack}"));
    }
    let in_rack = |rack: &Option<String>| rack.as_ref().is_some_and(|r| racks.contains(r));
    let selected = group.members.iter().filter(|(id, m)| ids.contains(*id) || in_rack(&m.rack));
    Ok(selected.map(|(id, _)| id.clone()).collect())
}
