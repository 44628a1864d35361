//! `baton group plan`: what would move if a group changed.

use crate::{
    api::{Api, Exit, Failure, parse},
    group_list::path,
    load,
    output::{add_partition, count, partition_noun, partitions, print, table},
    text::printable,
};
use baton_api_types::{
    GroupView, Moved, PlanRequest, PlanResponse, TopicPartitions, streams::subtopology_of,
};
use baton_client::http::Method;

/// The changes to plan for. Without any, the plan is what a rebalance would do now.
#[derive(clap::Args, Debug)]
pub struct Changes {
    /// Without these members
    #[arg(long, value_name = "MEMBER,...", value_delimiter = ',')]
    without: Vec<String>,
    /// Without the members in this rack; can be repeated
    #[arg(long, value_name = "RACK")]
    rack_down: Vec<String>,
    /// With a different partition count; can be repeated
    #[arg(long, value_name = "TOPIC=N", value_parser = topic_size)]
    partitions: Vec<(String, i32)>,
    /// With a different assignor: uniform, range, rack-aware, weighted or load
    #[arg(long)]
    assignor: Option<String>,
}

pub fn run(api: &Api, group: &str, changes: Changes) -> Result<Exit, Failure> {
    let Changes { without, rack_down, partitions, assignor } = changes;
    let partitions = partitions.into_iter().collect();
    let request = PlanRequest { without, without_racks: rack_down, partitions, assignor };
    let plan: PlanResponse =
        parse(&api.call(Method::POST, &path(group, "/plan"), Some(&request))?)?;
    if api.json {
        crate::api::print_json(&plan);
    } else {
        // The plan is useful without it.
        let g = api.get::<GroupView>(&path(group, "")).ok();
        print(&(describe(&plan) + &g.map_or_else(String::new, |g| describe_state(&plan, &g))));
        load::describe_moves(&plan.by_load).iter().for_each(|text| print(text));
    }
    Ok(Exit::Success)
}

fn describe(plan: &PlanResponse) -> String {
    let noun = partition_noun(plan.moves.iter().map(|m| m.topic.as_str()));
    let total = count(plan.partitions as usize, noun);
    if plan.moves.is_empty() {
        return format!("No partition would move ({total}, assignor {}).", plan.assignor);
    }
    let moved = plan.moves.len();
    let mut text = format!("{moved} of {total} would move (assignor {}).\n", plan.assignor);
    let rows: Vec<Vec<String>> = plan
        .members
        .iter()
        .map(|m| {
            let id = Some(m.member_id.as_str());
            let lost = by_topic(plan.moves.iter().filter(|x| x.from.as_deref() == id));
            let gained = by_topic(plan.moves.iter().filter(|x| x.to.as_deref() == id));
            vec![m.member_id.clone(), m.before.to_string(), m.after.to_string(), lost, gained]
        })
        .filter(|row| !row[3].is_empty() || !row[4].is_empty())
        .collect();
    text += &table(&["MEMBER", "NOW", "AFTER", "LOSES", "GETS"], &rows);
    let unowned = by_topic(plan.moves.iter().filter(|x| x.to.is_none()));
    if !unowned.is_empty() {
        text += &format!("\nNo member would own {unowned}.");
    }
    if plan.moves_left {
        text += "\nMore moves follow later, because consumer.assignment.moves.max limits them.";
    }
    text
}

/// What the move of a task of a Kafka Streams application costs: a member that has followed its state
/// continues at once.
fn describe_state(plan: &PlanResponse, g: &GroupView) -> String {
    let Some(s) = &g.streams else { return String::new() };
    if let Some(problem) = &s.problem {
        return format!("\nThe application cannot work now: {}.", printable(problem));
    }
    let has_state = |m: &&Moved| {
        let id = subtopology_of(&m.topic);
        let mut found = s.subtopologies.iter().filter(|s| Some(s.subtopology_id.as_str()) == id);
        m.to.is_some() && found.any(|s| !s.state_changelog_topics.is_empty())
    };
    let has_standby = |m: &&Moved| {
        let mut owners = g.members.iter().filter(|x| Some(&x.member_id) == m.to.as_ref());
        let has = |t: &TopicPartitions| t.topic == m.topic && t.partitions.contains(&m.partition);
        owners.any(|x| x.standby.iter().any(has))
    };
    let (ready, other): (Vec<_>, Vec<_>) =
        plan.moves.iter().filter(has_state).partition(has_standby);
    let (ready, other) = (by_topic(ready.into_iter()), by_topic(other.into_iter()));
    let mut text = String::new();
    if !ready.is_empty() {
        text += &format!("\nStandbys take over {ready}.");
    }
    if !other.is_empty() {
        text += &format!("\nWithout a standby, new owners first restore the state of {other}.");
    }
    text
}

