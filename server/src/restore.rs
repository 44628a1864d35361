//! `baton restore`, and the start of a cluster from a backup.
//!
//! The command puts the checked backup into an empty data directory. The node that starts there
//! forms a new cluster with the other initial nodes, declares the topics and settings and commits
//! the offsets. Only then it creates the cluster, and groups are served.

use anyhow::{Context, Result, anyhow, bail};
use baton_api_types::{BACKUP_FORMAT, BackupOffset, BackupRecord, TopicLayout, parse_hex128};
use baton_coordinator::{
    command::{Command, Commit, CommitOffset, GroupError, Request, Response},
    types::{
        config::{GroupConfig, Setting},
        encoding::FeatureLevel,
        ids::{FencingToken, Partition, TopicName},
        topics::{CounterFloors, Layout, MetaCommand, Metadata},
    },
};
use baton_node::{MetaRequestError, Node, RequestError};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    future::Future,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tokio::task::JoinSet;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// A file that `baton backup` has written
    file: PathBuf,
    /// Empty data directory of the node with the lowest id of the new cluster
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    #[command(flatten)]
    output: baton_cli::Output,
}

/// The backup in a data directory, until the cluster is created.
const FILE_NAME: &str = "restore.jsonl";
/// The same file while it is copied.
const PARTIAL_FILE_NAME: &str = "restore.part";
/// Maximum number of requests at the same time.
const CONCURRENT: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub fn run(options: Options) -> Result<ExitCode> {
    let Options { file, data, output } = options;
    let summary = Summary::read(&file)?;
    fs::create_dir_all(&data).with_context(|| format!("cannot create {}", data.display()))?;
    if let Some(name) = first_content(&data)? {
        bail!(
            "{} is not empty, it contains {name}; restore a backup only into a new data directory",
            data.display()
        );
    }
    let copy = data.join(FILE_NAME);
    copy_file(&file, &copy).with_context(|| format!("cannot write {}", copy.display()))?;
    let json = serde_json::json!({"topics": summary.topics, "groups": summary.groups});
    output.print(
        &json,
        &format!(
            "{} is complete. Topics: {}. Groups with offsets: {}.\n\n\
         1. Make sure that no node of the lost cluster runs, and never start one again.\n\
         2. Start the node with the lowest id on {}, and the others on empty data directories.\n   \
            All need the same --peers, and no --join.\n\n\
         The cluster assigns partitions {} s after that start, when the leases of the lost one \
         have ended.",
            file.display(),
            summary.topics,
            summary.groups,
            data.display(),
            summary.session.as_secs(),
        ),
    );
    Ok(ExitCode::SUCCESS)
}

/// What file systems and storage systems put into a new volume.
const OF_VOLUMES: [&str; 4] = ["lost+found", ".snapshot", ".snapshots", ".zfs"];

/// The name of a file that makes a directory unsuitable. Those of a new volume do not, and neither
/// does the incomplete copy of an earlier try.
fn first_content(data: &Path) -> Result<Option<String>> {
    let read = || -> std::io::Result<Option<String>> {
        for entry in fs::read_dir(data)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if !OF_VOLUMES.contains(&&*name) && name != PARTIAL_FILE_NAME {
                return Ok(Some(name));
            }
        }
        Ok(None)
    };
    read().with_context(|| format!("cannot read {}", data.display()))
}

