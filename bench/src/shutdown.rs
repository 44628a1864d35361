//! How long commits pause when a node stops in order.

use crate::http::Connection;
use anyhow::Result;
use baton_process_tests::ProcessCluster;
use bytes::Bytes;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const GROUPS: usize = 16;
/// Time before and after the stop in which commits are observed.
const OBSERVED: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(2);
/// Time in which a started node takes its share of the leaderships again.
const SPREAD: Duration = Duration::from_secs(5);

/// Stops and starts each node `rounds` times. Returns the longest time between two acknowledged
/// commits of each group that the stopped node was leading, ascending.
///
/// # Errors
/// If another node refuses a commit for good.
pub fn pauses(rt: &Runtime, w: &mut ProcessCluster, rounds: usize) -> Result<Vec<Duration>> {
    let mut pauses = Vec::new();
    for n in (1..=w.http.len()).cycle().take(rounds * w.http.len()) {
        let other = w.http[n % w.http.len()].clone();
        let led = (0..GROUPS).map(|i| format!("group-{i}")).filter(|g| w.leader_of(g) == n);
        let commits: Vec<_> =
            led.map(|group| rt.spawn(longest_pause(other.clone(), group))).collect();
        std::thread::sleep(OBSERVED / 2);
        w.stop_node(n);
        for commits in commits {
            pauses.push(rt.block_on(commits)??);
        }
        w.start_node(n);
        w.wait_ready(n);
        std::thread::sleep(SPREAD);
    }
    pauses.sort();
    Ok(pauses)
}

async fn longest_pause(address: String, group: String) -> Result<Duration> {
    let mut connection = Connection::open(&address).await?;
    let path = format!("/v1/groups/{group}/offsets");
    let body = json!({"offsets": [{"topic": "work", "partition": 0, "offset": 1}]}).to_string();
    let body = Bytes::from(body);
    let (began, mut last, mut longest) = (Instant::now(), None, Duration::ZERO);
    while began.elapsed() < 2 * OBSERVED {
        let (status, answer) = connection.send("PUT", &path, body.clone()).await?;
        if status == 503 {
            continue; // it was under way when the leadership moved
        }
        anyhow::ensure!(status == 200, "{path}: {status} {}", String::from_utf8_lossy(&answer));
        let now = Instant::now();
        longest = longest.max(last.map_or(Duration::ZERO, |last| now - last));
        last = Some(now);
        tokio::time::sleep(PAUSE).await;
    }
    Ok(longest.max(last.unwrap_or(began).elapsed()))
}
