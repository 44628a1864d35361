//! `baton member remove --dead`.

use crate::{
    api::{Api, Exit, Failure},
    group_list::path,
    report::done,
    text::printable,
    why::silent_members,
};
use baton_api_types::{GroupView, MemberView};
use baton_client::http::{Method, escape};
use serde_json::json;
use std::collections::BTreeMap;

pub fn declare(
    api: &Api,
    group: &str,
    member: &str,
    incarnation: Option<String>,
) -> Result<Exit, Failure> {
    let incarnation = match incarnation {
        Some(incarnation) => incarnation,
        None => find_incarnation(&api.get(&path(group, ""))?, member)?,
    };
    let request =
        format!("/members/{}?dead=true&incarnation={}", escape(member), escape(&incarnation));
    api.send(Method::DELETE, &path(group, &request))?;
    let result =
        json!({"group": group, "member_id": member, "incarnation": incarnation, "removed": true});
    let text = format!(
        "declared {member} (incarnation {incarnation}) dead; it holds nothing in {group} now"
    );
    done(api, &result, &text)
}

/// The one process that the operator can mean. If a removed process and its successor are both
/// silent, only the operator knows which of them has exited.
fn find_incarnation(g: &GroupView, member: &str) -> Result<String, Failure> {
    let mut candidates = BTreeMap::new();
    for hold in g.holds.iter().filter(|h| h.member_id == member) {
        let Some(incarnation) = &hold.incarnation else {
            let message = "--dead needs a cluster that has finished its upgrade to 0.6";
            return Err(Failure::with_exit(Exit::Failed, message));
        };
        candidates.insert(incarnation, "removed");
    }
    if let Some(current) = g.members.iter().find(|m| m.member_id == member)
        && (candidates.is_empty() || silent_members(g).contains(member))
    {
        candidates.insert(&current.incarnation, "the current member");
    }
    let has_instance = |m: &&MemberView| m.instance_id.as_deref() == Some(member);
    if candidates.is_empty()
        && let Some(m) = g.members.iter().find(has_instance)
    {
        let message = format!("{member} is an instance id: name its member, {}", m.member_id);
        return Err(Failure::with_exit(Exit::NotFound, printable(&message)));
    }
    let member = printable(member);
    if candidates.len() > 1 {
        let list: Vec<_> = candidates.iter().map(|(id, state)| format!("{id} ({state})")).collect();
        let message = format!(
            "several processes have used the id {member}: {}. Name the one that has exited with \
             --incarnation",
            list.join(", ")
        );
        return Err(Failure::with_exit(Exit::Failed, message));
    }
    candidates.into_keys().next().cloned().ok_or_else(|| {
        let message = format!("{member} is not a member of {}, and holds nothing", g.group);
        Failure::with_exit(Exit::NotFound, message)
    })
}
