//! `baton restore`, and the start of a cluster from a backup.
//!
//! The command puts the checked backup into an empty data directory. The node that starts there
//! forms a new cluster with the other initial nodes, declares the topics and settings, adds the
//! keys and commits the offsets. Only then it creates the cluster, and groups are served.

mod wait;

use crate::{
    data_dir::write_new,
    settings::{self, Unit},
};
use anyhow::{Context, Result, anyhow, bail};
use baton_api_types::{
    BackupKey, BackupOffset, BackupRecord, BackupSuspension, KEYS_TOPIC, TopicLayout, parse_hex128,
};
use baton_cli::backup_file::{self, Reader, Summary, Temporary};
use baton_coordinator::{
    command::{
        Command, Commit, CommitOffset, GroupError, KeysChange, KeysCommand, NAMED_KEYS_MAX,
        Request, Response,
    },
    types::{
        config::Setting,
        encoding::FeatureLevel,
        ids::{FencingToken, KeyName, Partition, TopicName},
        topics::{CounterFloors, Layout, MetaCommand, Metadata},
    },
};
use baton_node::{MetaRequestError, Node, RequestError};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    future::Future,
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;
use wait::Wait;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// A file written by `baton backup`, or - for standard input
    file: PathBuf,
    /// Empty data directory for the new cluster's node with the lowest id
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Issue only fencing tokens above this one; use the highest that your fences have stored
    #[arg(long, value_name = "N", value_parser = settings::number(Unit::None, 0..=TOKEN_FLOOR_MAX))]
    token_floor: Option<u64>,
    /// Skip offsets whose topic is missing from a version 0.2 backup, instead of failing
    #[arg(long)]
    skip_missing_topics: bool,
    #[command(flatten)]
    output: baton_cli::Output,
}

/// Tokens must stay below 2^53, which is the limit of a JSON number.
const TOKEN_FLOOR_MAX: u64 = 9_000_000_000_000_000;
/// The value of `--token-floor` in a data directory, beside the backup.
const FLOOR_FILE_NAME: &str = "restore.floor";

/// The backup in a data directory, until the cluster is created.
const FILE_NAME: &str = "restore.jsonl";
/// The same file while it is copied.
const PARTIAL_FILE_NAME: &str = "restore.jsonl.part";
/// What a failed attempt can leave. The last is the floor file while it is written.
const LEFTOVERS: [&str; 3] = [PARTIAL_FILE_NAME, FLOOR_FILE_NAME, "restore.part"];
/// Maximum number of requests at the same time.
const CONCURRENT: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
/// For adding all keys of a group.
const KEYS_TIMEOUT: Duration = Duration::from_secs(60);
const OFFSETS_PER_COMMIT: usize = 1_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub fn run(options: Options) -> Result<ExitCode> {
    let Options { file, data, output, .. } = &options;
    let (file, mut input): (&Path, Box<dyn Read>) = if !backup_file::is_stream(file) {
        let opened = File::open(file).with_context(|| format!("cannot open {}", file.display()))?;
        (file, Box::new(opened))
    } else if io::stdin().is_terminal() {
        bail!("standard input is a terminal; run `baton restore - --data DIR < FILE`");
    } else {
        (Path::new("the input"), Box::new(io::stdin()))
    };
    let is_new = !data.exists();
    let summary = install(&mut input, file, &options).inspect_err(|_| {
        if is_new {
            let _ = fs::remove_dir(data);
        }
    })?;
    baton_cli::warn_of_deleted_topics(&summary);
    let wait = Wait::of(&summary);
    let json = serde_json::json!({
        "topics": summary.topics.len(), "groups": summary.groups, "keys": summary.keys,
        "wait_ms": wait.length.as_millis() as u64, "wait_group": wait.group,
    });
    output.print(
        &json,
        &format!(
            "{} is complete. Topics: {}. Groups with offsets: {}.{}\n\n\
         1. Make sure that no node of the lost cluster is running, and never start one again.\n\
         2. Start the node with the lowest id on {}, and the others on empty data directories.\n   \
            All need the same --peers, and no --join.\n\n\
         The cluster assigns partitions {} s after that start, when the lost cluster's leases have \
         expired. {}\nIf a session timeout was raised above that after the backup, wait for the \
         difference before step 2.",
            file.display(),
            summary.topics.len(),
            summary.groups,
            summary.describe_keys(),
            data.display(),
            wait.length.as_secs(),
            wait.describe_cause(),
        ),
    );
    Ok(ExitCode::SUCCESS)
}

