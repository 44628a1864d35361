//! `baton keys`.

mod describe;
mod input;
mod list;
mod removed;

use crate::{
    api::{Api, Exit, Failure, parse},
    group_list::path,
    key_details,
    key_list::ListOptions,
    output::{count, key_names, list_names, print, print_error},
    report::{done, note},
    text::{printable, suggest},
};
use baton_api_types::{
    GroupView, HistoryResponse, KeysChangeDetails, KeysPatch, KeysRequest, NewKey, SetKeysQuery,
    code,
};
use baton_client::http::Method;
use clap::ArgAction;
use serde::Serialize;
use serde_json::json;
use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait for the old owner of a key. It exceeds the default rebalance timeout plus a session.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Add keys, or change their values, pools and weights; creates the group if needed
    Add {
        /// The group id
        group: String,
        /// The key names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        details: Details,
        /// Allow moving a working key to a pool without members, and restoring a removed key with
        /// another value
        #[arg(long)]
        force: bool,
        /// Only show what would change, and exit as the real run would
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        restore: Restore,
    },
    /// Remove keys; for a day, `add` brings them back with their offsets, values and pools
    Remove {
        /// The group id
        group: String,
        /// The key names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Stop the work on keys until they are resumed; they keep their offsets and weights
    Suspend {
        /// The group id
        group: String,
        /// The key names, at most 1,000
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Why the keys are suspended, for other operators
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Wait until their owners have stopped
        #[arg(long)]
        wait: bool,
    },
    /// Assign suspended keys again
    Resume {
        /// The group id
        group: String,
        /// The key names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// List keys with their owners, and whether they are loading, failing or suspended
    List {
        /// The group id
        group: String,
        /// Only keys with this prefix
        #[arg(long)]
        prefix: Option<String>,
        /// Only suspended keys
        #[arg(long)]
        suspended: bool,
        /// List the removed keys that can still be restored instead
        #[arg(long, conflicts_with = "suspended")]
        removed: bool,
    },
    /// Show a key's state, last error, owner, offset, load and history
    Describe {
        /// The group id
        group: String,
        /// The key name
        key: String,
    },
    /// Replace all keys with the names in a file
    ///
    /// Keys that remain keep their owners and offsets, and the values, pools and weights that the
    /// list omits. An empty cell or JSON's null resets them. Blank lines and duplicates are
    /// skipped. The file has one name per line, a psql table, a JSON array or CSV, in UTF-8 or in
    /// UTF-16 with a byte order mark. In plain lines, spaces, commas and quotes are part of the name.
    /// Without --format, lines that look like CSV, JSON, comments or other markup are refused,
    /// unless the group already has such keys.
    Set {
        /// The group id
        group: String,
        /// The file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        list: ListOptions,
        /// Allow removing more than half of the keys or changing their values, moving a working key
        /// to a pool without members, and restoring a removed key with another value
        #[arg(long)]
        force: bool,
        /// Only show what would change, and exit as the real run would
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        restore: Restore,
    },
}

#[derive(clap::Args, Debug)]
pub struct Details {
    /// Configuration for each key's owner, at most 1 KiB; a change restarts the key, and ''
    /// removes the value
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    value: Option<String>,
    /// Give the keys only to workers that serve this pool
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// Load of each key relative to the others, for the `weighted` and `load` assignors
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
}

#[derive(clap::Args, Debug)]
pub struct Restore {
    /// Give keys that were removed within the last day their offsets, values, pools, weights and
    /// suspensions back; with false, they start fresh once their last owners have released them
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    restore: bool,
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Add { group, names, details, force, dry_run, restore: Restore { restore } } => {
            add(api, &group, names, details, SetKeysQuery { force, dry_run, restore })
        }
        Command::Remove { group, names } => remove(api, &group, names),
        Command::Suspend { group, names, reason, wait } => {
            suspend(api, &group, names, reason, wait)
        }
        Command::Resume { group, names } => resume(api, &group, names),
        Command::List { group, prefix, removed: true, .. } => {
            removed::list(api, &group, prefix.as_deref())
        }
        Command::List { group, prefix, suspended, .. } => {
            list::run(api, &group, prefix.as_deref(), suspended)
        }
        Command::Describe { group, key } => describe::run(api, &group, &key),
        Command::Set { group, file, list, force, dry_run, restore: Restore { restore } } => set(
            api,
            &group,
            input::read(api, &group, &file, &list)?,
            SetKeysQuery { force, dry_run, restore },
        ),
    }
}

