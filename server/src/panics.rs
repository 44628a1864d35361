//! What a node does after a panic.
//!
//! tokio ends only the task that has panicked, and a thread only itself. The node would keep its
//! shards without doing their work. So the process exits, unless the panic is caught with
//! [`baton_coordinator::panics`].

use crate::log;
use baton_coordinator::panics::is_caught;
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    panic::PanicHookInfo,
    sync::atomic::{AtomicBool, Ordering},
};

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Replaces the default hook, which writes to standard error and can block.
pub fn set_hook() {
    std::panic::set_hook(Box::new(handle));
}

/// From now on a panic is only logged. Tasks can panic when the runtime of another one shuts down,
/// and the stop has a time limit of its own.
pub fn note_stop() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

fn handle(panic: &PanicHookInfo) {
    let text = panic.payload_as_str().unwrap_or("no message");
    let at = panic.location().map_or_else(String::new, ToString::to_string);
    let backtrace = Some(Backtrace::capture()).filter(|b| b.status() == BacktraceStatus::Captured);
    let (thread, backtrace) = (std::thread::current(), backtrace.map(|b| b.to_string()));
    tracing::error!(thread = thread.name(), at, backtrace, "panicked: {text}");
    if is_caught() || IS_STOPPING.load(Ordering::Relaxed) {
        return;
    }
    log::write_last(&format!(
        "exiting after a panic in a background task, at {at}. Restart the node and report this as \
         a bug"
    ));
    std::process::exit(1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::LogFormat;
    use baton_node::catch_panic;
    use std::{pin::pin, process::Command};

    /// Tells a copy of the test program where to panic.
    const PLACE: &str = "PANIC_TEST_PLACE";

    fn panic_in(place: &str) {
        log::start(LogFormat::Text).expect("a log");
        set_hook();
        let bug = || panic!("a bug\nwith two lines");
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let request = async move {
                tokio::task::yield_now().await;
                bug()
            };
            match place {
                "thread" => drop(std::thread::spawn(bug).join()),
                "blocking task" => drop(tokio::task::spawn_blocking(bug).await),
                "task" => drop(tokio::spawn(request).await),
                "task of a request" => drop(catch_panic(pin!(tokio::spawn(request))).await),
                _ => assert!(catch_panic(pin!(request)).await.is_err()),
            }
        });
        log::flush();
    }

    #[test]
    fn only_the_panic_of_a_request_is_survived() {
        if let Ok(place) = std::env::var(PLACE) {
            return panic_in(&place);
        }
        for place in ["thread", "blocking task", "task", "task of a request", "request"] {
            let mut copy = Command::new(std::env::current_exe().expect("this program"));
            copy.arg("only_the_panic_of_a_request").env(PLACE, place).env_remove(log::VARIABLE);
            let output = copy.output().expect("it starts");
            let log = String::from_utf8_lossy(&output.stderr);
            assert!(log.contains(r"panicked: a bug\nwith two lines"), "{place}: {log}");
            let exits = place != "request";
            assert_eq!(log.contains("exiting after a panic"), exits, "{place}: {log}");
            assert_eq!(output.status.code(), Some(exits.into()), "{place}: {log}");
        }
    }
}
