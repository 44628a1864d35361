//! `baton offsets`.

use crate::{
    api::{Api, Exit, Failure, parse},
    key_details, lag,
    output::{count, key_names, print, table, time},
    question::{confirm, has_terminal, warn},
    report::{declined, done, note},
    text::{printable, suggest},
};
use baton_api_types::{
    CommitOffset, CommitRequest, CommitResponse, CommittedOffset, DeleteOffsetsResponse,
    KEYS_TOPIC, OffsetsResponse, TopicView,
};
use baton_client::http::{Method, escape};
use std::collections::BTreeMap;

/// A node's limits for one commit. The second leaves room for the rest of the body.
const COMMIT_OFFSETS_MAX: usize = 10_000;
const COMMIT_BYTES_MAX: usize = (1 << 20) - 1_024;
/// A commit that even a busy node answers within the usual time limit.
const BATCH: usize = 1_000;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Show a group's committed offsets
    List {
        /// The group id
        group: String,
        /// Only this topic
        #[arg(long)]
        topic: Option<String>,
        /// Only this key
        #[arg(long, value_name = "NAME", conflicts_with = "topic")]
        key: Option<String>,
    },
    /// Set the offsets of a topic or a key
    ///
    /// The group must have no members, unless the key is suspended and its owner has stopped.
    Reset {
        /// The group id
        group: String,
        /// The topic name
        #[arg(long, required_unless_present = "key")]
        topic: Option<String>,
        /// Set the offset of this key instead
        #[arg(long, value_name = "NAME", conflicts_with_all = ["topic", "partitions"])]
        key: Option<String>,
        /// New offset for every partition
        #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
        to: i64,
        /// New metadata for every partition; without it, the current metadata is discarded
        #[arg(long, value_name = "TEXT")]
        metadata: Option<String>,
        /// Only these partitions
        #[arg(long, value_name = "N,...", value_delimiter = ',')]
        partitions: Vec<i32>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Delete the offsets of a topic or a key
    ///
    /// No member may subscribe to the topic. For a key, the group must have no members, unless the
    /// key is suspended and its owner has stopped.
    Delete {
        /// The group id
        group: String,
        /// The topic name
        #[arg(long, required_unless_present = "key")]
        topic: Option<String>,
        /// Delete the offset of this key instead
        #[arg(long, value_name = "NAME", conflicts_with = "topic")]
        key: Option<String>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::List { group, key: Some(key), .. } => {
            let found: OffsetsResponse = api.get(&key_path(&group, &key))?;
            done(api, &found, &describe(&key, found.offsets.clone()))
        }
        Command::List { group, topic, .. } => list(api, &group, topic.as_deref()),
        Command::Reset { group, topic, key, to, metadata, partitions, yes } => {
            let new = CommitOffset { topic, key, offset: to, metadata, ..CommitOffset::default() };
            match new.key.clone() {
                Some(key) => reset_key(api, &group, &key, new, yes),
                None => reset(api, &group, &new, &partitions, yes),
            }
        }
        Command::Delete { group, topic, key, yes } => {
            delete(api, &group, topic.as_deref(), key.as_deref(), yes)
        }
    }
}

/// On a terminal, first shows what would be lost and asks.
fn delete(
    api: &Api,
    group: &str,
    topic: Option<&str>,
    key: Option<&str>,
    yes: bool,
) -> Result<Exit, Failure> {
    let path = key.map_or_else(|| path(group, topic), |key| key_path(group, key));
    let name = printable(key.or(topic).unwrap_or_default());
    if !yes {
        if has_terminal() {
            note(api, &describe(group, api.get::<OffsetsResponse>(&path)?.offsets));
        }
        let warning =
            format!("this deletes the committed offsets of {name} in {}", printable(group));
        if !warn(&warning, "Delete them?", yes)? {
            return declined(api);
        }
    }
    let reply = api.call(Method::DELETE, &path, None::<&()>);
    let deleted: DeleteOffsetsResponse =
        parse(&reply.map_err(|e| suggest_suspension(api, group, key, e))?)?;
    if deleted.count == 0 && lag::read(api, group)?.is_some_and(|view| view.total.is_some()) {
        return Err(Failure::new(format!(
            "nothing was deleted: Kafka stores the offsets of {group}. Use kafka-consumer-groups \
             --delete-offsets"
        )));
    }
    done(api, &deleted, &format!("deleted {} of {name}", count(deleted.count as usize, "offset")))
}

