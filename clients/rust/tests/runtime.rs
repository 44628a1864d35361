//! A member in a program whose runtime is blocked, and the signals of `run`.
//!
//! This is a separate binary, because signals affect the whole process.

mod common;

use baton_client::{Event, Guard, Member, StopReason};
use baton_testkit::{PATIENCE, eventually_async};
use common::{heartbeat_response, no_content, ok, serve};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
        mpsc,
    },
    time::Duration,
};
use tokio::runtime::{Builder, Runtime};

/// A server on a runtime of its own that grants one partition, and counts heartbeats.
fn server(lease_ms: u64) -> (Runtime, String, Arc<AtomicUsize>) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let heartbeats = Arc::new(AtomicUsize::new(0));
    let count = heartbeats.clone();
    let address = runtime.block_on(serve(move |method, _, _| {
        count.fetch_add(1, SeqCst);
        let granted = heartbeat_response("t", 1, 10, &[(0, 5)], &[], lease_ms);
        if method == "DELETE" { no_content() } else { ok(granted) }
    }));
    (runtime, address, heartbeats)
}

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Outside `block_on`, a runtime with one thread runs nothing.
#[test]
fn a_stalled_runtime_keeps_its_lease_until_the_stall_timeout() {
    let (_server, address, heartbeats) = server(2_000);
    let (events, received) = mpsc::channel();
    let runtime = one_thread();
    let builder = Member::builder([address], "g").topics(["t"]);
    let builder = builder.stall_timeout(Duration::from_secs(2)).on_event(move |event| {
        let _ = events.send(event.clone());
    });
    let member = runtime.block_on(builder.spawn()).unwrap();
    let mut events = std::iter::repeat_with(|| received.recv_timeout(PATIENCE).unwrap());
    assert!(events.any(|e| matches!(e, Event::Granted { .. })));
    assert!(events.any(|e| matches!(e, Event::Notice { text, .. } if text.contains("not run"))));
    assert!(events.any(|e| matches!(e, Event::Stopped { reason: StopReason::Lapsed, .. })));
    assert!(heartbeats.load(SeqCst) > 1 && !member.connected());
    // It joins again when the runtime runs.
    runtime.block_on(eventually_async("the member rejoins", async || member.connected()));
}

/// The process can be suspended between the two events. A checker would take a grant after the end
/// of its lease for a second owner.
#[test]
fn a_grant_has_the_time_of_the_response_that_brought_its_lease() {
    let (_server, address, _) = server(60_000);
    let (events, received) = mpsc::channel();
    let builder = Member::builder([address], "g").topics(["t"]).on_event(move |event| {
        if let Event::Lease { at, .. } | Event::Granted { at, .. } = event {
            let _ = events.send((matches!(event, Event::Granted { .. }), *at));
        }
    });
    let runtime = one_thread();
    let _member = runtime.block_on(builder.spawn()).unwrap();
    let (is_grant, leased_at) = received.recv_timeout(PATIENCE).unwrap();
    assert!(!is_grant, "the lease comes first");
    assert_eq!(received.recv_timeout(PATIENCE).unwrap(), (true, leased_at));
}

#[test]
fn a_member_ends_with_the_runtime_of_its_program() {
    let (server, address, _) = server(60_000);
    let (runtime, (guards, started)) = (one_thread(), tokio::sync::watch::channel(None));
    let builder = Member::builder([address], "g").topics(["t"]).work(move |guard: Guard| {
        guards.send_replace(Some(guard.clone()));
        async move {
            assert!(!guard.sleep(Duration::MAX).await);
            Ok(())
        }
    });
    let member = runtime.block_on(builder.spawn()).unwrap();
    let guard = runtime.block_on(started.clone().wait_for(Option::is_some)).unwrap().clone();
    assert!(member.connected() && !member.has_ended());
    drop(runtime);
    server.block_on(member.ended());
    assert!(member.has_ended() && !member.connected() && guard.unwrap().check().is_err());
    assert!(server.block_on(member.leave()).unwrap_err().is_ended());
}

/// The only test of this file that touches signals.
#[cfg(unix)]
#[test]
fn run_shares_the_signals_with_the_program_and_restores_them() {
    let handler_of = |signal| {
        // SAFETY: the call only writes to the zeroed struct.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            libc::sigaction(signal, std::ptr::null(), &mut action);
            action.sa_sigaction
        }
    };
    let (_server, address, _) = server(60_000);
    let run_until_sigterm = async || {
        let builder = Member::builder([&address], "g").topics(["t"]).work(async |_| {
            // SAFETY: `run` handles the signal.
            unsafe { libc::raise(libc::SIGTERM) };
            Ok(())
        });
        tokio::time::timeout(PATIENCE, builder.run()).await.unwrap().unwrap();
    };
    one_thread().block_on(async {
        let before = [libc::SIGINT, libc::SIGTERM].map(handler_of);
        run_until_sigterm().await;
        assert_eq!([libc::SIGINT, libc::SIGTERM].map(handler_of), before);
        let kind = tokio::signal::unix::SignalKind::terminate();
        let mut own = tokio::signal::unix::signal(kind).unwrap();
        run_until_sigterm().await;
        tokio::time::timeout(PATIENCE, own.recv()).await.expect("the program sees the signal too");
    });
}
