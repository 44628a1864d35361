//! `baton member drain` and `baton group drain`.

use crate::{
    api::{Api, Exit, Failure, parse},
    group_list::path,
    output::{count, list_names, partitions},
    report::{done, note},
    stalls,
    text::suggest,
    warm,
};
use baton_api_types::{
    DrainRequest, DrainResponse, GroupState, GroupView, MemberView, PreparationState,
};
use baton_client::http::{Method, escape};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long `--wait` waits for members on probation. In a crash loop, some always are.
const PROBATION_WAIT: Duration = Duration::from_secs(15);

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
    let (json, names) = (DrainResponse { members: members.to_vec() }, list_names(members));
    if !wait {
        let describe = suggest("group describe", &[group]);
        let text = format!("draining {names} of {group}; {describe} shows what they still own");
        return done(api, &json, &text);
    }
    let (mut last, mut probation_seen) = (String::new(), None);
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
        if g.health.as_ref().is_some_and(|h| !h.on_probation.is_empty()) {
            probation_seen.get_or_insert_with(Instant::now);
        }
        let successors = successors(&g, members);
        if !successors.is_empty() {
            owned += &format!("\nwaiting for {} to prepare", list_names(&successors));
        } else if probation_seen.is_some_and(|at| at.elapsed() < PROBATION_WAIT) {
            owned += "\nwaiting for new members to pass their probation";
        } else if g.state == GroupState::Stable {
            let (who, obstacle) = (count(owners.len(), "member"), describe_obstacle(&g));
            return Err(Failure::new(format!(
                "{owned}\n{who} cannot hand everything over yet: {obstacle}"
            )));
        }
        if owned != last {
            note(api, &owned);
            last = owned;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Why a stable group leaves partitions with draining members.
fn describe_obstacle(g: &GroupView) -> String {
    let health = g.health.clone().unwrap_or_default();
    let has_room = |m: &&MemberView| {
        let owned: usize = m.assigned.iter().map(|t| t.partitions.len()).sum();
        !m.draining && m.max_partitions.is_none_or(|max| owned < max as usize)
    };
    let with_room = |ids: &[String]| {
        let all = g.members.iter().filter(has_room).map(|m| &m.member_id);
        let found: Vec<String> = all.filter(|id| ids.contains(id)).cloned().collect();
        (!found.is_empty()).then(|| list_names(&found))
    };
    if let Some(postponed) = health.postponed.first() {
        format!("moves are postponed.\n{}", stalls::describe_postponed(postponed))
    } else if let Some(names) = with_room(&health.failing_members) {
        format!("the members that have room are failing: {names}")
    } else if let Some(names) = with_room(&health.on_probation) {
        format!("the members that have room are on probation after crashes: {names}")
    } else {
        "no other member subscribes to these topics or serves these pools, or all others are \
         draining too or at their `max_partitions`"
            .into()
    }
}

/// The members to which partitions of these members are planned to move, unless that is postponed.
fn successors<'a>(g: &'a GroupView, members: &[String]) -> Vec<&'a str> {
    let owners = warm::owners(g);
    let succeeds = |m: &&MemberView| {
        let is_failing = g.health.iter().any(|h| h.failing_members.contains(&m.member_id));
        let mut from = warm::upcoming(m, false)
            .filter(|x| !is_failing || x.state != PreparationState::Prepared)
            .filter(|x| x.state != PreparationState::Failed)
            .filter_map(|x| owners.get(&(&*x.topic, x.partition)));
        let mut postponed = g.health.iter().flat_map(|health| &health.postponed);
        !postponed.any(|moves| moves.member_id == m.member_id)
            && from.any(|owner| members.iter().any(|member| member == owner))
    };
    g.members.iter().filter(succeeds).map(|m| m.member_id.as_str()).collect()
}

/// Those of the members that still use partitions. A member that has left uses none.
fn owners<'a>(g: &'a GroupView, members: &[String]) -> Vec<&'a MemberView> {
    let owns = |m: &&MemberView| !m.assigned.is_empty() || !m.pending_revocation.is_empty();
    g.members.iter().filter(|m| members.contains(&m.member_id)).filter(owns).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_api_types::{GroupHealth, PostponedMoves};

    #[test]
    fn the_obstacle_is_a_failed_prepare_a_failing_member_or_lack_of_room() {
        let g = json!({
            "group": "g", "type": "consumer", "state": "stable", "group_epoch": 1,
            "target_epoch": 1, "assignor": "uniform", "holds": [], "stuck_because": [],
            "members": [{
                "member_id": "ben", "incarnation": "", "member_epoch": 1, "member_state": "stable",
                "assigned": [{"topic": "t", "partitions": [0]}], "pending_revocation": [],
                "target": [], "session_remaining_ms": 1,
            }],
        });
        let mut g: GroupView = serde_json::from_value(g).expect("a group");
        g.health = Some(GroupHealth { failing_members: vec!["ben".into()], ..<_>::default() });
        assert!(describe_obstacle(&g).ends_with("are failing: ben"));
        g.members[0].max_partitions = Some(1);
        assert!(describe_obstacle(&g).contains("max_partitions"));
        let moves = PostponedMoves {
            member_id: "ben".into(),
            partitions: 2,
            reason: "store down".into(),
            retry_in_ms: 0,
        };
        g.health = Some(GroupHealth { postponed: vec![moves], ..<_>::default() });
        assert!(
            describe_obstacle(&g).contains("2 moves to ben, which is not prepared: store down")
        );
    }
}