/// Adds to a refusal how to change the offset of a key that is still in use.
fn suggest_suspension(api: &Api, group: &str, key: Option<&str>, mut failure: Failure) -> Failure {
    if let Some(key) = key.filter(|_| failure.exit == Exit::Failed)
        && let Ok(Some(k)) = key_details::find(api, group, key)
        && (k.suspended.is_none() || k.view.member_id.is_some())
    {
        let suspend = suggest("keys suspend --wait", &[group, key]);
        failure.message += &format!("\nTo keep the other keys running, run {suspend} first.");
    }
    failure
}

fn path(group: &str, topic: Option<&str>) -> String {
    let query = topic.map(|t| format!("?topic={}", escape(t))).unwrap_or_default();
    format!("/v1/groups/{}/offsets{query}", escape(group))
}

fn key_path(group: &str, key: &str) -> String {
    format!("{}?key={}", path(group, None), escape(key))
}

fn list(api: &Api, group: &str, topic: Option<&str>) -> Result<Exit, Failure> {
    if api.json {
        return api.print_json(&path(group, topic));
    }
    let kafka = lag::read(api, group)?;
    if let Some(mut view) = kafka.filter(|view| view.total.is_some()) {
        view.partitions.retain(|p| topic.is_none_or(|topic| topic == p.topic));
        view.notes.retain(|note| view.partitions.iter().any(|p| p.reason == Some(note.reason)));
        print(&lag::describe(&view));
        return Ok(Exit::Success);
    }
    let found: OffsetsResponse = api.get(&path(group, topic))?;
    print(&describe(group, found.offsets));
    Ok(Exit::Success)
}

pub fn describe(group: &str, offsets: Vec<CommittedOffset>) -> String {
    if offsets.is_empty() {
        return format!("{group} has no committed offsets");
    }
    let row = |o: CommittedOffset| {
        let at = time(o.committed_at_ms);
        let (key, topic, partition) = match o.topic == KEYS_TOPIC {
            true => (o.key.unwrap_or_else(|| "(removed)".into()), String::new(), String::new()),
            false => (String::new(), o.topic, o.partition.to_string()),
        };
        vec![key, topic, partition, o.offset.to_string(), at, o.metadata]
    };
    let header = ["KEY", "TOPIC", "PARTITION", "CURRENT-OFFSET", "COMMITTED", "METADATA"];
    table(&header, &offsets.into_iter().map(row).collect::<Vec<_>>())
}

/// Shows what would change, asks, and commits as an administrator.
fn reset(
    api: &Api,
    group: &str,
    new: &CommitOffset,
    partitions: &[i32],
    yes: bool,
) -> Result<Exit, Failure> {
    let topic = new.topic.as_deref().unwrap_or_default();
    let (known, revision) =
        api.get_with_revision::<TopicView>(&format!("/v1/topics/{}", escape(topic)))?;
    let before: BTreeMap<i32, CommittedOffset> =
        match api.get::<OffsetsResponse>(&path(group, Some(topic))) {
            Ok(found) => found.offsets.into_iter().map(|o| (o.partition, o)).collect(),
            Err(e) if e.exit == Exit::NotFound => BTreeMap::new(),
            Err(e) => return Err(e),
        };
    let chosen: Vec<i32> =
        if partitions.is_empty() { (0..known.partitions).collect() } else { partitions.to_vec() };
    // The server would commit the other offsets.
    if let Some(p) = chosen.iter().find(|p| !(0..known.partitions).contains(*p)) {
        let last = known.partitions - 1;
        let why = format!("{topic} has no partition {p}, only 0 to {last}: nothing was changed");
        return Err(Failure::new(why));
    }
    let rows = chosen.iter().map(|p| (vec![topic.into(), p.to_string()], before.get(p)));
    show_reset(api, &["TOPIC", "PARTITION"], rows, new);
    if !yes && !confirm(&format!("Set {} of {group}?", count(chosen.len(), "offset")))? {
        return declined(api);
    }
    let offset = |p: &i32| CommitOffset { partition: Some(*p), ..new.clone() };
    // The leader must know the topic that the user has seen, not a deleted one of that name.
    let query = revision.map(|n| format!("?min_meta_revision={n}")).unwrap_or_default();
    commit(api, &(path(group, None) + &query), chosen.iter().map(offset).collect())
}