/// What file systems and storage systems put into a new volume.
const OF_VOLUMES: [&str; 4] = ["lost+found", ".snapshot", ".snapshots", ".zfs"];

/// The name of a file that makes a directory unsuitable. Those of a new volume do not, and neither
/// do the files of an earlier attempt that has failed.
fn first_content(data: &Path) -> Result<Option<String>> {
    let read = || -> std::io::Result<Option<String>> {
        for entry in fs::read_dir(data)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if !OF_VOLUMES.contains(&&*name) && !LEFTOVERS.contains(&&*name) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    };
    read().with_context(|| format!("cannot read {}", data.display()))
}

/// Copies the backup into the data directory. Checks the copy, because a pipe can be read only once.
fn install(input: &mut dyn Read, name: &Path, options: &Options) -> Result<Summary> {
    let Options { data, token_floor, skip_missing_topics, .. } = options;
    crate::data_dir::create_private(data)
        .with_context(|| format!("cannot create {}", data.display()))?;
    if let Some(content) = first_content(data)? {
        bail!(
            "{} is not empty, it contains {content}; restore a backup only into a new data directory",
            data.display()
        );
    }
    let path = data.join(FILE_NAME);
    let failed = || format!("cannot write {} from {}", path.display(), name.display());
    let mut copy = Temporary::create(data.join(PARTIAL_FILE_NAME)).with_context(failed)?;
    io::copy(input, &mut copy.file).with_context(failed)?;
    let summary = Summary::of(Reader::open_copy(&copy.path, name)?)?;
    if let Some(doubt) = summary.doubt().filter(|_| !skip_missing_topics) {
        bail!("{doubt}. Use another backup, or add --skip-missing-topics to skip such offsets");
    }
    // Before the backup, whose presence completes the command.
    write_new(&data.join(FLOOR_FILE_NAME), token_floor.unwrap_or(0).to_string().as_bytes(), 0o644)?;
    copy.persist(&path).with_context(failed)?;
    Ok(summary)
}

/// The backup that the node in this data directory has to restore.
pub fn pending(data: &Path) -> Option<PathBuf> {
    Some(data.join(FILE_NAME)).filter(|path| path.exists())
}

/// The token floor that is stored beside a backup. Version 0.2 stores none.
fn token_floor(backup: &Path) -> Result<u64> {
    let path = backup.with_file_name(FLOOR_FILE_NAME);
    let read = || Ok::<_, anyhow::Error>(fs::read_to_string(&path)?.parse()?);
    if path.exists() {
        read().with_context(|| format!("cannot read {}", path.display()))
    } else {
        Ok(0)
    }
}

/// Restores a backup if there is one. Returns only if that fails. `started` is a time after the last
/// node of the lost cluster has stopped.
pub async fn run_until_failure(
    node: &Node,
    backup: Option<PathBuf>,
    started: Instant,
) -> anyhow::Error {
    if let Some(path) = backup
        && let Err(e) = restore(node, &path, started).await
    {
        return e.context("cannot restore the backup");
    }
    std::future::pending().await
}

/// Restores the backup in `path` and creates the cluster. Does nothing if the cluster exists.
async fn restore(node: &Node, path: &Path, started: Instant) -> Result<()> {
    if fresh_metadata(node).await.cluster_id == 0 {
        tracing::info!(path = %path.display(), "restoring a backup");
        let summary = Summary::read(path)?;
        node.feature_level_above(FeatureLevel::OLDEST_SERVED.0 - 1).await;
        let last_token = summary.last_token.max(token_floor(path)?);
        restore_metadata(node, path).await?;
        check_topics(&summary, &node.metadata())?;
        restore_groups(node, path, &summary).await?;
        let wait = Wait::of(&summary);
        tracing::info!(
            topics = summary.topics.len(),
            groups = summary.groups,
            wait_s = wait.left(started).as_secs(),
            "backup restored, waiting for the lost cluster's leases to expire"
        );
        wait.run(node, started).await;
        let wall_us = node.wall_us().await;
        if CounterFloors::is_ahead(last_token, wall_us) {
            tracing::warn!(
                last_token,
                "tokens are more than 30 days ahead of the clock; every restore of this cluster \
                 needs --token-floor, or tokens may repeat"
            );
        }
        node.create_cluster(CounterFloors::above(last_token, summary.group_epoch, wall_us)).await;
    }
    let _ = fs::remove_file(path.with_file_name(FLOOR_FILE_NAME));
    fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
}

