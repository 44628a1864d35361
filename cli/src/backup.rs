//! `baton backup`: writes topics, keys, settings and offsets of the cluster to a file.

#[cfg(test)]
mod tests;

use crate::{
    api::{Api, Connection, Exit, Failure, Format, print_json},
    backup_file::{self, Summary, Writer},
    output::{list_names, print, print_error, print_note},
};
use baton_api_types::{BackupCount, BackupRecord, ClusterView};
use std::path::{Path, PathBuf};

/// The options of `baton backup`.
#[derive(clap::Args, Debug)]
#[command(override_usage = "baton backup [OPTIONS] <FILE>")]
pub struct Options {
    #[command(flatten)]
    pub connection: Connection,
    /// The file to create, or - for standard output
    #[arg(required_unless_present = "data")]
    file: Option<PathBuf>,
    /// Read the data directories of stopped nodes instead of a running cluster
    #[arg(long, value_name = "DIR", num_args = 1..)]
    data: Vec<PathBuf>,
}

impl Options {
    /// The file and the data directories. `--data` takes all words after it, so the file can be the
    /// last of them.
    pub fn paths(&self) -> (&Path, &[PathBuf]) {
        match (&self.file, self.data.split_last()) {
            (Some(file), _) => (file, &self.data),
            (None, Some((file, directories))) => (file, directories),
            (None, None) => unreachable!("clap requires one of them"),
        }
    }

    /// Whether the backup is made from data directories. The `baton` binary does that itself.
    pub fn reads_directories(&self) -> bool {
        !self.data.is_empty()
    }

    /// Prints the result, to standard error if standard output has the backup.
    pub fn report(&self, summary: &Summary) {
        let file = self.paths().0;
        let (bytes, topics, groups) = (summary.bytes, summary.topics.len(), summary.groups);
        warn_of_deleted_topics(summary);
        let json = serde_json::json!({
            "file": file.to_string_lossy(), "bytes": bytes, "topics": topics, "groups": groups,
            "keys": summary.keys,
        });
        let keys = summary.describe_keys();
        let text =
            format!("({bytes} bytes). Topics: {topics}. Groups with offsets: {groups}.{keys}");
        match (self.connection.output, backup_file::is_stream(file)) {
            (Format::Json, false) => print_json(&json),
            (Format::Json, true) => print_note(&json.to_string()),
            (Format::Table, false) => print(&format!("wrote {} {text}", file.display())),
            (Format::Table, true) => print_note(&format!("wrote the backup {text}")),
        }
    }
}

/// Names the topics whose offsets a restore leaves out.
pub fn warn_of_deleted_topics(summary: &Summary) {
    let deleted = list_names(&summary.deleted_topics());
    if !deleted.is_empty() {
        print_error(&format!("warning: offsets of deleted topics are not restored: {deleted}"));
    }
}

impl From<backup_file::Error> for Failure {
    fn from(e: backup_file::Error) -> Failure {
        Failure::new(e.to_string())
    }
}

pub fn run(options: &Options) -> Result<Exit, Failure> {
    let api = Api::new(options.connection.clone())?;
    options.report(&download(&api, options.paths().0)?);
    Ok(Exit::Success)
}

fn suggest_data_directories(mut failure: Failure) -> Failure {
    if failure.exit == Exit::NoQuorum {
        failure.message = format!(
            "{}. If the quorum is lost permanently, stop the remaining nodes and add --data DIR.",
            failure.message.trim_end_matches('.')
        );
    }
    failure
}

fn download(api: &Api, path: &Path) -> Result<Summary, Failure> {
    let cluster: ClusterView = api.get("/v1/cluster").map_err(suggest_data_directories)?;
    let Some(cluster_id) = cluster.cluster_id else {
        return Err(Failure::new("the cluster is forming; retry when `baton health` succeeds"));
    };
    let mut file = Writer::create(path, cluster_id, cluster.feature_level)?;
    for shard in &cluster.shards {
        download_part(api, Some(shard.shard), &mut file)?;
    }
    download_part(api, None, &mut file)?;
    Ok(file.finish()?)
}

/// Copies the records of a shard, or else the topics and settings.
fn download_part(api: &Api, shard: Option<u16>, file: &mut Writer) -> Result<(), Failure> {
    let path = match shard {
        Some(n) => format!("/v1/backup?shard={n}&count=true"),
        None => "/v1/backup?count=true".into(),
    };
    let response = api.download(&path).map_err(|error| suggest_data_directories(error.into()))?;
    let incomplete = || {
        let part = shard.map_or("the topics and settings".into(), |n| format!("shard {n}"));
        Failure::new(format!(
            "the response with {part} is incomplete, so no backup was written; run the command again"
        ))
    };
    let mut records = 0;
    let mut count = None;
    api.read_lines(response, &mut |line| {
        if count.is_some() || !line.ends_with(b"\n") {
            return Err(incomplete());
        }
        if serde_json::from_slice::<BackupRecord>(line).is_ok() {
            records += 1;
            return Ok(file.line(line)?);
        }
        count = Some(serde_json::from_slice::<BackupCount>(line).map_err(|_| incomplete())?.count);
        Ok(())
    })
    .map_err(|failure| match failure.exit {
        // The connection broke. Scripts retry on this exit code.
        exit @ Exit::NoQuorum => Failure { exit, ..incomplete() },
        _ => failure,
    })?;
    if count == Some(records) { Ok(()) } else { Err(incomplete()) }
}
