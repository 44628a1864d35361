//! A group that is too large for one step of a shard settles, and the nodes measure their steps. CPU
//! time depends on the machine, so only `cargo xtask soak steps` checks the length of the steps.

use baton_process_tests::{ProcessCluster, http::call};
use baton_testkit::{PATIENCE, eventually};
use serde_json::{Value, json};
use std::time::Duration;

const PARTITIONS: usize = 5_000;
/// A tenth of the 480 ms that a leader lease lasts.
const LIMIT: f64 = 0.048;

/// A member that confirms revocations at once.
struct Member {
    id: &'static str,
    epoch: i64,
    revision: u64,
    owned: Vec<Value>,
}

impl Member {
    fn new(id: &'static str) -> Member {
        Member { id, epoch: 0, revision: 0, owned: Vec::new() }
    }

    /// Sends a heartbeat. Returns whether the member has reached its target.
    fn heartbeat(&mut self, address: &str) -> bool {
        let mut body = json!({
            "member_epoch": self.epoch,
            "incarnation": format!("{:032x}", self.id.len()),
            "owned": self.owned,
            "assignment_revision": self.revision,
        });
        if self.epoch == 0 {
            body["subscribed_topics"] = json!(["large"]);
        }
        let path = format!("/v1/groups/large/members/{}/heartbeat", self.id);
        let answer = call(address, "POST", &path, &body.to_string(), PATIENCE);
        let Ok((200, _, text)) = answer else { return false };
        let answer: Value = serde_json::from_str(&text).expect("the response is JSON");
        self.epoch = answer["member_epoch"].as_i64().expect("an epoch");
        let revision = answer["assignment_revision"].as_u64().expect("a revision");
        if revision > self.revision
            && let Some(topics) = answer["assignment"].as_array()
        {
            self.revision = revision;
            self.owned = topics.iter().map(owned).collect();
            return false;
        }
        answer["member_state"] == "stable" && answer["member_epoch"] == answer["group_epoch"]
    }

    fn partitions(&self) -> usize {
        self.owned.iter().map(|t| t["partitions"].as_array().map_or(0, Vec::len)).sum()
    }
}

fn owned(topic: &Value) -> Value {
    let partitions = topic["partitions"].as_array().into_iter().flatten();
    let partitions: Vec<&Value> = partitions.map(|p| &p["partition"]).collect();
    json!({"topic": topic["topic"], "partitions": partitions})
}

/// The longest step of a node, in s.
fn longest_step(address: &str) -> f64 {
    let (_, _, text) = call(address, "GET", "/metrics", "", PATIENCE).expect("metrics");
    let line = text.lines().find(|l| l.starts_with("baton_shard_longest_step_seconds "));
    line.and_then(|l| l.rsplit(' ').next()?.parse().ok()).expect("the metric exists")
}

#[test]
fn large_group_settles_in_measured_steps() {
    let w = ProcessCluster::start("steps", 1, Duration::from_secs(45));
    let address = &w.http[0];
    let body = json!({"partitions": PARTITIONS}).to_string();
    w.ask("PUT", "/v1/topics/large", &body);

    let mut members = vec![Member::new("a")];
    // The second member takes half of the partitions of the first one.
    for join in [None, Some(Member::new("bb"))] {
        members.extend(join);
        eventually("the group settles", || {
            members.iter_mut().map(|m| m.heartbeat(address)).fold(true, |all, is| all & is)
        });
    }
    assert_eq!(members.iter().map(Member::partitions).sum::<usize>(), PARTITIONS);
    let steps: Vec<f64> = w.http.iter().map(|a| longest_step(a)).collect();
    println!("{PARTITIONS} partitions: the longest steps of the nodes took {steps:?} s");
    assert!(steps.iter().any(|s| *s > 0.0), "nothing was measured");
    if std::env::var_os("BATON_SOAK").is_some() {
        assert!(steps.iter().all(|s| *s <= LIMIT), "a step took more than {LIMIT} s");
    }
    w.delete_files();
}
