//! `baton backup`: writes topics, settings and offsets of the cluster to a file.

use crate::api::{Api, Exit, Failure};
use crate::report::done;
use baton_api_types::{BACKUP_FORMAT, BackupRecord, ClusterView};
use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

/// A file and the checksum of what was written to it.
struct Output {
    file: BufWriter<File>,
    checksum: u32,
    bytes: u64,
}

impl Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    fn record(&mut self, record: &BackupRecord) -> io::Result<()> {
        let mut line = serde_json::to_vec(record)?;
        line.push(b'\n');
        self.write(&line)
    }
}

/// Writes the backup under a temporary name first, so that `path` is complete or absent.
pub fn run(api: &Api, path: &Path) -> Result<Exit, Failure> {
    let failed = |e: io::Error| Failure::new(format!("cannot write {}: {e}", path.display()));
    if path.exists() {
        return Err(Failure::new(format!(
            "{} exists already; choose another name",
            path.display()
        )));
    }
    let cluster: ClusterView = api.get("/v1/cluster")?;
    let Some(cluster_id) = cluster.cluster_id else {
        return Err(Failure::new("the cluster is forming; retry when `baton health` succeeds"));
    };
    let temporary = PathBuf::from(format!("{}.part", path.display()));
    let file = BufWriter::new(File::create(&temporary).map_err(failed)?);
    let mut out = Output { file, checksum: 0, bytes: 0 };
    let version = env!("CARGO_PKG_VERSION").to_string();
    let first = BackupRecord::Backup { format: BACKUP_FORMAT, version, cluster_id };
    out.record(&first).map_err(failed)?;
    let shards = cluster.shards.iter().map(|s| format!("/v1/backup?shard={}", s.shard));
    for part in shards.chain(["/v1/backup".to_string()]) {
        api.download(&part, &mut |bytes| out.write(bytes).map_err(failed))?;
    }
    let end = BackupRecord::End { checksum: out.checksum };
    out.record(&end).map_err(failed)?;
    let bytes = out.bytes;
    let file = out.file.into_inner().map_err(|e| failed(e.into_error()))?;
    file.sync_all().map_err(failed)?;
    fs::rename(&temporary, path).map_err(failed)?;
    let json = serde_json::json!({"file": path.display().to_string(), "bytes": bytes});
    done(api, &json, &format!("wrote {} ({bytes} bytes)", path.display()))
}
