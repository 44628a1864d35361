//! The async runtime that openraft runs on: tokio, or the simulator under `--cfg madsim`.

use std::pin::Pin;
use std::time::Duration;

mod executor;
#[cfg(madsim)]
mod madsim;
#[cfg(not(madsim))]
mod tokio;

pub use executor::{Executor, RaftThread};

#[cfg(not(madsim))]
pub type Rt = self::tokio::BootRuntime;
#[cfg(madsim)]
pub type Rt = self::madsim::SimRuntime;

/// Reads the clock of leases.
pub fn since_boot() -> Duration {
    #[cfg(madsim)]
    return Duration::from_nanos(crate::faults::now_ns());
    #[cfg(not(madsim))]
    <self::tokio::BootInstant as openraft::Instant>::now().0
}

/// The future of a function that other crates call and that does much.
///
/// The code of an `async fn` is compiled in the crate that awaits it, with the settings of that
/// crate, and again in the next one. A function that returns a boxed future is compiled once, here.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs blocking work outside the async threads. In the simulation, which has no threads, it runs
/// immediately.
///
/// # Errors
/// The work panicked.
pub async fn blocking<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    <Rt as openraft::AsyncRuntime>::spawn_blocking(f).await
}

/// Like [`blocking`], for long work that nothing waits for. It runs on a thread of its own with a
/// low priority, so that requests get the CPU first.
///
/// # Errors
/// The work panicked, or the thread cannot start.
pub async fn background<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    #[cfg(madsim)]
    return blocking(f).await;
    #[cfg(not(madsim))]
    {
        let (done, result) = ::tokio::sync::oneshot::channel();
        std::thread::Builder::new().name("baton-background".into()).spawn(move || {
            // Other systems would change the whole process.
            #[cfg(target_os = "linux")]
            // SAFETY: the call only changes the priority of this thread. After an error it stays.
            unsafe {
                libc::setpriority(libc::PRIO_PROCESS, 0, 10)
            };
            // The node may have stopped.
            let _ = done.send(f());
        })?;
        result.await.map_err(std::io::Error::other)
    }
}