/// Copies a file of any size, so that `to` is complete or absent.
fn copy_file(from: &Path, to: &Path) -> std::io::Result<()> {
    let temporary = to.with_file_name(PARTIAL_FILE_NAME);
    let copy = || {
        fs::copy(from, &temporary)?;
        File::open(&temporary)?.sync_all()?;
        fs::rename(&temporary, to)
    };
    // It takes space that the disk may lack.
    copy().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// The backup that the node in this data directory has to restore.
pub fn pending(data: &Path) -> Option<PathBuf> {
    Some(data.join(FILE_NAME)).filter(|path| path.exists())
}

/// Reads a backup line by line and checks it.
struct Reader {
    path: PathBuf,
    file: BufReader<File>,
    checksum: u32,
    line: u64,
}

impl Reader {
    fn open(path: &Path) -> Result<Reader> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut reader =
            Reader { path: path.into(), file: BufReader::new(file), checksum: 0, line: 0 };
        match reader.next() {
            Ok(Some(BackupRecord::Backup { format: BACKUP_FORMAT, .. })) => Ok(reader),
            Ok(Some(BackupRecord::Backup { format, version, .. })) => bail!(
                "{} has format {format} of baton {version}, and this version reads format \
                 {BACKUP_FORMAT}; restore it with the version that wrote it",
                path.display()
            ),
            _ => bail!("{} is not a backup of Baton, or it is damaged", path.display()),
        }
    }

    /// The next record. None after the last one, if the checksum matches.
    fn next(&mut self) -> Result<Option<BackupRecord>> {
        let mut line = Vec::new();
        self.file
            .read_until(b'\n', &mut line)
            .with_context(|| format!("cannot read {}", self.path.display()))?;
        self.line += 1;
        let damaged = |why: &str| {
            anyhow!(
                "{} is damaged: line {} {why}; use another backup",
                self.path.display(),
                self.line
            )
        };
        if line.last() != Some(&b'\n') {
            return Err(damaged("is incomplete"));
        }
        match serde_json::from_slice(&line) {
            Ok(BackupRecord::End { checksum }) if checksum == self.checksum => Ok(None),
            Ok(BackupRecord::End { .. }) => Err(damaged("has another checksum than the file")),
            Ok(record) => {
                self.checksum = crc32c::crc32c_append(self.checksum, &line);
                Ok(Some(record))
            }
            Err(e) => Err(damaged(&format!("cannot be read ({e})"))),
        }
    }
}

/// What a backup contains.
struct Summary {
    topics: usize,
    groups: usize,
    last_token: u64,
    group_epoch: i32,
    /// How long a member of the lost cluster may still use its partitions.
    session: Duration,
}

impl Summary {
    /// Reads and checks the whole file.
    fn read(path: &Path) -> Result<Summary> {
        let mut reader = Reader::open(path)?;
        let (mut topics, mut groups, mut last_group) = (0, 0, String::new());
        let (mut tokens, mut epochs) = (0, 0);
        // Members that joined after the backup have at least the default.
        let mut session_ms = GroupConfig::default().session_timeout_ms;
        while let Some(record) = reader.next()? {
            match record {
                BackupRecord::Shard { last_token, group_epoch, session_timeout_ms, .. } => {
                    (tokens, epochs) = (last_token.max(tokens), group_epoch.max(epochs));
                    session_ms = session_ms.max(session_timeout_ms);
                }
                BackupRecord::Offsets { group, .. } if group != last_group => {
                    groups += 1;
                    last_group = group;
                }
                BackupRecord::Topic { .. } => topics += 1,
                BackupRecord::Settings { settings, .. } => {
                    let changed = settings.get(Setting::SessionTimeout.name()).copied();
                    session_ms = session_ms.max(changed.unwrap_or(0));
                }
                _ => {}
            }
        }
        let session = Duration::from_millis(session_ms);
        Ok(Summary { topics, groups, last_token: tokens, group_epoch: epochs, session })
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
        leave_oldest_level(node).await;
        let summary = Summary::read(path)?;
        restore_metadata(node, path).await?;
        restore_offsets(node, path).await?;
        let left = summary.session.saturating_sub(started.elapsed());
        tracing::info!(
            topics = summary.topics,
            groups = summary.groups,
            wait_s = left.as_secs(),
            "backup restored, waiting for the leases of the lost cluster to end"
        );
        tokio::time::sleep(left).await;
        let wall_us = SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros() as u64;
        node.create_cluster(CounterFloors::above(summary.last_token, summary.group_epoch, wall_us))
            .await;
    }
    fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
}

