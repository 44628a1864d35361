//! Removed keys that can be restored.

use crate::{
    api::{Api, Exit, Failure},
    group_list::path,
    key_details::short_value,
    output::{count, join_first, print_error, table, time},
    report::done,
    text::{printable, suggest},
};
use baton_api_types::{KeysChangeDetails, RemovedKey, RemovedKeys};
use baton_client::http::escape;

pub fn list(api: &Api, group: &str, prefix: Option<&str>) -> Result<Exit, Failure> {
    let query = prefix.map(|p| format!("prefix={}&", escape(p))).unwrap_or_default();
    let keys: Vec<RemovedKey> = api.get_all(&path(group, "/removed-keys"), &query)?;
    if keys.is_empty() {
        let such = if prefix.is_some() { " with this prefix" } else { "" };
        return done(api, &keys, &format!("{} has no removed keys{such}", printable(group)));
    }
    let default_pool = if keys.iter().any(|k| k.pool.is_some()) { "default" } else { "" };
    let row = |k: &RemovedKey| {
        vec![
            k.key.clone(),
            k.pool.clone().unwrap_or_else(|| default_pool.into()),
            k.weight.to_string(),
            k.offset.map_or("-".into(), |offset| offset.to_string()),
            value_of(k).unwrap_or_default(),
            time(k.removed_at_ms),
        ]
    };
    let rows: Vec<_> = keys.iter().map(row).collect();
    done(api, &keys, &table(&["KEY", "POOL", "WEIGHT", "OFFSET", "VALUE", "REMOVED"], &rows))
}

fn value_of(key: &RemovedKey) -> Option<String> {
    Some(short_value(key.value.clone()?, key.value_masked))
}

pub fn describe(all: &RemovedKeys) -> String {
    let describe = |k: &RemovedKey| {
        let offset = k.offset.map_or("no offset".into(), |offset| format!("offset {offset}"));
        let suspended = if k.suspended { ", suspended" } else { "" };
        let pool = k.pool.as_ref().map(|pool| format!(", pool {pool}")).unwrap_or_default();
        let value = value_of(k).map(|value| format!(", value {value}")).unwrap_or_default();
        printable(&format!("{} ({offset}, weight {}{suspended}{pool}{value})", k.key, k.weight))
    };
    let total = all.count as usize;
    let shown = join_first(all.keys.iter().map(|key| (describe(key), 1)), ", ", total);
    format!("{}: {shown}", count(total, "key"))
}

/// Says what a change has discarded, and how to undo a removal.
pub fn print_notes(group: &str, changed: &KeysChangeDetails, dry_run: bool) {
    if let Some(keys) = &changed.not_restored {
        let verb = if dry_run { "would discard" } else { "has discarded" };
        print_error(&format!("note: --restore=false {verb} the state of {}", describe(keys)));
    }
    let undo = match &changed.change.removed[..] {
        [] => return,
        [name] => suggest("keys add", &[group, name]),
        _ => "`keys add` or `keys set`".into(),
    };
    if !changed.removed_kept {
        print_error(
            "warning: removed keys cannot be restored, because the state budget is nearly used up",
        );
    } else if !dry_run {
        print_error(&format!("note: to undo the removal within a day, run {undo}"));
    }
}
