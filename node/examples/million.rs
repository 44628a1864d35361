//! Sends a million offset commits to one node on real files, and prints the size of its data
//! directory. Fails if the size exceeds the bounds in `docs/operations/storage.md`.
//!
//! `cargo run --release -p baton-node --example million [COMMITS [SEGMENT_KIB [DIR]]]`

#[path = "../tests/common/mod.rs"]
mod common;
#[path = "../tests/node/bound/workload.rs"]
mod workload;

use std::path::PathBuf;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |i: usize, default: u64| {
        args.get(i).map_or(default, |a| {
            a.parse().unwrap_or_else(|_| {
                panic!("{a:?} is not a number; usage: million [COMMITS [SEGMENT_KIB [DIR]]]")
            })
        })
    };
    let temporary = std::env::temp_dir().join(format!("baton-million-{}", std::process::id()));
    let dir = args.get(2).map_or(temporary.clone(), PathBuf::from);
    let workload = workload::Workload {
        dir: dir.clone(),
        commits: number(0, 1_000_000),
        segment_bytes: number(1, 1024) << 10,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("the runtime starts");
    let report = runtime.block_on(workload::run(workload));
    report.print();
    if dir == temporary {
        let _ = std::fs::remove_dir_all(&temporary);
    }
    report.check();
}