/// Earlier versions cannot read the command that creates a restored cluster. The new cluster has no
/// earlier version to return to, so it need not wait.
async fn leave_oldest_level(node: &Node) {
    while node.metadata().feature_level == FeatureLevel::OLDEST {
        if let Some((level, _)) = node.cluster().next_feature_level {
            let _ = node.change_metadata(MetaCommand::RaiseFeatureLevel { level }).await;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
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
    while let Some(record) = reader.next()? {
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
    let id_if_new = parse_hex128(topic_id).context("the id of a topic is not valid")?;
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

async fn restore_offsets(node: &Node, path: &Path) -> Result<()> {
    let (mut reader, mut steps) = (Reader::open(path)?, Steps::default());
    let image = node.metadata();
    while let Some(record) = reader.next()? {
        let BackupRecord::Offsets { group, topic, topic_id, offsets } = record else { continue };
        let known = image.topics.get(&TopicName::from(topic.as_str())).map(|t| t.id);
        // The topic was deleted, perhaps also created again, while the backup was written.
        if known != parse_hex128(&topic_id) {
            continue;
        }
        let offsets = offsets.into_iter().map(|o| commit_offset(&topic, o)).collect();
        let request = Request {
            group: group.as_str().into(),
            command: Command::Commit(Commit { member: None, offsets }),
            budget_ms: None,
            min_meta_revision: image.revision,
            principal: None,
        };
        let node = node.clone();
        steps.add(async move { commit(&node, request).await }).await?;
    }
    steps.finish().await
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

async fn commit(node: &Node, request: Request) -> Result<()> {
    loop {
        match node.request(request.clone(), TIMEOUT).await {
            Ok(Response::Committed(results)) => {
                let refused = results.into_iter().find_map(|(p, r)| Some((p, r.err()?)));
                return match refused {
                    Some((p, e)) => Err(anyhow!("group {}: offset of {p}: {e}", request.group)),
                    None => Ok(()),
                };
            }
            Ok(_) => bail!("group {}: unexpected response", request.group),
            Err(RequestError::Group(GroupError::Loading { .. }))
            | Err(RequestError::Unavailable { .. }) => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(RequestError::Group(e)) => return Err(anyhow!("group {}: {e}", request.group)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_backup(path: &Path, format: u16) {
        let mut text = Vec::new();
        let add = |record: &BackupRecord, text: &mut Vec<u8>| {
            text.extend(serde_json::to_vec(record).unwrap());
            text.push(b'\n');
        };
        let (version, cluster_id) = ("9.9.9".to_string(), "0".repeat(32));
        add(&BackupRecord::Backup { format, version, cluster_id }, &mut text);
        let offset =
            BackupOffset { partition: 3, offset: 41, metadata: String::new(), leader_epoch: None };
        add(
            &BackupRecord::Offsets {
                group: "workers".into(),
                topic: "orders".into(),
                topic_id: "1".repeat(32),
                offsets: vec![offset],
            },
            &mut text,
        );
        add(&BackupRecord::End { checksum: crc32c::crc32c(&text) }, &mut text);
        fs::write(path, text).unwrap();
    }

    fn error_of(file: &Path, data: &Path) -> String {
        let options = Options { file: file.into(), data: data.into(), output: <_>::default() };
        run(options).unwrap_err().to_string()
    }

    #[test]
    fn only_a_complete_backup_is_restored_and_only_into_an_empty_directory() {
        let dir = std::env::temp_dir().join(format!("baton-restore-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        let (file, data) = (dir.join("backup"), dir.join("data"));

        write_backup(&file, BACKUP_FORMAT + 1);
        let newer = error_of(&file, &data);
        assert!(newer.contains("format 2 of baton 9.9.9"), "{newer}");

        write_backup(&file, BACKUP_FORMAT);
        let good = fs::read_to_string(&file).unwrap();
        let damages = [
            (good.replace("41", "42"), "line 3 has another checksum"),
            (good[..good.len() - 5].to_string(), "line 3 is incomplete"),
            (good.lines().take(2).map(|l| format!("{l}\n")).collect(), "line 3 is incomplete"),
            (good.replace("\"offset\":", "\"x\":"), "line 2 cannot be read"),
            ("hello\n".to_string(), "is not a backup"),
        ];
        for (text, expected) in damages {
            fs::write(&file, text).unwrap();
            let error = error_of(&file, &data);
            assert!(error.contains(expected), "{expected:?}: {error}");
        }
        assert!(!data.exists(), "a refused backup changes nothing");

        fs::write(&file, &good).unwrap();
        // A new volume, after a try that a full disk has interrupted.
        fs::create_dir_all(data.join("lost+found")).unwrap();
        fs::write(data.join("restore.part"), &good[..9]).unwrap();
        let restore =
            || run(Options { file: file.clone(), data: data.clone(), output: <_>::default() });
        restore().unwrap();
        assert_eq!(fs::read_to_string(pending(&data).unwrap()).unwrap(), good);
        assert!(restore().unwrap_err().to_string().contains("is not empty"));
        fs::remove_file(pending(&data).unwrap()).unwrap();
        fs::create_dir(data.join("wal")).unwrap();
        assert!(restore().unwrap_err().to_string().contains("contains wal"));
        fs::remove_dir_all(&dir).unwrap();
    }
}
