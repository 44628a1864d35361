//! Where the writer runs, and how jobs and results travel.
//!
//! Both pass through a task on the Raft thread. The entries that the groups append in one pass of
//! that thread therefore share a sync, and the groups learn of it with one wake-up. Each direction
//! is a single queue, so a group's writes complete in order (`safety.md` 48).

use std::io;
use std::sync::Arc;

use baton_storage::Disk;
use baton_storage::wal::Wal;
use tokio::sync::mpsc::{self, UnboundedReceiver};

use super::{Completed, Job, LogHealth, LogWriter, Writer};
use crate::failure::NodeFailure;

impl LogWriter {
    /// Starts the writer. Call it on the runtime of the Raft groups. A group may pin `pin_segments`
    /// segments before the current one.
    pub fn start<D: Disk>(
        wal: Wal<D>,
        pin_segments: u64,
        failure: Arc<NodeFailure>,
    ) -> io::Result<LogWriter> {
        let (jobs, submitted) = mpsc::unbounded_channel();
        let (completed, results) = mpsc::unbounded_channel();
        let health = Arc::<LogHealth>::default();
        run(Writer::new(wal, pin_segments, failure, health.clone(), completed), submitted)?;
        tokio::spawn(call_back(results));
        Ok(LogWriter { jobs, health })
    }
}

async fn call_back(mut results: UnboundedReceiver<Completed>) {
    while let Some((callbacks, result)) = results.recv().await {
        callbacks.into_iter().for_each(|done| done.complete(&result));
    }
}

/// Runs the writer on its own thread, because a sync blocks.
#[cfg(not(madsim))]
fn run<D: Disk>(mut writer: Writer<D>, mut submitted: UnboundedReceiver<Job>) -> io::Result<()> {
    use std::sync::mpsc::RecvTimeoutError;
    let (batches, queue) = std::sync::mpsc::channel::<Vec<Job>>();
    std::thread::Builder::new().name("baton-wal".into()).spawn(move || {
        loop {
            let first = match writer.idle_timeout() {
                None => queue.recv().map_err(RecvTimeoutError::from),
                Some(timeout) => queue.recv_timeout(timeout),
            };
            if matches!(first, Err(RecvTimeoutError::Disconnected)) {
                return;
            }
            if writer.write_batch(first.into_iter().chain(queue.try_iter()).flatten()).is_break() {
                return;
            }
        }
    })?;
    tokio::spawn(async move {
        let mut batch = Vec::new();
        while submitted.recv_many(&mut batch, usize::MAX).await > 0 {
            if batch.iter().any(|job| matches!(job, Job::Stop(_))) {
                submitted.close();
            }
            if batches.send(std::mem::take(&mut batch)).is_err() {
                return;
            }
        }
    });
    Ok(())
}

/// Runs the writer as a task, because a simulation has no threads. A sync takes a random time.
#[cfg(madsim)]
fn run<D: Disk>(mut writer: Writer<D>, mut submitted: UnboundedReceiver<Job>) -> io::Result<()> {
    use madsim::rand::{Rng, thread_rng};
    use std::time::Duration;
    tokio::spawn(async move {
        loop {
            // What arrives during the sync waits for the next one.
            let mut batch = Vec::new();
            let received = submitted.recv_many(&mut batch, usize::MAX);
            let received = match writer.idle_timeout() {
                None => Some(received.await),
                Some(timeout) => tokio::time::timeout(timeout, received).await.ok(),
            };
            if received == Some(0) {
                return;
            }
            if !batch.is_empty() {
                let is_slow = thread_rng().gen_bool(0.02);
                let us = thread_rng().gen_range(if is_slow { 5_000..60_000 } else { 200..3_000 });
                tokio::time::sleep(Duration::from_micros(us) + crate::faults::slow_disk()).await;
            }
            if writer.write_batch(batch).is_break() {
                return;
            }
        }
    });
    Ok(())
}
