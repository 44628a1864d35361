//! The committed offsets of many groups.

use super::Brokers;
use crate::{
    codec::messages::{FindCoordinatorRequest, OffsetFetchRequest, OffsetFetchRequestGroup},
    error_codes::*,
    upstream::first_success,
};
use baton_coordinator::types::ids::TopicName;
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// Groups in one request. A commit waits at the broker while it reads them.
const BATCH: usize = 500;
/// From these versions on a request can have several groups (Kafka 3.0).
const FIND_BATCHED: i16 = 4;
const FETCH_BATCHED: i16 = 8;

/// The committed offsets of one group, by topic and partition.
pub type Commits = BTreeMap<TopicName, BTreeMap<i32, i64>>;
/// For each group a value, or why it is unknown.
type ByGroup<T> = Vec<(String, Result<T, String>)>;

pub async fn read(
    brokers: Brokers<'_>,
    groups: &[&str],
) -> BTreeMap<String, Result<Commits, String>> {
    let find = |address: String| async move { find_coordinators(brokers, &address, groups).await };
    let found = first_success(brokers.connections.addresses(), find).await;
    let found = found.unwrap_or_else(|| Err("no upstream address is known".into()));
    let mut results = BTreeMap::new();
    let mut by_coordinator: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (group, coordinator) in found.unwrap_or_else(|problem| all_failed(groups, &problem)) {
        match coordinator {
            Ok(address) => by_coordinator.entry(address).or_default().push(group),
            Err(problem) => drop(results.insert(group, Err(problem))),
        }
    }
    let fetched = by_coordinator.iter().map(|(address, groups)| async move {
        fetch(brokers, address, groups).await.unwrap_or_else(|problem| all_failed(groups, &problem))
    });
    results.extend(join_all(fetched).await.into_iter().flatten());
    results
}

fn all_failed<T>(groups: &[impl ToString], problem: &str) -> ByGroup<T> {
    groups.iter().map(|group| (group.to_string(), Err(problem.into()))).collect()
}

/// The address of each group's coordinator.
async fn find_coordinators(
    brokers: Brokers<'_>,
    address: &str,
    groups: &[&str],
) -> Result<ByGroup<String>, String> {
    let version = brokers.version::<FindCoordinatorRequest>(address, 2..=FIND_BATCHED).await?;
    let coordinator = |code, host: &str, port: i32| check(code).map(|()| format!("{host}:{port}"));
    let mut found = Vec::new();
    for batch in groups.chunks(if version == FIND_BATCHED { BATCH } else { 1 }) {
        let mut request = FindCoordinatorRequest::default();
        match version {
            FIND_BATCHED => request.coordinator_keys = batch.iter().map(|g| (*g).into()).collect(),
            _ => request.key = batch[0].into(),
        }
        let r = brokers.ask(address, &request, version).await?;
        if version < FIND_BATCHED {
            found.push((request.key, coordinator(r.error_code, &r.host, r.port)));
        }
        for c in r.coordinators {
            found.push((c.key, coordinator(c.error_code, &c.host, c.port)));
        }
    }
    Ok(found)
}

/// Reads groups of one coordinator. Commits of open transactions are not included.
async fn fetch(
    brokers: Brokers<'_>,
    address: &str,
    groups: &[String],
) -> Result<ByGroup<Commits>, String> {
    let version = brokers.version::<OffsetFetchRequest>(address, 5..=FETCH_BATCHED).await?;
    let all_topics =
        |group: &String| OffsetFetchRequestGroup { group_id: group.clone(), ..Default::default() };
    // The two forms of the response have types of their own, with the same fields.
    macro_rules! commits {
        ($group:expr) => {{
            let partitions = $group.topics.iter().flat_map(|t| {
                t.partitions.iter().map(|p| (&*t.name, p.partition_index, p.committed_offset))
            });
            commits($group.error_code, partitions)
        }};
    }
    let mut found = Vec::new();
    for batch in groups.chunks(if version == FETCH_BATCHED { BATCH } else { 1 }) {
        let mut request = OffsetFetchRequest::default();
        match version {
            FETCH_BATCHED => request.groups = batch.iter().map(all_topics).collect(),
            _ => request.group_id = batch[0].clone(),
        }
        let response = brokers.ask(address, &request, version).await?;
        if version < FETCH_BATCHED {
            found.push((request.group_id, commits!(response)));
        }
        found.extend(response.groups.iter().map(|g| (g.group_id.clone(), commits!(g))));
    }
    Ok(found)
}

/// A negative offset means that the partition has no commit.
fn commits<'a>(
    code: i16,
    partitions: impl Iterator<Item = (&'a str, i32, i64)>,
) -> Result<Commits, String> {
    if code != GROUP_ID_NOT_FOUND {
        check(code)?;
    }
    let mut by_name: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
    for (topic, partition, offset) in partitions.filter(|(.., offset)| *offset >= 0) {
        by_name.entry(topic).or_default().insert(partition, offset);
    }
    Ok(by_name.into_iter().map(|(topic, offsets)| (topic.into(), offsets)).collect())
}

fn check(code: i16) -> Result<(), String> {
    match code {
        NONE => Ok(()),
        GROUP_AUTHORIZATION_FAILED => Err("Baton's account (--upstream-user) lacks the DESCRIBE \
                                           ACL on this group: grant it in Kafka"
            .into()),
        _ if RETRIABLE.contains(&code) => {
            Err("the group's coordinator at the upstream is not available".into())
        }
        _ => Err(format!("the upstream returned error code {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_not_taken_for_a_group_without_commits() {
        let read = |code| commits(code, [("a", 0, 7), ("a", 1, -1), ("b", 0, -1)].into_iter());
        assert_eq!(read(0), Ok([("a".into(), [(0, 7)].into())].into()));
        assert!(read(30).is_err_and(|text| text.contains("DESCRIBE ACL on this group")));
        assert!((-1..=140).filter(|code| ![0, 69].contains(code)).all(|code| read(code).is_err()));
    }
}
