//! Keeps the panic of a request or a job from exiting the process.

use baton_coordinator::panics::{self, Panicked};
use std::{
    future::{Future, poll_fn},
    pin::Pin,
    task::Poll,
};

/// As [`panics::catch`], except in a simulation, which must fail at the first panic.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    if cfg!(madsim) { Ok(work()) } else { panics::catch(work) }
}

/// Runs a request or a connection, and turns its panic into an error. Tasks that it spawns are not
/// covered. The future is pinned by the caller, so that its state is not stored twice.
pub fn catch_panic<F: Future + ?Sized>(
    mut work: Pin<&mut F>,
) -> impl Future<Output = Result<F::Output, Panicked>> {
    poll_fn(move |context| match catch(|| work.as_mut().poll(context)) {
        Ok(progress) => progress.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    })
}
