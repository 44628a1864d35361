//! `baton keys list`.

use crate::{
    api::{Api, Exit, Failure, print_json},
    key_details::{self, short_value},
    output::{print, table},
    stalls,
    text::printable,
};
use baton_api_types::{KeyDetails, OwnerState};

pub fn run(api: &Api, group: &str, prefix: Option<&str>, suspended: bool) -> Result<Exit, Failure> {
    let keys = match suspended {
        true => key_details::read_suspended(api, group, prefix)?,
        false => key_details::read_all(api, group, prefix)?,
    };
    if api.json {
        print_json(&keys);
    } else if keys.is_empty() {
        let such = if prefix.is_some() { " with this prefix" } else { "" };
        let kind = if suspended { "suspended " } else { "" };
        print(&format!("{} has no {kind}keys{such}", printable(group)));
    } else {
        let default_pool = if keys.iter().any(|k| k.pool.is_some()) { "default" } else { "" };
        let rows: Vec<Vec<String>> = keys.into_iter().map(|k| row(k, default_pool)).collect();
        let header = ["KEY", "POOL", "OWNER", "ADDRESS", "WEIGHT", "OFFSET", "VALUE", "STATE"];
        print(&table(&header, &rows));
    }
    Ok(Exit::Success)
}

fn row(details: KeyDetails, default_pool: &str) -> Vec<String> {
    let KeyDetails { view: k, stall, suspended, value, value_masked, pool } = details;
    let ownership = match k.state {
        OwnerState::Assigned | OwnerState::Free => None,
        OwnerState::PendingRevocation => Some("pending revocation"),
        OwnerState::Held => Some("held"),
    };
    let stall = stall.map(|s| {
        let state = if s.error.is_some() { "failing" } else { "loading" };
        format!("{state} {}", stalls::describe_stall(&s))
    });
    let states = [
        ownership.map(String::from),
        stall,
        suspended.map(|s| format!("suspended {}", stalls::describe_suspension(&s))),
    ];
    vec![
        k.key,
        pool.unwrap_or_else(|| default_pool.into()),
        k.member_id.unwrap_or_else(|| "-".into()),
        k.address.unwrap_or_else(|| "-".into()),
        k.weight.to_string(),
        k.offset.map_or("-".into(), |offset| offset.to_string()),
        value.map(|value| short_value(value, value_masked)).unwrap_or_default(),
        states.into_iter().flatten().collect::<Vec<_>>().join(", "),
    ]
}
