//! Reads keys with their owners, stalls and suspensions, and shows their values.

use crate::{
    api::{Api, Failure},
    group_list::path,
    output::shorten,
};
use baton_api_types::{KeyDetails, Page};
use baton_client::http::escape;
use serde::de::DeserializeOwned;

/// The characters of a value that a table shows.
const VALUE_SHOWN_MAX: usize = 60;

pub fn read_all(api: &Api, group: &str, prefix: Option<&str>) -> Result<Vec<KeyDetails>, Failure> {
    api.get_all(&path(group, "/keys"), &prefix_query(prefix))
}

pub fn read_suspended(
    api: &Api,
    group: &str,
    prefix: Option<&str>,
) -> Result<Vec<KeyDetails>, Failure> {
    let query = prefix_query(prefix) + "suspended=true&";
    api.get_all(&path(group, "/keys"), &query)
}

/// Reads a group's description or assignment. With `key`, the response may omit the other keys.
pub fn read_about<T: DeserializeOwned>(
    api: &Api,
    path: &str,
    key: Option<&str>,
) -> Result<T, Failure> {
    let Some(key) = key else { return api.get(path) };
    api.get(&format!("{path}?key={}", escape(key)))
}

fn prefix_query(prefix: Option<&str>) -> String {
    prefix.map(|p| format!("prefix={}&", escape(p))).unwrap_or_default()
}

/// Passes the name as a prefix, because a proxy can rewrite slashes and dots in a path.
pub fn find(api: &Api, group: &str, name: &str) -> Result<Option<KeyDetails>, Failure> {
    let query = format!("/keys?limit=1&prefix={}", escape(name));
    let page: Page<KeyDetails> = api.get(&path(group, &query))?;
    Ok(page.items.into_iter().next().filter(|k| k.view.key == name))
}

/// A value with a mark if the node has masked a credential in it.
pub fn marked_value(value: String, is_masked: bool) -> String {
    if is_masked { value + " (masked)" } else { value }
}

/// As [`marked_value`], for a table or a list.
pub fn short_value(value: String, is_masked: bool) -> String {
    marked_value(shorten(value, VALUE_SHOWN_MAX), is_masked)
}
