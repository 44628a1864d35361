//! Refuses to let a key inherit a past that its sender does not want (`safety.md` 42).
//!
//! A name that returns is either the same key again, as after a truncated list, or another key with
//! the same name, such as a new customer. Only the first may continue at the old offset.

use super::{key_options::stated_value, removed_keys};
use crate::{
    command::{GroupError, KeysChange},
    types::{ids::*, keys::key_partition, state::Group},
};

/// The owner can release the key at any moment, so clients ask again soon.
const RETRY_MS: u64 = 250;
/// The bytes of names in a refusal. The API shortens a text above 2,000 bytes.
const NAMES_MAX: usize = 1_200;

/// Refuses to restore a key that states another value, if it has an offset or can still get one.
pub fn check_values(group: &Group, change: &KeysChange) -> Result<(), GroupError> {
    if !change.restores || change.force {
        return Ok(());
    }
    let is_another_key = |name: &&KeyName| {
        removed_keys::find(group, name).is_some_and(|removed| {
            let old = removed.value.as_ref().map_or("", KeyValue::as_str);
            stated_value(change, name, old).is_some_and(|new| new.as_str() != old)
                && (removed.offset.is_some() || remaining_owner(group, name).is_some())
        })
    };
    let names: Vec<&KeyName> = change.values.keys().filter(is_another_key).collect();
    let reason = match names[..] {
        [] => return Ok(()),
        [name] => format!(
            "the removed key \"{name}\" returns with another value, but would continue at its old \
             offset"
        ),
        _ => format!(
            "the removed keys {} return with other values, but would continue at their old offsets",
            quote_names(&names)
        ),
    };
    Err(GroupError::ForceRequired { reason, restores_other_value: true })
}

/// Refuses a fresh start while the previous owner can still commit under the key's name. A dry run
/// shows what happens after the release.
pub fn check_released(group: &Group, change: &KeysChange) -> Result<(), GroupError> {
    if change.restores || change.dry_run {
        return Ok(());
    }
    let mut owned = change.add.keys().filter_map(|key| Some((key, remaining_owner(group, key)?)));
    let Some((key, owner)) = owned.next() else { return Ok(()) };
    let others = match owned.count() {
        0 => String::new(),
        more => format!(" (and {more} more still have owners)"),
    };
    let reason = format!("{owner} has not released the removed key \"{key}\"{others}");
    Err(GroupError::MayBeAlive { reason, remaining_ms: RETRY_MS, owns_removed_key: true })
}

/// The member that has not released this removed key yet, or for which it is held.
fn remaining_owner<'a>(group: &'a Group, name: &KeyName) -> Option<&'a MemberId> {
    let (number, _) = group.keys.as_ref()?.find(name).filter(|(_, key)| key.is_removed)?;
    Some(&group.owners.get(&key_partition(number))?.member)
}

/// Lists as many names as fit, because the sender has to decide about each of them.
fn quote_names(names: &[&KeyName]) -> String {
    let mut text = String::new();
    for (shown, name) in names.iter().enumerate() {
        if text.len() > NAMES_MAX {
            return format!("{text} and {} more", names.len() - shown);
        }
        text += &format!("{}\"{name}\"", if shown == 0 { "" } else { ", " });
    }
    text
}
