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
use baton_api_types::{GroupState, GroupView, SettingList};
use baton_client::http::Method;
use serde_json::{Value, json};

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
        _ => Some(format!("Delete {} and their offsets in Baton?", count(groups.len(), "group"))),
    };
    if let Some(question) = question.filter(|_| !yes)
        && !confirm(&question)?
    {
        return declined(api);
    }
    let query = match (force, keys) {
        (true, _) => "?force=true",
        (false, true) => "?keys=true",
        (false, false) => "",
    };
    let (mut exit, mut results) = (Exit::Success, Vec::new());
    for group in groups {
        match delete(api, group, query) {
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
    let g: GroupView = api.get(&path(group, ""))?;
    let keys = g.keys.map(|n| format!(", its {}", count(n as usize, "key"))).unwrap_or_default();
    let asks = g.state == GroupState::Empty && (with_keys || g.keys.is_none());
    Ok(asks.then(|| match has_kafka_offsets(api, group) {
        true => format!("Delete {group} ({})? Its {STAY}.", word(g.state)),
        false => format!("Delete {group} ({}){keys} and its offsets?", word(g.state)),
    }))
}

fn has_kafka_offsets(api: &Api, group: &str) -> bool {
    let view = lag::read(api, group).ok().flatten();
    view.is_some_and(|v| !v.partitions.is_empty() || v.total.is_some_and(|t| t.problem.is_some()))
}

fn delete(api: &Api, group: &str, query: &str) -> Result<Value, Failure> {
    let rest = if has_kafka_offsets(api, group) { format!("; its {STAY}") } else { String::new() };
    api.send(Method::DELETE, &path(group, query))?;
    if !api.json {
        print(&format!("deleted {group}{rest}"));
    }
    note_remaining_settings(api, group);
    Ok(json!({"group": group, "deleted": true}))
}

/// Settings outlive their group, and some of them permit a second owner.
fn note_remaining_settings(api: &Api, group: &str) {
    // The deletion has succeeded even if this read fails.
    let Ok(SettingList { settings }) = api.get(&path(group, "/settings")) else { return };
    let remaining = settings.iter().filter(|setting| setting.value.is_some());
    let names: Vec<&str> = remaining.map(|setting| setting.name.as_str()).collect();
    if !names.is_empty() {
        print_error(&format!(
            "note: these settings remain, and apply to a new group with the same name: {}. To \
             remove one, run {}",
            names.join(", "),
            suggest("group config --unset NAME", &[group]),
        ));
    }
}
