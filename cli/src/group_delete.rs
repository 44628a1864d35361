//! `baton group delete`.

use crate::{
    api::{Api, Exit, Failure, print_json},
    group_list::{path, word},
    lag,
    output::{count, print, print_error},
    question::confirm,
    report::declined,
    text::{printable, suggest},
};
use baton_api_types::{
    AssignmentResponse, GroupState, GroupView, OwnerState, SESSION_TIMEOUT_SETTING, SettingList,
    code,
};
use baton_client::http::Method;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const STAY: &str = "offsets stay in Kafka, where `kafka-consumer-groups --delete` removes them";

/// Asks once. A group that cannot be deleted does not keep the others from being deleted.
pub fn run(
    api: &Api,
    groups: &[String],
    keys: bool,
    force: bool,
    yes: bool,
) -> Result<Exit, Failure> {
    let question = match groups {
        [group] => question(api, group, keys || force)?,
        _ => Some({
            let groups = count(groups.len(), "group");
            format!("Delete {groups} with their settings, and their offsets in Baton?")
        }),
    };
    if let Some(question) = question.filter(|_| !yes)
        && !confirm(&question)?
    {
        return declined(api);
    }
    let (mut exit, mut results) = (Exit::Success, Vec::new());
    for group in groups {
        match delete(api, group, keys, force) {
            Ok(result) => results.push(result),
            Err(e) if groups.len() == 1 || e.exit == Exit::NoQuorum => return Err(e),
            Err(e) => {
                print_error(&printable(&format!("{group}: {e}")));
                results.push(json!({"group": group, "deleted": false}));
                exit = Exit::Failed;
            }
        }
    }
    match &results[..] {
        _ if !api.json => {}
        [only] => print_json(only),
        all => print_json(&all),
    }
    Ok(exit)
}

/// None if the group has members: the node refuses then, unless they have all left temporarily.
/// Without `with_keys` it also refuses a group with keys.
fn question(api: &Api, group: &str, with_keys: bool) -> Result<Option<String>, Failure> {
    let g: GroupView = match api.get(&path(group, "")) {
        Err(e) if e.exit == Exit::NotFound && !own_settings(api, group)?.is_empty() => {
            return Ok(Some(format!("Only the settings of {group} remain. Delete them?")));
        }
        found => found?,
    };
    let keys = g.keys.map(|n| format!(", its {}", count(n as usize, "key"))).unwrap_or_default();
    let asks = g.state == GroupState::Empty && (with_keys || g.keys.is_none());
    Ok(asks.then(|| match has_kafka_offsets(api, group) {
        true => format!("Delete {group} ({}) and its settings? Its {STAY}.", word(g.state)),
        false => format!("Delete {group} ({}){keys}, its settings and its offsets?", word(g.state)),
    }))
}

fn has_kafka_offsets(api: &Api, group: &str) -> bool {
    let view = lag::read(api, group).ok().flatten();
    view.is_some_and(|v| !v.partitions.is_empty() || v.total.is_some_and(|t| t.problem.is_some()))
}

fn delete(api: &Api, group: &str, keys: bool, force: bool) -> Result<Value, Failure> {
    let rest = if has_kafka_offsets(api, group) { format!("; its {STAY}") } else { String::new() };
    let mut settings = own_settings(api, group)?;
    let (text, has_skipped_hold) = match delete_group(api, group, keys, force) {
        Ok(has_skipped_hold) => (format!("deleted {group}{rest}"), has_skipped_hold),
        Err(e) if e.exit == Exit::NotFound && !settings.is_empty() => {
            (format!("deleted the settings of {group}"), false)
        }
        Err(e) => return Err(e),
    };
    // A restore must still wait for the lease of the member that may be running (`safety.md` 16).
    let keeps_session = has_skipped_hold && settings.remove(SESSION_TIMEOUT_SETTING);
    reset_settings(api, group, &settings)?;
    if !api.json {
        print(&text);
    }
    if keeps_session {
        print_error(&format!(
            "note: {SESSION_TIMEOUT_SETTING} stays, because a removed member may still have a lease \
             of that length. Once it has expired, run {}",
            suggest("group delete", &[group]),
        ));
    }
    Ok(json!({"group": group, "deleted": true, "session_timeout_kept": keeps_session}))
}

/// Returns whether it has skipped a hold. To find out, it uses force only after a refusal.
fn delete_group(api: &Api, group: &str, keys: bool, force: bool) -> Result<bool, Failure> {
    let query = if keys || force { "?keys=true" } else { "" };
    let Err(refusal) = api.send(Method::DELETE, &path(group, query)) else { return Ok(false) };
    let has_holds = match refusal.code.as_deref().filter(|_| force) {
        Some(code::GROUP_DRAINING) => true,
        // Force also deletes a group whose members have all left temporarily.
        Some(code::NON_EMPTY_GROUP) => {
            let assignment: AssignmentResponse = api.get(&path(group, "/assignment"))?;
            assignment.partitions.iter().any(|p| p.state == OwnerState::Held)
        }
        _ => return Err(refusal),
    };
    api.send(Method::DELETE, &path(group, "?force=true"))?;
    Ok(has_holds)
}

/// The names of the settings that differ from the defaults. The group need not exist.
fn own_settings(api: &Api, group: &str) -> Result<BTreeSet<String>, Failure> {
    let SettingList { settings } = api.get(&path(group, "/settings"))?;
    Ok(settings.into_iter().filter(|s| s.value.is_some()).map(|s| s.name).collect())
}

/// The request has a ticket, so it cannot reset the settings of a new group after it has failed.
fn reset_settings(api: &Api, group: &str, names: &BTreeSet<String>) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let patch: Map<String, Value> = names.iter().map(|name| (name.clone(), Value::Null)).collect();
    api.call(Method::PATCH, &path(group, "/config"), Some(&patch)).map(drop).map_err(|e| {
        let message = format!("{} is deleted, but its settings may remain: {e}", printable(group));
        Failure { message, ..e }
    })
}
