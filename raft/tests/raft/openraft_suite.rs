//! The storage test suite of openraft, run on the log store and the state machine adapter.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use baton_raft::internal::{
    GroupCheckpoint, GroupLogStore, LogWriter, SnapshotDir, StateMachineAdapter, TypeConfig,
};
use baton_storage::{
    Disk, Kv, RealDisk, SimDisk, SimKv, SledKv,
    wal::{Wal, WalOptions},
};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use crate::common::Machine;

type Storage = Result<((), GroupLogStore, StateMachineAdapter), StorageError<TypeConfig>>;

async fn open_storage<D: Disk + Clone + Sync>(log: D, snapshots: D, state: Arc<dyn Kv>) -> Storage {
    let (wal, logs) = Wal::open(log, WalOptions::new(64 << 10, [7; 24])).unwrap();
    let writer = LogWriter::start(wal, 4, Arc::default()).unwrap();
    let store = GroupLogStore::open(0, &logs.get(&0).cloned().unwrap_or_default(), writer).unwrap();
    let checkpoint = GroupCheckpoint::open(state, 0, [7; 24]).unwrap();
    let adapter = StateMachineAdapter::open(
        0,
        Box::new(Machine::default()),
        checkpoint,
        Arc::new(SnapshotDir::new(snapshots, 0)),
        store.clone(),
    )
    .await
    .unwrap();
    Ok(((), store, adapter))
}

struct Simulated;
impl StoreBuilder<TypeConfig, GroupLogStore, StateMachineAdapter> for Simulated {
    async fn build(&self) -> Storage {
        open_storage(SimDisk::new(), SimDisk::new(), Arc::new(SimKv::default())).await
    }
}

/// Each store uses its own directory.
struct Real(PathBuf, AtomicU64);
impl StoreBuilder<TypeConfig, GroupLogStore, StateMachineAdapter> for Real {
    async fn build(&self) -> Storage {
        let directory = self.0.join(self.1.fetch_add(1, Relaxed).to_string());
        let disk = |name: &str| {
            let path = directory.join(name);
            std::fs::create_dir_all(&path).unwrap();
            RealDisk::open(&path).unwrap()
        };
        let (log, snapshots) = (disk("wal"), disk("snapshots"));
        open_storage(log, snapshots, Arc::new(SledKv::open(&directory.join("state")).unwrap()))
            .await
    }
}

#[tokio::test]
async fn simulated_storage_passes_the_suite() {
    Suite::test_all(Simulated).await.unwrap();
}

#[tokio::test]
async fn files_and_sled_pass_the_suite() {
    let directory = std::env::temp_dir().join(format!("baton-suite-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&directory);
    Suite::test_all(Real(directory.clone(), AtomicU64::new(0))).await.unwrap();
    let _ = std::fs::remove_dir_all(&directory);
}
