//! Where tasks run.
//!
//! The Raft groups of a node and its connections to peers have a thread of their own, so that no
//! other work of the process delays a heartbeat or a vote. tokio can stop all timers and sockets of
//! a runtime while one of its tasks runs, even if other threads are idle. Work that may take long,
//! such as applying an entry, therefore runs on the runtime that started the node.
//!
//! A simulation has one thread and no runtimes to choose from.

use std::future::Future;
use std::io;
use std::time::Duration;

use tokio::task::JoinHandle;

/// Spawns tasks on one runtime, also from the threads of others.
#[derive(Clone, Debug)]
pub struct Executor {
    #[cfg(not(madsim))]
    runtime: tokio::runtime::Handle,
}

impl Executor {
    /// The runtime of the caller.
    pub fn current() -> Executor {
        Executor {
            #[cfg(not(madsim))]
            runtime: tokio::runtime::Handle::current(),
        }
    }

    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        #[cfg(not(madsim))]
        return self.runtime.spawn(task);
        #[cfg(madsim)]
        tokio::spawn(task)
    }

    /// Runs a task there and waits for its result.
    ///
    /// # Errors
    ///
    /// The task panicked, or the runtime is stopping.
    pub async fn run<F>(&self, task: F) -> io::Result<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        #[cfg(not(madsim))]
        return self.spawn(task).await.map_err(io::Error::other);
        #[cfg(madsim)]
        Ok(task.await)
    }
}

/// The thread of the Raft groups. It ends when this is dropped.
pub struct RaftThread {
    pub executor: Executor,
    #[cfg(not(madsim))]
    _running: tokio::sync::oneshot::Sender<()>,
}

impl RaftThread {
    #[cfg(not(madsim))]
    pub fn start(heartbeat: Duration) -> io::Result<RaftThread> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let executor = Executor { runtime: runtime.handle().clone() };
        let (running, ended) = tokio::sync::oneshot::channel();
        std::thread::Builder::new().name("baton-raft".into()).spawn(move || {
            super::tokio::share_ticks(heartbeat);
            // An error means that the node was dropped.
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        })?;
        Ok(RaftThread { executor, _running: running })
    }

    #[cfg(madsim)]
    pub fn start(_heartbeat: Duration) -> io::Result<RaftThread> {
        Ok(RaftThread { executor: Executor::current() })
    }
}