/// The partitions as `4: orders 0-3`, or an empty text.
fn by_topic<'a>(moves: impl Iterator<Item = &'a Moved>) -> String {
    let mut topics: Vec<TopicPartitions> = Vec::new();
    for m in moves {
        add_partition(&mut topics, &m.topic, m.partition, m.key.as_deref());
    }
    if topics.is_empty() { String::new() } else { partitions(&topics) }
}

fn topic_size(text: &str) -> Result<(String, i32), String> {
    let parts = text.split_once('=').and_then(|(t, n)| Some((t.to_string(), n.parse().ok()?)));
    parts.ok_or_else(|| "expected TOPIC=N, for example orders=24".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_plan_names_what_each_member_loses_and_gets() {
        let moved =
            |p: i32, to: Option<&str>| json!({"topic": "t", "partition": p, "from": "a", "to": to});
        let plan = json!({
            "assignor": "uniform",
            "partitions": 4,
            "moves": [moved(0, Some("b")), moved(1, None)],
            "members": [
                {"member_id": "a", "before": 2, "after": 0},
                {"member_id": "b", "before": 1, "after": 2},
                {"member_id": "c", "before": 1, "after": 1}
            ],
            "moves_left": false
        });
        let text = describe(&serde_json::from_value(plan).unwrap());
        let expected = "2 of 4 partitions would move (assignor uniform).\n\
                        MEMBER  NOW  AFTER  LOSES     GETS\n\
                        a       2    0      2: t 0-1\n\
                        b       1    2                1: t 0\n\
                        No member would own 1: t 1.";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_plan_of_tasks_tells_which_ones_have_a_standby() {
        let moved =
            |topic: &str, p: i32| json!({"topic": topic, "partition": p, "from": "a", "to": "b"});
        let plan = json!({
            "assignor": "sticky",
            "partitions": 6,
            "moves": [moved("task/0", 0), moved("task/1", 0), moved("task/1", 1)],
            "members": [{"member_id": "a", "before": 3, "after": 0}],
            "moves_left": false
        });
        let subtopology = |id: &str, changelogs: &[&str]| {
            json!({
                "subtopology_id": id, "tasks": 3, "source_topics": ["t"],
                "repartition_source_topics": [], "repartition_sink_topics": [],
                "state_changelog_topics": changelogs
            })
        };
        let member = json!({
            "member_id": "b", "incarnation": "", "member_epoch": 4, "member_state": "stable",
            "assigned": [], "pending_revocation": [], "target": [], "session_remaining_ms": 1_000,
            "standby": [{"topic": "task/1", "partitions": [1]}]
        });
        let g = json!({
            "group": "app", "type": "consumer", "state": "stable", "group_epoch": 4,
            "target_epoch": 4, "assignor": "sticky", "holds": [], "stuck_because": [],
            "members": [member],
            "streams": {
                "topology_epoch": 0,
                "subtopologies": [subtopology("0", &[]), subtopology("1", &["changelog"])]
            }
        });
        let plan = serde_json::from_value(plan).unwrap();
        let text = describe(&plan) + &describe_state(&plan, &serde_json::from_value(g).unwrap());
        let expected = "3 of 6 tasks would move (assignor sticky).\n\
                        MEMBER  NOW  AFTER  LOSES\n\
                        a       3    0      3: 0_0; 1_0-1\n\
                        Standbys take over 1: 1_1.\n\
                        Without a standby, new owners first restore the state of 1: 1_0.";
        assert_eq!(text, expected);
    }
}