/// Sends a change. Retries it while a key that is to start fresh still has its old owner.
fn change(
    api: &Api,
    method: Method,
    path: &str,
    body: &impl Serialize,
) -> Result<KeysChangeDetails, Failure> {
    let end = Instant::now() + RELEASE_TIMEOUT;
    let mut noted = String::new();
    loop {
        let refusal = match api.call_slowly(method.clone(), path, body) {
            Err(e) if e.code.as_deref() == Some(code::KEY_NOT_RELEASED) => e,
            result => return parse(&result?),
        };
        if Instant::now() >= end {
            let waited = RELEASE_TIMEOUT.as_secs();
            let message = format!("nothing was changed, because after {waited} s {refusal}");
            return Err(Failure { message, ..refusal });
        }
        if refusal.message != noted {
            note(api, &format!("waiting to start fresh: {refusal}"));
            noted = refusal.message;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Prints what a dry run would change with `--force`, and fails as the real run would.
fn refuse(
    api: &Api,
    group: &str,
    changed: &KeysChangeDetails,
    code: &str,
    reason: &str,
) -> Result<Exit, Failure> {
    // With JSON, a command that fails prints only its error.
    if !api.json {
        print_notes(group, changed, true);
        print(&describe(group, changed, true));
    }
    let message = format!("{}, so this needs --force", printable(reason));
    Err(Failure { code: Some(code.into()), ..Failure::new(message) })
}

fn add(
    api: &Api,
    group: &str,
    names: Vec<String>,
    Details { value, pool, weight }: Details,
    SetKeysQuery { force, dry_run, restore }: SetKeysQuery,
) -> Result<Exit, Failure> {
    let new_key = |key| NewKey { key, weight, value: value.clone(), pool: pool.clone() };
    let patch = KeysPatch { add: names.into_iter().map(new_key).collect(), ..KeysPatch::default() };
    let query = format!("/keys?restore={restore}&force={force}&dry_run={dry_run}");
    let changed = change(api, Method::PATCH, &path(group, &query), &patch)?;
    if let Some(reason) = &changed.needs_force {
        return refuse(api, group, &changed, code::FORCE_REQUIRED, reason);
    }
    print_notes(group, &changed, dry_run);
    let is_weighted = || {
        api.get::<GroupView>(&path(group, ""))
            .is_ok_and(|g| ["weighted", "load"].contains(&&*g.assignor))
    };
    if weight.is_some() && !is_weighted() {
        print_error(
            "note: only the `weighted` and `load` assignors use weights; workers choose with the \
             `assignor` option",
        );
    }
    done(api, &changed, &describe(group, &changed, dry_run))
}

fn remove(api: &Api, group: &str, names: Vec<String>) -> Result<Exit, Failure> {
    let mut unknown: BTreeSet<String> = names.iter().cloned().collect();
    let unique = unknown.len();
    let patch = KeysPatch { remove: names, ..KeysPatch::default() };
    let changed = change(api, Method::PATCH, &path(group, "/keys"), &patch)?;
    print_notes(group, &changed, false);
    if changed.change.count == 0 && changed.change.removed_count == 0 {
        warn_if_group_is_unknown(api, group);
    }
    let unknown_count = unique.saturating_sub(changed.change.removed_count as usize);
    for name in &changed.change.removed {
        unknown.remove(name);
    }
    // The response names only the first of very many keys.
    if unknown.len() != unknown_count {
        unknown.clear();
    }
    let mut text = describe(group, &changed, false);
    if unknown_count > 0 {
        let names = key_names(unknown.iter().map(String::as_str), unknown_count);
        text += &format!("\nnot among its keys: {names}");
    }
    let mut json = json!(changed);
    (json["unknown"], json["unknown_count"]) = (json!(unknown), json!(unknown_count));
    done(api, &json, &text)
}

/// Removing a key from a group that does not exist succeeds, which would hide a misspelled name.
fn warn_if_group_is_unknown(api: &Api, group: &str) {
    if api.get::<GroupView>(&path(group, "")).is_err_and(|e| e.exit == Exit::NotFound) {
        let group = printable(group);
        print_error(&format!("warning: group {group} does not exist; see `baton group list`"));
    }
}

fn suspend(
    api: &Api,
    group: &str,
    names: Vec<String>,
    reason: Option<String>,
    wait: bool,
) -> Result<Exit, Failure> {
    let patch = KeysPatch { suspend: names, reason, ..KeysPatch::default() };
    let changed = change(api, Method::PATCH, &path(group, "/keys"), &patch)?;
    if wait {
        patch.suspend.iter().try_for_each(|name| wait_until_free(api, group, name))?;
        warn_if_unconfirmed(api, group)?;
    }
    let text = match &changed.suspended[..] {
        [] => format!("no change, already suspended: {}", list_names(&patch.suspend)),
        names => format!("suspended {}: {}", count(names.len(), "key"), list_names(names)),
    };
    done(api, &changed, &text)
}

/// Waits until a suspended key has neither an owner nor a hold.
fn wait_until_free(api: &Api, group: &str, name: &str) -> Result<(), Failure> {
    let (shown, mut is_noted) = (printable(name), false);
    while let Some(k) = key_details::find(api, group, name)?.filter(|k| k.suspended.is_some()) {
        let Some(owner) = k.view.member_id else { return Ok(()) };
        if !std::mem::replace(&mut is_noted, true) {
            note(api, &format!("waiting for {owner} to release {shown}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let history = suggest("group history", &[group]);
    Err(Failure::new(format!("{shown} was resumed or removed meanwhile; {history} shows by whom")))
}

/// A key also becomes free when the lease of a hung or frozen owner expires.
fn warn_if_unconfirmed(api: &Api, group: &str) -> Result<(), Failure> {
    let history: HistoryResponse = api.get_slowly(&path(group, "/history"))?;
    let mut since = history.records.iter().rev().take_while(|r| r.kind != "keys_suspended");
    let kinds = ["taken", "fenced", "expired", "takeover", "removed"];
    if let Some(record) = since.find(|r| kinds.contains(&r.kind.as_str())) {
        let cause = printable(&record.cause);
        print_error(&format!("warning: a handler may still be running, without a lease: {cause}"));
    }
    Ok(())
}

fn resume(api: &Api, group: &str, names: Vec<String>) -> Result<Exit, Failure> {
    let patch = KeysPatch { resume: names, ..KeysPatch::default() };
    let changed = change(api, Method::PATCH, &path(group, "/keys"), &patch)?;
    let names = changed.resumed.iter().map(String::as_str);
    let text = match changed.resumed_count.unwrap_or(0) as usize {
        0 => format!("no change, not suspended: {}", list_names(&patch.resume)),
        total => format!("resumed {}: {}", count(total, "key"), key_names(names, total)),
    };
    done(api, &changed, &text)
}

fn set(
    api: &Api,
    group: &str,
    keys: Vec<NewKey>,
    SetKeysQuery { force, dry_run, restore }: SetKeysQuery,
) -> Result<Exit, Failure> {
    let request = KeysRequest { keys: keys.into_iter().map(Into::into).collect() };
    if request.keys.is_empty() {
        print_error("warning: the input has no names. Did the command that produces it fail?");
    }
    let path = path(group, &format!("/keys?force={force}&dry_run={dry_run}&restore={restore}"));
    let changed = change(api, Method::PUT, &path, &request)?;
    let c = &changed.change;
    let before = c.count + c.removed_count - c.added_count;
    if dry_run && !force && 2 * c.removed_count > before {
        let reason = format!("the list removes {} of {before} keys", c.removed_count);
        return refuse(api, group, &changed, code::TOO_MANY_KEYS_REMOVED, &reason);
    }
    if let Some(reason) = &changed.needs_force {
        return refuse(api, group, &changed, code::FORCE_REQUIRED, reason);
    }
    print_notes(group, &changed, dry_run);
    done(api, &changed, &describe(group, &changed, dry_run))
}

fn print_notes(group: &str, changed: &KeysChangeDetails, dry_run: bool) {
    removed::print_notes(group, changed, dry_run);
    if !changed.unserved_pools.is_empty() {
        print_error(&format!(
            "note: new keys do not run until a worker serves their pool. No worker serves {}",
            list_names(&changed.unserved_pools)
        ));
    }
}

fn describe(group: &str, changed: &KeysChangeDetails, dry_run: bool) -> String {
    let (c, mut lines) = (&changed.change, Vec::new());
    for (past, planned, names, total) in [
        ("added", "would add", &c.added, c.added_count),
        ("removed", "would remove", &c.removed, c.removed_count),
        ("reweighted", "would reweight", &c.reweighted, c.reweighted_count),
        (
            "changed the value of",
            "would change the value of",
            &changed.changed,
            changed.changed_count.unwrap_or(0),
        ),
        (
            "changed the pool of",
            "would change the pool of",
            &changed.moved,
            changed.moved_count.unwrap_or(0),
        ),
    ] {
        if total > 0 {
            let verb = if dry_run { planned } else { past };
            let names = key_names(names.iter().map(String::as_str), total as usize);
            lines.push(format!("{verb} {}: {names}", count(total as usize, "key")));
        }
    }
    let verb = if dry_run { "would restore" } else { "restored" };
    lines.extend(changed.restored.iter().map(|keys| format!("{verb} {}", removed::describe(keys))));
    let unchanged = if lines.is_empty() { "no change: " } else { "" };
    let (group, has) = (printable(group), if dry_run { "would have" } else { "has" });
    lines.push(format!("{unchanged}{group} {has} {}", count(c.count as usize, "key")));
    lines.join("\n")
}
