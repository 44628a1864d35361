//! The thread that renews the leases of all members of this process. It has a runtime of its own,
//! with its own pool for name lookups, so the program's tasks cannot delay a heartbeat.
//!
//! A simulation has only one thread, and runs these tasks beside all others.

use crate::error::Error;
use tokio::{runtime::Handle, task::JoinHandle};

/// Whether the thread exists.
pub(crate) const IS_SEPARATE: bool = cfg!(not(madsim));

/// A task that is aborted when this is dropped.
pub(crate) struct Task<T>(pub JoinHandle<T>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(madsim)]
pub(crate) fn runtime() -> Result<Handle, Error> {
    Ok(Handle::current())
}

/// Starts the thread if this process has none. A child made by `fork` has not inherited it.
#[cfg(not(madsim))]
pub(crate) fn runtime() -> Result<Handle, Error> {
    use std::sync::{Mutex, PoisonError};
    static STARTED: Mutex<Option<(u32, Handle)>> = Mutex::new(None);

    let mut started = STARTED.lock().unwrap_or_else(PoisonError::into_inner);
    let process = std::process::id();
    if let Some((_, handle)) = started.as_ref().filter(|(owner, _)| *owner == process) {
        return Ok(handle.clone());
    }
    let handle =
        start().map_err(|e| Error::Invalid(format!("cannot start the lease thread: {e}")))?;
    *started = Some((process, handle.clone()));
    Ok(handle)
}

#[cfg(not(madsim))]
fn start() -> std::io::Result<Handle> {
    // The thread builds the runtime, because tokio panics if one is dropped inside another.
    let (sender, built) = std::sync::mpsc::channel();
    std::thread::Builder::new().name("baton-lease".into()).spawn(move || {
        #[cfg(unix)]
        crate::fork::watch_this_thread();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        match builder.enable_all().thread_name("baton-lookup").build() {
            Ok(runtime) => {
                let _ = sender.send(Ok(runtime.handle().clone()));
                runtime.block_on(std::future::pending::<()>());
            }
            Err(e) => drop(sender.send(Err(e))),
        }
    })?;
    built.recv().map_err(std::io::Error::other)?
}
