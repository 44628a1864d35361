//! `baton member drain` and `baton group drain`.

use crate::{
    api::{Api, Exit, Failure, parse},
    group_list::path,
    output::{count, partitions},
    report::{done, note},
    text::suggest,
    warm,
};
use baton_api_types::{DrainRequest, DrainResponse, GroupState, GroupView, MemberView};
use baton_client::http::{Method, escape};
use serde_json::json;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub fn member(api: &Api, group: &str, member: &str, wait: bool) -> Result<Exit, Failure> {
    let path = path(group, &format!("/members/{}/drain", escape(member)));
    let drained: DrainResponse = parse(&api.call(Method::POST, &path, None::<&()>)?)?;
    report(api, group, &drained.members, wait)
}

pub fn cancel(api: &Api, group: &str, member: &str) -> Result<Exit, Failure> {
    api.send(Method::DELETE, &path(group, &format!("/members/{}/drain", escape(member))))?;
    let json = json!({"group": group, "member_id": member, "draining": false});
    done(api, &json, &format!("{member} can own partitions again"))
}

pub fn rack(api: &Api, group: &str, rack: String, wait: bool) -> Result<Exit, Failure> {
    let request = DrainRequest { racks: vec![rack], ..DrainRequest::default() };
    let reply = api.call(Method::POST, &path(group, "/drain"), Some(&request))?;
    report(api, group, &parse::<DrainResponse>(&reply)?.members, wait)
}

fn report(api: &Api, group: &str, members: &[String], wait: bool) -> Result<Exit, Failure> {
    let (json, names) = (DrainResponse { members: members.to_vec() }, members.join(", "));
    if !wait {
        let describe = suggest("group describe", &[group]);
        let text = format!("draining {names} of {group}; {describe} shows what they still own");
        return done(api, &json, &text);
    }
    let mut last = String::new();
    loop {
        let g: GroupView = api.get(&path(group, ""))?;
        let owners = owners(&g, members);
        if owners.is_empty() {
            return done(api, &json, &format!("{names} can stop: no partitions are left"));
        }
        let owned: Vec<String> = owners
            .iter()
            .map(|m| {
                let all = [m.assigned.clone(), m.pending_revocation.clone()].concat();
                format!("{} owns {}", m.member_id, partitions(&all))
            })
            .collect();
        let mut owned = owned.join("\n");
        let successors = successors(&g, members);
        if !successors.is_empty() {
            owned += &format!("\nwaiting for {} to prepare", successors.join(", "));
        } else if g.state == GroupState::Stable {
            // Nothing else will move.
            let who = count(owners.len(), "member");
            return Err(Failure::new(format!(
                "{owned}\n{who} cannot hand everything over: no other member subscribes to these \
                 topics, or all others are draining too or at their `max_partitions`"
            )));
        }
        if owned != last {
            note(api, &owned);
            last = owned;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The members to which partitions of these members are planned to move.
fn successors<'a>(g: &'a GroupView, members: &[String]) -> Vec<&'a str> {
    let owners = warm::owners(g);
    let succeeds = |m: &&MemberView| {
        let mut from =
            warm::upcoming(m, false).filter_map(|x| owners.get(&(&*x.topic, x.partition)));
        from.any(|owner| members.iter().any(|member| member == owner))
    };
    g.members.iter().filter(succeeds).map(|m| m.member_id.as_str()).collect()
}

/// Those of the members that still use partitions. A member that has left uses none.
fn owners<'a>(g: &'a GroupView, members: &[String]) -> Vec<&'a MemberView> {
    let owns = |m: &&MemberView| !m.assigned.is_empty() || !m.pending_revocation.is_empty();
    g.members.iter().filter(|m| members.contains(&m.member_id)).filter(owns).collect()
}
