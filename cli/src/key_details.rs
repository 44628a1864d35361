//! Reads keys with their owners, stalls and suspensions.

use crate::{
    api::{Api, Failure},
    group_list::path,
};
use baton_api_types::{KeyDetails, Page, code};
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
    let mut keys = match api.get_all(&path(group, "/keys"), &query) {
        Err(e) if may_lack_filter(&e) => read_all(api, group, prefix)?,
        keys => keys?,
    };
    keys.retain(|k| k.suspended.is_some());
    Ok(keys)
}

/// Reads a group's description or assignment. With `key`, the response may omit the other keys.
pub fn read_about<T: DeserializeOwned>(
    api: &Api,
    path: &str,
    key: Option<&str>,
) -> Result<T, Failure> {
    let Some(key) = key else { return api.get(path) };
    match api.get(&format!("{path}?key={}", escape(key))) {
        Err(e) if may_lack_filter(&e) => api.get(path),
        result => result,
    }
}

/// Baton 0.8 refuses the filters above.
fn may_lack_filter(failure: &Failure) -> bool {
    failure.code.as_deref() == Some(code::INVALID_FIELD)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Connection, Format, Security, tests::serve};
    use baton_api_types::Problem;
    use serde_json::{Value, json};

    #[test]
    fn a_node_without_the_filters_is_asked_for_everything() {
        let servers = vec![serve(|path| {
            if path.contains("key=") || path.contains("suspended=") {
                return (
                    400,
                    json!(Problem::new(code::INVALID_FIELD, "unknown field")).to_string(),
                );
            }
            let working = json!({"key": "a", "partition": 0, "weight": 1, "state": "free"});
            let mut suspended = working.clone();
            suspended["suspended"] =
                json!({"cause": "operator", "reason": "", "at_ms": 1, "trial": false});
            (200, json!({"items": [working, suspended]}).to_string())
        })];
        let connection =
            Connection { servers, security: Security::default(), output: Format::Json };
        let api = Api::new(connection).unwrap();
        assert_eq!(read_suspended(&api, "g", None).unwrap().len(), 1);
        assert!(read_about::<Value>(&api, "/v1/groups/g", Some("a")).is_ok());
    }
}