/// Commits by name, because the key's number can change while the user reads the question.
fn reset_key(
    api: &Api,
    group: &str,
    key: &str,
    new: CommitOffset,
    yes: bool,
) -> Result<Exit, Failure> {
    let before: OffsetsResponse = api.get(&key_path(group, key))?;
    show_reset(api, &["KEY"], [(vec![key.into()], before.offsets.first())], &new);
    if !yes && !confirm(&format!("Set 1 offset of {group}?"))? {
        return declined(api);
    }
    commit(api, &path(group, None), vec![new])
        .map_err(|e| suggest_suspension(api, group, Some(key), e))
}

/// Shows what a reset replaces. Each row has the cells that name an offset, and its current value.
fn show_reset<'a>(
    api: &Api,
    names: &[&str],
    rows: impl IntoIterator<Item = (Vec<String>, Option<&'a CommittedOffset>)>,
    new: &CommitOffset,
) {
    let row = |(mut cells, current): (Vec<String>, Option<&CommittedOffset>)| {
        let metadata = current.map(|current| current.metadata.clone());
        cells.push(current.map_or("-".into(), |current| current.offset.to_string()));
        cells.push(new.offset.to_string());
        cells.push(metadata.filter(|old| Some(old) != new.metadata.as_ref()).unwrap_or_default());
        cells
    };
    let header = [names, &["CURRENT-OFFSET", "NEW-OFFSET", "DISCARDED-METADATA"]].concat();
    note(api, &table(&header, &rows.into_iter().map(row).collect::<Vec<_>>()));
}

/// Commits in one request if a node's limits allow it, and otherwise in batches.
fn commit(api: &Api, path: &str, offsets: Vec<CommitOffset>) -> Result<Exit, Failure> {
    let sizes = offsets.iter().flat_map(serde_json::to_vec).map(|json| json.len() + 1);
    let fits = offsets.len() <= COMMIT_OFFSETS_MAX && sizes.sum::<usize>() <= COMMIT_BYTES_MAX;
    let mut response = CommitResponse { results: Vec::new() };
    for chunk in offsets.chunks(if fits { COMMIT_OFFSETS_MAX } else { BATCH }) {
        let request = CommitRequest { offsets: chunk.to_vec(), ..CommitRequest::default() };
        let reply = if offsets.len() > BATCH {
            api.call_slowly(Method::PUT, path, &request)
        } else {
            api.call(Method::PUT, path, Some(&request))
        };
        let reply = reply.map_err(|mut e| {
            let set = response.results.iter().filter(|r| r.code.is_none()).count();
            if set > 0 {
                let all = offsets.len();
                e.message += &format!("\n{set} of {all} offsets are set. Run the command again.");
            }
            e
        })?;
        response.results.extend(parse::<CommitResponse>(&reply)?.results);
    }
    let refused: Vec<String> = response
        .results
        .iter()
        .filter_map(|r| {
            let name = r.key.clone().unwrap_or_else(|| format!("{}:{}", r.topic, r.partition));
            Some(format!("{name} {}", r.code.as_ref()?))
        })
        .collect();
    if !refused.is_empty() {
        let names = key_names(refused.iter().map(String::as_str), refused.len());
        return Err(Failure::new(format!("some offsets were refused: {names}")));
    }
    done(api, &response, &format!("set {}", count(offsets.len(), "offset")))
}
