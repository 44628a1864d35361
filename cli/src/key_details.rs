//! Reads keys with their owners, stalls and suspensions.

use crate::{
    api::{Api, Failure},
    group_list::path,
};
use baton_api_types::{KeyDetails, Page};
use baton_client::http::escape;
use serde::de::DeserializeOwned;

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
    Ok(first_with_prefix(api, group, name)?.filter(|k| k.view.key == name))
}

pub fn first_with_prefix(
    api: &Api,
    group: &str,
    prefix: &str,
) -> Result<Option<KeyDetails>, Failure> {
    let query = format!("/keys?limit=1&prefix={}", escape(prefix));
    let page: Page<KeyDetails> = api.get(&path(group, &query))?;
    Ok(page.items.into_iter().next())
}
