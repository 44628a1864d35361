//! Reads keys with their owners, stalls and suspensions.

use crate::{
    api::{Api, Failure},
    group_list::path,
};
use baton_api_types::{KeyDetails, Page};
use baton_client::http::escape;

pub fn read_all(api: &Api, group: &str, prefix: Option<&str>) -> Result<Vec<KeyDetails>, Failure> {
    let query = prefix.map(|p| format!("prefix={}&", escape(p))).unwrap_or_default();
    api.get_all(&path(group, "/keys"), &query)
}

/// Passes the name as a prefix, because a proxy can rewrite slashes and dots in a path.
pub fn find(api: &Api, group: &str, name: &str) -> Result<Option<KeyDetails>, Failure> {
    let query = format!("/keys?limit=1&prefix={}", escape(name));
    let page: Page<KeyDetails> = api.get(&path(group, &query))?;
    Ok(page.items.into_iter().find(|k| k.view.key == name))
}
