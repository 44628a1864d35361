//! The files in a data directory that record refusals (`safety.md` 22): `REFUSED` if a peer has
//! refused this directory, and `refused-peers.json` for the directories that this node has refused.
//! `OUTVOTED-meta` and `OUTVOTED-shard-N` mark the replicas that are out of use (`safety.md` 26).

use crate::data_dir::write_new;
use anyhow::{Context, Result, bail};
use baton_raft::{GroupNo, RefusalStore, RefusedPeer};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

const MARK: &str = "REFUSED";
const PEERS: &str = "refused-peers.json";

#[derive(Debug)]
struct RefusalFiles {
    dir: PathBuf,
    peers: Vec<RefusedPeer>,
    /// The names in the directory at the start.
    files: BTreeSet<OsString>,
}

fn outvoted_mark(group: GroupNo) -> String {
    match group.checked_sub(1) {
        Some(shard) => format!("OUTVOTED-shard-{shard}"),
        None => "OUTVOTED-meta".into(),
    }
}

/// Opens the files of node `node_id`. Fails if its directory was refused.
pub fn open(dir: &Path, node_id: u64) -> Result<Arc<dyn RefusalStore>> {
    if let Some(reason) = read(&dir.join(MARK))? {
        bail!(
            "{} was refused at an earlier start and must not vote again ({}). Start node {node_id} \
             on its current directory if that still exists; otherwise run `baton node replace \
             {node_id} HOST:PORT`, and start the new node on an empty directory",
            dir.display(),
            String::from_utf8_lossy(&reason).trim()
        );
    }
    let path = dir.join(PEERS);
    let peers = read(&path)?.map(|bytes| serde_json::from_slice(&bytes)).transpose();
    let peers = peers.with_context(|| {
        format!(
            "{} is damaged; make sure that no refused node is running, then delete it",
            path.display()
        )
    })?;
    let files = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect())
        .with_context(|| format!("cannot read {}", dir.display()))?;
    Ok(Arc::new(RefusalFiles { dir: dir.into(), peers: peers.unwrap_or_default(), files }))
}

fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

impl RefusalFiles {
    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        write_new(&self.dir.join(name), bytes, 0o644)
            .map_err(|e| io::Error::other(format!("{e:#}")))
    }
}

impl RefusalStore for RefusalFiles {
    fn refused_peers(&self) -> Vec<RefusedPeer> {
        self.peers.clone()
    }

    fn store_refused_peers(&self, peers: &[RefusedPeer]) -> io::Result<()> {
        self.write(PEERS, &serde_json::to_vec(peers)?)
    }

    fn mark_refused(&self, reason: &str) -> io::Result<()> {
        // An empty file is a mark too, and a full disk may still have room for it.
        self.write(MARK, format!("{reason}\n").as_bytes())
            .or_else(|_| fs::File::create(self.dir.join(MARK))?.sync_all())
    }

    fn was_outvoted(&self, group: GroupNo) -> bool {
        self.files.contains(&OsString::from(outvoted_mark(group)))
    }

    fn mark_outvoted(&self, group: GroupNo) -> io::Result<()> {
        // The file is empty, so that a full disk may still have room for it.
        fs::File::create(self.dir.join(outvoted_mark(group)))?.sync_all()?;
        fs::File::open(&self.dir)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_survive_a_restart() {
        let dir = std::env::temp_dir().join(format!("baton-verdicts-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        for group in [0, 2] {
            open(&dir, 1).unwrap().mark_outvoted(group).unwrap();
        }
        // The stored format.
        assert!(dir.join("OUTVOTED-meta").exists() && dir.join("OUTVOTED-shard-1").exists());
        let store = open(&dir, 1).unwrap();
        assert_eq!([0, 1, 2].map(|group| store.was_outvoted(group)), [true, false, true]);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn refusals_survive_a_restart() {
        let dir = std::env::temp_dir().join(format!("baton-refusals-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        // The stored format.
        let stored = format!(
            r#"[{{"node":3,"directory":{:?},"positions":{{"1":{}}}}}]"#,
            [7; 24], r#"{"term":5,"last":9,"last_committed":8}"#
        );
        let peers: Vec<RefusedPeer> = serde_json::from_str(&stored).unwrap();
        open(&dir, 1).unwrap().store_refused_peers(&peers).unwrap();
        assert_eq!(fs::read_to_string(dir.join(PEERS)).unwrap(), stored.replace(' ', ""));
        let store = open(&dir, 1).unwrap();
        assert_eq!(store.refused_peers(), peers);
        store.mark_refused("node 2: an old copy").unwrap();
        let error = open(&dir, 1).unwrap_err().to_string();
        assert!(error.contains("(node 2: an old copy)") && error.contains("replace 1"), "{error}");
        fs::remove_dir_all(&dir).unwrap();
    }
}
