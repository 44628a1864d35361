//! `baton backup --data`: a backup from the data directories of stopped nodes, for a cluster that
//! has lost its quorum. The directories are only read.

use crate::data_dir::StoppedDir;
use anyhow::{Error, Result, anyhow, bail};
use baton_api_types::hex128;
use baton_cli::{BackupOptions, Failure, backup_file::Writer, print_error};
use baton_coordinator::types::{state::ShardState, topics::Metadata};
use baton_node::StoppedNodes;
use baton_storage::ReadOnlyDisk;
use std::{path::PathBuf, process::ExitCode, sync::Arc};

pub fn run(options: &BackupOptions) -> Result<ExitCode> {
    let (file, directories) = options.paths();
    if directories.is_empty() {
        bail!(Failure::usage("the file is missing: run `baton backup FILE --data DIR...`"));
    }
    let opened = directories.iter().map(|dir| StoppedDir::open(dir));
    let opened = opened.collect::<Result<Vec<_>>>()?;
    let cluster_id = hex128(common_cluster(&opened)?);
    let mut nodes = read(&opened)?;
    let mut image = nodes.take_metadata().map_err(Error::msg)?;
    if image.cluster_id == 0 {
        bail!("the log does not contain the creation of the cluster; add another node's directory");
    }
    let mut writer = Writer::create(file, cluster_id, image.feature_level.0)?;
    let missing = nodes.missing_shards(image.shards);
    for shard in (0..image.shards).filter(|shard| !missing.contains(shard)) {
        let state = nodes.take_shard(shard).map_err(Error::msg)?;
        cover_offsets(Arc::make_mut(&mut image), &state);
        baton_api::shard_records(shard, state).try_for_each(|record| writer.record(&record))?;
    }
    baton_api::metadata_records(image).try_for_each(|record| writer.record(&record))?;
    // Only now, so that standard output shows what these directories do contain.
    if !missing.is_empty() {
        let missing: Vec<String> = missing.iter().map(u16::to_string).collect();
        bail!(
            "these shards are in none of the directories: {}. Each shard is on three nodes: add the \
             directories of other nodes to --data, or restore an earlier backup",
            missing.join(", ")
        );
    }
    options.report(&writer.finish()?);
    print_error(
        "warning: the backup may lack the latest writes, which only other nodes had received",
    );
    Ok(ExitCode::SUCCESS)
}

/// The cluster that all directories belong to.
fn common_cluster(directories: &[StoppedDir]) -> Result<u128> {
    let mut first: Option<(u128, &PathBuf)> = None;
    for StoppedDir { node, dir, .. } in directories {
        let cluster = node.cluster_id()?;
        if cluster == 0 {
            bail!("{} belongs to no cluster yet; omit it", dir.display());
        }
        let (expected, other) = *first.get_or_insert((cluster, dir));
        if cluster != expected {
            bail!(
                "{} belongs to cluster {expected:032x}, but {} to cluster {cluster:032x}; name the \
                 directories of one cluster",
                other.display(),
                dir.display()
            );
        }
    }
    Ok(first.map_or(0, |(cluster, _)| cluster))
}

fn read(directories: &[StoppedDir]) -> Result<StoppedNodes> {
    let mut nodes = StoppedNodes::default();
    for StoppedDir { node, dir, .. } in directories {
        let [wal, snapshots] = ["wal", "snapshots"].map(|name| ReadOnlyDisk(dir.join(name)));
        nodes
            .add((node.node_id, node.directory_id()?), node.wal_segment_bytes, &wal, &snapshots)
            .map_err(|e| anyhow!("cannot read {}: {e}", dir.display()))?;
    }
    Ok(nodes)
}

/// Adds the partitions that have offsets to their topics. A node's copy of a shard can be newer than
/// its copy of the topics.
fn cover_offsets(image: &mut Metadata, state: &ShardState) {
    for (partition, offset) in state.groups.values().flat_map(|group| group.offsets.iter()) {
        if let Some(topic) = image.topics.get_mut(&partition.topic)
            && topic.id == offset.topic_id
        {
            topic.partitions = topic.partitions.max(partition.partition + 1);
        }
    }
}
