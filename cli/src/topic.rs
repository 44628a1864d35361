//! `baton topic`.

use crate::{
    api::{Api, Exit, Failure, parse},
    group_list, lag,
    output::{count, print, print_error, table},
    question::{confirm, warn},
    report::{declined, done},
    text::printable,
};
use baton_api_types::{
    GroupLagSummary, OffsetsResponse, PartitionStatus, TopicRequest, TopicStatus, TopicView, Whoami,
};
use baton_client::http::{Method, escape};
use serde_json::{Value, json};

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List all topics
    List,
    /// Show a topic's partitions and the groups that use it
    Describe {
        /// The topic name
        topic: String,
    },
    /// Create a topic, or add partitions to it
    Declare {
        /// The topic name
        topic: String,
        /// Number of partitions
        #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: i32,
    },
    /// Delete a topic
    ///
    /// Members that use it lose its partitions, and all groups lose its offsets. A script needs
    /// --yes if a group has such offsets.
    Delete {
        /// The topic name
        topic: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::List => list(api),
        Command::Describe { topic } => describe(api, &topic),
        Command::Declare { topic, partitions } => {
            let path = format!("/v1/topics/{}", escape(&topic));
            let reply = api.call(Method::PUT, &path, Some(&TopicRequest { partitions }))?;
            done(api, &parse::<Value>(&reply)?, &format!("{topic} has {partitions} partitions"))
        }
        Command::Delete { topic, yes } => delete(api, &topic, yes),
    }
}

fn delete(api: &Api, topic: &str, yes: bool) -> Result<Exit, Failure> {
    let path = format!("/v1/topics/{}", escape(topic));
    let status: TopicStatus = api.get(&format!("{path}/status"))?;
    let running = status.groups.iter().filter(|g| g.members > 0);
    let users: Vec<String> = running.map(|g| g.group.clone()).collect();
    let mut warning = format!("this deletes the committed offsets of {topic} in all groups");
    if !users.is_empty() {
        warning += &format!("; members of {} use {topic}, and lose it", names(&users));
    }
    let question = format!("Delete {topic}?");
    let is_confirmed = if !yes && may_have_offsets(api, &status)? {
        print_error(&warning);
        confirm(&question)?
    } else {
        warn(&warning, &question, yes)?
    };
    if !is_confirmed {
        return declined(api);
    }
    api.send(Method::DELETE, &path)?;
    done(api, &json!({"topic": topic, "deleted": true}), &format!("deleted {topic}"))
}

/// Whether Baton stores offsets of the topic, or cannot tell because some groups are out of reach.
fn may_have_offsets(api: &Api, status: &TopicStatus) -> Result<bool, Failure> {
    let query = format!("/offsets?topic={}", escape(&status.topic));
    // A group with a lag has its offsets in Kafka.
    for user in status.groups.iter().filter(|g| g.total.is_none()) {
        match api.get::<OffsetsResponse>(&group_list::path(&user.group, &query)) {
            Ok(found) if !found.offsets.is_empty() => return Ok(true),
            Err(e) if e.exit != Exit::NotFound => return Err(e),
            _ => {}
        }
    }
    Ok(!status.problems.is_empty())
}

/// At most three of the names: `billing, mail and 4 more`.
fn names(all: &[String]) -> String {
    match all.len() {
        0..=3 => all.join(", "),
        n => format!("{} and {} more", all[..2].join(", "), n - 2),
    }
}

fn describe(api: &Api, topic: &str) -> Result<Exit, Failure> {
    let path = format!("/v1/topics/{}/status", escape(topic));
    if api.json {
        return api.print_json(&path);
    }
    let t: TopicStatus = api.get(&path)?;
    let origin = if t.upstream { "a Kafka topic" } else { "only in Baton" };
    let partitions = count(t.partitions.len(), "partition");
    print(&format!("{}   {partitions}   {origin}   id {}", t.topic, t.topic_id));
    let has_weights = t.partitions.iter().any(|p| p.weight != 1);
    let partition = |p: &PartitionStatus| {
        let end = p.end_offset.map(|end| end.to_string());
        vec![
            p.partition.to_string(),
            end.or(p.reason.map(|reason| lag::reason(reason).into())).unwrap_or_default(),
            p.zones.join(", "),
            if has_weights { p.weight.to_string() } else { String::new() },
        ]
    };
    let rows: Vec<Vec<String>> = t.partitions.iter().map(partition).collect();
    if rows.iter().any(|row| row[1..].iter().any(|cell| !cell.is_empty())) {
        print(&format!("\n{}", table(&["PARTITION", "LOG-END-OFFSET", "ZONES", "WEIGHT"], &rows)));
    }
    lag::notes(&t.notes).for_each(|note| print(&note));
    let group = |g: &GroupLagSummary| {
        let total = g.total.as_ref();
        let (lag, problem) = (total.map(lag::total), total.and_then(lag::problem));
        vec![
            g.group.clone(),
            g.members.to_string(),
            lag.unwrap_or_default(),
            problem.unwrap_or_default(),
        ]
    };
    let rows: Vec<Vec<String>> = t.groups.iter().map(group).collect();
    match rows.is_empty() {
        true if api.get::<Whoami>("/v1/whoami").is_ok_and(|who| !who.groups.is_empty()) => {
            print("\nnone of this token's groups uses it")
        }
        true => print("\nno group uses it"),
        false => print(&format!("\n{}", table(&["GROUP", "MEMBERS", "LAG", "PROBLEM"], &rows))),
    }
    t.problems.iter().for_each(|p| print(&printable(&format!("groups may be missing: {p}"))));
    Ok(Exit::Success)
}

fn list(api: &Api) -> Result<Exit, Failure> {
    let topics: Vec<TopicView> = api.get_all("/v1/topics", "")?;
    if api.json {
        crate::api::print_json(&topics);
        return Ok(Exit::Success);
    }
    if topics.is_empty() {
        print("no topics");
        return Ok(Exit::Success);
    }
    let rows: Vec<Vec<String>> =
        topics.into_iter().map(|t| vec![t.topic, t.partitions.to_string(), t.topic_id]).collect();
    print(&table(&["TOPIC", "PARTITIONS", "ID"], &rows));
    Ok(Exit::Success)
}