async fn fresh_metadata(node: &Node) -> Arc<Metadata> {
    loop {
        match node.fresh_metadata().await {
            Ok(image) => return image,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Concurrent requests. The first error ends the restore.
#[derive(Default)]
struct Steps(JoinSet<Result<()>>);

impl Steps {
    async fn add(&mut self, step: impl Future<Output = Result<()>> + Send + 'static) -> Result<()> {
        if self.0.len() >= CONCURRENT
            && let Some(done) = self.0.join_next().await
        {
            done??;
        }
        self.0.spawn(step);
        Ok(())
    }

    async fn finish(mut self) -> Result<()> {
        while let Some(done) = self.0.join_next().await {
            done??;
        }
        Ok(())
    }
}

async fn restore_metadata(node: &Node, path: &Path) -> Result<()> {
    let (mut reader, mut steps) = (Reader::open(path)?, Steps::default());
    while let Some(record) = reader.next_record()? {
        let commands = match record {
            BackupRecord::Topic { topic, topic_id, partitions, layout } => {
                topic_commands(&topic, &topic_id, partitions, layout)?
            }
            BackupRecord::Settings { group, settings } => vec![settings_command(&group, settings)?],
            _ => continue,
        };
        let node = node.clone();
        steps.add(async move { change_metadata(&node, commands).await }).await?;
    }
    steps.finish().await
}

fn topic_commands(
    topic: &str,
    topic_id: &str,
    partitions: i32,
    layout: Option<TopicLayout>,
) -> Result<Vec<MetaCommand>> {
    let id_if_new = parse_hex128(topic_id).context("a topic id is invalid")?;
    let declare = MetaCommand::DeclareTopic { name: topic.into(), partitions, id_if_new };
    let layout = layout.map(|l| MetaCommand::SetLayout {
        name: topic.into(),
        layout: Layout {
            zones: l.zones.into_iter().map(|z| z.into_iter().collect()).collect(),
            weights: l.weights,
        },
    });
    Ok([declare].into_iter().chain(layout).collect())
}

fn settings_command(group: &str, settings: BTreeMap<String, u64>) -> Result<MetaCommand> {
    let settings = settings
        .into_iter()
        .map(|(name, value)| {
            let setting =
                Setting::named(&name).with_context(|| format!("unknown setting {name}"))?;
            Ok((setting, Some(value)))
        })
        .collect::<Result<_>>()?;
    Ok(MetaCommand::SetGroupConfig { group: group.into(), settings })
}

async fn change_metadata(node: &Node, commands: Vec<MetaCommand>) -> Result<()> {
    for command in commands {
        loop {
            match node.change_metadata(command.clone()).await {
                Ok(_) => break,
                Err(MetaRequestError::Meta(e)) => return Err(e.into()),
                Err(MetaRequestError::Unavailable { .. }) => {
                    tokio::time::sleep(RETRY_INTERVAL).await
                }
            }
        }
    }
    Ok(())
}

/// Fails unless every topic has the id that the backup has for it. Offsets belong to this id.
fn check_topics(summary: &Summary, image: &Metadata) -> Result<()> {
    for (name, (id, _)) in &summary.topics {
        if image.topics.get(&TopicName::from(name.as_str())).map(|t| t.id) != parse_hex128(id) {
            bail!(
                "the topic {name} was changed during the restore, so its offsets would be lost; \
                 restore into empty directories again, with this version on all nodes"
            );
        }
    }
    Ok(())
}

async fn restore_groups(node: &Node, path: &Path, summary: &Summary) -> Result<()> {
    let (mut reader, mut steps) = (Reader::open(path)?, Steps::default());
    let mut next = reader.next_record()?;
    while let Some(record) = next {
        next = reader.next_record()?;
        let (group, commands) = match record {
            BackupRecord::Keys { group, mut keys } => {
                // One change for all keys, because each costs time for the whole table.
                while let Some(BackupRecord::Keys { group: same, keys: more }) = &mut next
                    && *same == group
                {
                    keys.append(more);
                    next = reader.next_record()?;
                }
                (group, key_commands(keys))
            }
            // `baton restore` has named the topics that were deleted before the backup ended.
            BackupRecord::Offsets { group, topic, topic_id, offsets }
                if summary.has_topic(&topic, &topic_id) =>
            {
                let offsets = offsets.into_iter().map(|o| commit_offset(&topic, o)).collect();
                (group, vec![(Command::Commit(Commit { member: None, offsets }), None)])
            }
            _ => continue,
        };
        steps.add(send_all(node.clone(), group, commands)).await?;
    }
    steps.finish().await
}

/// A command, and the principal in whose name it is sent.
type SentCommand = (Command, Option<String>);

/// Adds the keys, commits their offsets by name, and restores their suspensions.
fn key_commands(keys: Vec<BackupKey>) -> Vec<SentCommand> {
    let mut change = KeysChange { is_from_backup: true, ..KeysChange::default() };
    let mut committed = Vec::new();
    let mut suspensions: BTreeMap<BackupSuspension, Vec<KeyName>> = BTreeMap::new();
    for BackupKey { key, weight, offset, suspended, value, pool } in keys {
        let key = KeyName::from(key);
        committed.extend(offset.map(|o| (key.clone(), commit_offset(KEYS_TOPIC, o))));
        if let Some(suspension) = suspended {
            suspensions.entry(suspension).or_default().push(key.clone());
        }
        change.values.extend(value.map(|value| (key.clone(), value.into())));
        change.pools.extend(pool.map(|pool| (key.clone(), pool.into())));
        change.add.insert(key, Some(weight));
    }
    let commits = committed.chunks(OFFSETS_PER_COMMIT).map(|chunk| {
        let (keys, offsets) = chunk.iter().cloned().unzip();
        KeysCommand::Commit { keys, commit: Commit { member: None, offsets } }
    });
    let change = KeysCommand::Change(change);
    let mut commands: Vec<_> =
        [change].into_iter().chain(commits).map(|c| (Command::Keys(c), None)).collect();
    for (s, keys) in suspensions {
        for chunk in keys.chunks(NAMED_KEYS_MAX) {
            let change = KeysChange {
                suspend: chunk.iter().cloned().collect(),
                reason: s.reason.clone(),
                suspended_at_ms: Some(s.at_ms),
                ..KeysChange::default()
            };
            commands.push((Command::Keys(KeysCommand::Change(change)), s.by.clone()));
        }
    }
    commands
}

fn commit_offset(topic: &str, o: BackupOffset) -> CommitOffset {
    CommitOffset {
        partition: Partition::new(topic, o.partition),
        token: FencingToken(0),
        offset: o.offset,
        metadata: o.metadata,
        leader_epoch: o.leader_epoch,
    }
}

async fn send_all(node: Node, group: String, commands: Vec<SentCommand>) -> Result<()> {
    let min_meta_revision = node.metadata().revision;
    for (command, principal) in commands {
        let group = group.as_str().into();
        let request = Request { min_meta_revision, principal, ..Request::new(group, command) };
        send(&node, request).await?;
    }
    Ok(())
}

async fn send(node: &Node, request: Request) -> Result<()> {
    let is_large = matches!(request.command, Command::Keys(KeysCommand::Change(_)));
    let timeout = if is_large { KEYS_TIMEOUT } else { TIMEOUT };
    loop {
        match node.request(request.clone(), timeout).await {
            Ok(Response::Committed(results)) => {
                let refused = results.into_iter().find_map(|(p, r)| Some((p, r.err()?)));
                return match refused {
                    Some((p, e)) => Err(anyhow!("group {}: offset of {p}: {e}", request.group)),
                    None => Ok(()),
                };
            }
            Ok(Response::KeysChanged(_)) => return Ok(()),
            Ok(_) => bail!("group {}: unexpected response", request.group),
            // Values and pools need the newest feature level, which needs all initial nodes.
            Err(RequestError::Group(
                GroupError::Loading { .. } | GroupError::UpgradeIncomplete,
            ))
            | Err(RequestError::Unavailable { .. } | RequestError::Overloaded { .. }) => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            Err(RequestError::Group(e)) => return Err(anyhow!("group {}: {e}", request.group)),
        }
    }
}

#[cfg(test)]
mod tests;
