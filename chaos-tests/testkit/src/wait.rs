//! Waits for a condition, with a deadline.

use std::{
    fmt::Debug,
    future::poll_fn,
    task::Poll,
    thread,
    time::{Duration, Instant},
};

/// How long a test waits for something that must happen, even on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// What a condition returns: `true`, `Some` or `Ok` once it holds.
pub trait Attempt {
    type Value;
    /// The value, or a description of the current state.
    fn outcome(self) -> Result<Self::Value, String>;
}

impl Attempt for bool {
    type Value = ();
    fn outcome(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".into())
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;
    fn outcome(self) -> Result<T, String> {
        self.ok_or_else(|| "None".into())
    }
}

impl<T, E: Debug> Attempt for Result<T, E> {
    type Value = T;
    fn outcome(self) -> Result<T, String> {
        self.map_err(|state| format!("{state:?}"))
    }
}

/// Polls `condition` until it holds, and returns its value. Panics with the last state after
/// [`PATIENCE`].
#[track_caller]
pub fn eventually<A: Attempt>(what: &str, condition: impl FnMut() -> A) -> A::Value {
    match try_eventually(what, PATIENCE, condition) {
        Ok(value) => value,
        Err(timeout) => panic!("{timeout}"),
    }
}

/// Like [`eventually`], but returns an error after `limit`.
pub fn try_eventually<A: Attempt>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> A,
) -> std::io::Result<A::Value> {
    let began = Instant::now();
    loop {
        match condition().outcome() {
            Ok(value) => return Ok(value),
            Err(state) => thread::sleep(backoff(what, began, limit, &state)?),
        }
    }
}

/// Like [`eventually`], without blocking the runtime. It waits in real time, so it does not suit a
/// paused or simulated clock.
pub async fn eventually_async<A: Attempt>(
    what: &str,
    mut condition: impl AsyncFnMut() -> A,
) -> A::Value {
    let began = Instant::now();
    loop {
        let state = match condition().await.outcome() {
            Ok(value) => return value,
            Err(state) => state,
        };
        sleep(backoff(what, began, PATIENCE, &state).unwrap_or_else(|e| panic!("{e}"))).await;
    }
}

/// The time until the next attempt. It grows, so that short waits are precise and long ones cheap.
fn backoff(what: &str, began: Instant, limit: Duration, state: &str) -> std::io::Result<Duration> {
    let waited = began.elapsed();
    if waited >= limit {
        let text = format!("timed out after {limit:?}: {what}; last state: {state}");
        return Err(std::io::Error::new(std::io::ErrorKind::TimedOut, text));
    }
    Ok((waited / 10).clamp(Duration::from_millis(2), Duration::from_millis(100)))
}

/// Uses a thread, because a dependency on tokio would delay the first `cargo xtask` command.
async fn sleep(duration: Duration) {
    let end = Instant::now() + duration;
    poll_fn(|context| {
        let Some(rest) = end.checked_duration_since(Instant::now()) else { return Poll::Ready(()) };
        let waker = context.waker().clone();
        thread::spawn(move || {
            thread::sleep(rest);
            waker.wake();
        });
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_is_returned() {
        let mut attempts = [None, None, Some(3), Some(4)].into_iter();
        assert_eq!(eventually("a number", || attempts.next().flatten()), 3);
    }

    #[test]
    fn a_timeout_names_the_condition_and_its_last_state() {
        let result = try_eventually("three voters", Duration::ZERO, || Err::<(), _>([1, 2]));
        assert!(result.unwrap_err().to_string().ends_with("three voters; last state: [1, 2]"));
    }
}
