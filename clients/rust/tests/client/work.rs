//! One function for each partition, against a scripted server.

use crate::common::{self, Log, Reply, contains, listed, no_content, ok, serve, wait_for};
use baton_client::{Guard, ListenerError, Member, NotOwner, Router};
use baton_testkit::PATIENCE;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// A response of a server that accepts statements.
fn response(revision: u64, assigned: &[(i32, u64)], pending: &[i32]) -> Reply {
    let mut body = common::heartbeat_response("t", 1, revision, assigned, pending, 3_000);
    body["accepts"] = json!(["obeys_taken", "leaving_ms", "give_up"]);
    ok(body)
}

/// Logs the heartbeats that state something, and the leave.
async fn server(log: Log, answer: impl Fn(&Value) -> Reply + Send + Sync + 'static) -> String {
    serve(move |method, _, body| {
        if method == "DELETE" {
            log.lock().unwrap().push("left".into());
            return no_content();
        }
        let owned = body["owned"][0].get("partitions").unwrap_or(&body["owned"]);
        if body["leaving_ms"].is_u64() {
            log.lock().unwrap().push(format!("leaving with {owned}"));
        }
        if let Some(reason) = body["give_up"][0]["reason"].as_str() {
            log.lock().unwrap().push(format!("gives up: {reason}; owned {owned}"));
        }
        if body["assignment_revision"] == 11 {
            log.lock().unwrap().push(format!("confirmed, owned {owned}"));
        }
        answer(body)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_that_hangs_delays_no_other_partition() {
    let log = Log::default();
    // Asks for partitions 0 and 1 as soon as the three functions run.
    let seen = log.clone();
    let all_run = move || (0..3).all(|p| contains(&seen, &format!("running t:{p}")));
    let node = server(log.clone(), move |body| match body["assignment_revision"].as_u64() {
        Some(10 | 11) if all_run() => response(11, &[(2, 7)], &[0, 1]),
        _ => response(10, &[(0, 5), (1, 6), (2, 7)], &[]),
    });
    let (events, (release, released)) = (log.clone(), tokio::sync::watch::channel(()));
    let member = Member::builder([node.await], "g")
        .topics(["t"])
        .work(move |guard: Guard| {
            let (log, mut released) = (events.clone(), released.clone());
            async move {
                log.lock().unwrap().push(format!("running {guard}"));
                while guard.sleep(Duration::from_secs(60)).await {}
                log.lock().unwrap().push(format!("ending {guard}"));
                if guard.partition().partition == 1 {
                    released.changed().await?;
                }
                Ok(())
            }
        })
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "confirmed, owned [1]").await;
    assert!(!log.lock().unwrap().contains(&"confirmed, owned []".to_string()));
    release.send_replace(());
    wait_for(&log, "confirmed, owned []").await;
    member.leave_within(PATIENCE).await.unwrap();
    let log = log.lock().unwrap();
    let leaving = log.iter().position(|l| l.starts_with("leaving")).expect("it says so");
    assert!(log.iter().position(|l| l == "left").expect("it leaves") > leaving);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_that_fails_three_times_gives_its_partition_up() {
    let log = Log::default();
    let node = server(log.clone(), |body| {
        if body["give_up"].is_array() || body["assignment_revision"] == 12 {
            response(12, &[(1, 6)], &[])
        } else {
            response(10, &[(0, 5), (1, 6)], &[])
        }
    });
    let calls = log.clone();
    let member = Member::builder([node.await], "g")
        .topics(["t"])
        .retry_pause(Duration::from_millis(10))
        .work(move |guard: Guard| {
            let log = calls.clone();
            async move {
                log.lock().unwrap().push(format!("called for {guard}"));
                guard.check()?;
                if guard.partition().partition == 0 {
                    return Err(ListenerError::from("no disk"));
                }
                Ok(())
            }
        })
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "gives up: failed 3 times: no disk; owned []").await;
    sleep(Duration::from_millis(200)).await;
    let count = |what: &str| log.lock().unwrap().iter().filter(|l| *l == what).count();
    assert_eq!((count("called for t:0"), count("called for t:1")), (3, 1));
    assert!(listed(&member, 0).is_none() && listed(&member, 1).is_some());
}

/// A response that grants key number 0.
fn key_response(revision: u64, key: &str, token: u64) -> Reply {
    let mut body = common::heartbeat_response("@keys", 1, revision, &[(0, token)], &[], 30_000);
    body["assignment"][0]["partitions"][0]["key"] = json!(key);
    ok(body)
}

#[tokio::test]
async fn a_number_passes_nothing_from_one_key_to_the_next() {
    let log = Log::default();
    let seen = log.clone();
    let node = serve(move |_, _, body| {
        let mut log = seen.lock().unwrap();
        let fields = format!("{} {} {}", body["keys"], body["address"], body["singleton"]);
        log.push(format!("epoch {}: {fields}", body["member_epoch"]));
        match log.iter().any(|line| line == "a/b/@c%2F100%25") {
            false => key_response(10, "c/100%", 5),
            true => key_response(11, "t:1", 6),
        }
    })
    .await;
    let seen = log.clone();
    let builder = Member::builder([node], "a/b").keys().address("here:1");
    // After a failure of its own, the second key would wait this long.
    let builder = builder.retry_pause(Duration::from_secs(60)).work(move |guard: Guard| {
        seen.lock().unwrap().push(guard.resource());
        async move { if guard.key() == Some("t:1") { Ok(()) } else { Err("it fails".into()) } }
    });
    let member = builder.spawn().await.unwrap();
    wait_for(&log, "a/b/@t:1").await;
    assert_eq!(log.lock().unwrap()[0], r#"epoch 0: true "here:1" null"#);
    wait_for(&log, "epoch 1: null null null").await;
    let guard = member.assignment().into_iter().find(|g| g.key() == Some("t:1")).unwrap();
    assert!(member.owns("t:1"));
    assert_eq!((guard.to_string(), guard.token()), ("t:1".into(), 6));
    assert!(!member.owns("c/100%"));
}

#[tokio::test]
async fn a_refused_singleton_ends_with_the_message_of_the_server() {
    let node = serve(|_, _, body| {
        let is_singleton = body["singleton"] == true;
        common::problem(400, if is_singleton { "INVALID_FIELD" } else { "UNAVAILABLE" })
    })
    .await;
    assert!(Member::builder([&node], "job").topics(["@keys"]).spawn().await.is_err());
    let member = Member::builder([node], "job").singleton().spawn().await.unwrap();
    let reason = timeout(PATIENCE, member.ended()).await.unwrap();
    assert!(reason.to_string().contains("from the test script"), "{reason}");
}

#[tokio::test]
async fn a_router_retries_until_it_reaches_the_new_owner() {
    let log = Log::default();
    let seen = log.clone();
    let node = serve(move |_, path, _| {
        let address = if seen.lock().unwrap().is_empty() { "old:1" } else { "new:1" };
        let routes = json!([
            {"key": "a b", "partition": 0, "member_id": "m", "address": address},
            {"key": "mute", "partition": 1, "member_id": "n"},
        ]);
        let routes = match path.split_once("key=").map(|(_, key)| key) {
            Some("a%20b") => json!([routes[0]]),
            Some("mute") => json!([routes[1]]),
            Some(_) => return common::problem(404, "UNKNOWN_KEY"),
            None => routes,
        };
        ok(json!({"revision": 1, "complete": true, "routes": routes, "removed": []}))
    })
    .await;
    let router = Router::builder([node], "g").spawn().await.unwrap();
    let send = |address: String| {
        log.lock().unwrap().push(address.clone());
        async move { if address == "old:1" { Err(NotOwner.into()) } else { Ok(address) } }
    };
    assert_eq!(router.call("a b", send).await.unwrap(), "new:1");
    assert_eq!(log.lock().unwrap()[0], "old:1");
    let other = router.call::<(), _>("a b", |_| async { Err("other".into()) }).await;
    assert_eq!(other.unwrap_err().to_string(), "other");
    assert_eq!(router.address("x").await.unwrap_err().code(), Some("UNKNOWN_KEY"));
    assert!(router.address("mute").await.unwrap_err().to_string().contains("`address`"));
}

#[tokio::test]
async fn a_partition_has_a_guard_only_while_its_function_has_a_fresh_state() {
    let log = Log::default();
    let node = server(log.clone(), |_| response(10, &[(0, 5)], &[]));
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let (loads, permits, works) = (log.clone(), gate.clone(), log.clone());
    let member = Member::builder([node.await], "g")
        .topics(["t"])
        .retry_pause(Duration::from_millis(1))
        .prepare(move |upcoming| {
            let (mut log, permits) = (loads.lock().unwrap(), permits.clone());
            let number = log.iter().filter(|line| line.starts_with("load")).count() + 1;
            log.push(format!("load {number}"));
            async move {
                permits.acquire().await?.forget();
                Ok((number, upcoming))
            }
        })
        .work(move |guard, (number, upcoming)| {
            let log = works.clone();
            async move {
                log.lock().unwrap().push(format!("work {number}"));
                tokio::spawn(async move {
                    upcoming.ended().await;
                    log.lock().unwrap().push(format!("ended {number}"));
                });
                if number == 1 {
                    return Err("the first call fails".into());
                }
                guard.ended().await;
                Ok(())
            }
        })
        .spawn()
        .await
        .unwrap();
    for number in [1, 2] {
        wait_for(&log, &format!("load {number}")).await;
        assert!(listed(&member, 0).is_none());
        gate.add_permits(1);
        wait_for(&log, &format!("work {number}")).await;
    }
    wait_for(&log, "ended 1").await;
    assert!(listed(&member, 0).is_some() && !log.lock().unwrap().contains(&"ended 2".into()));
    drop(member);
    wait_for(&log, "ended 2").await;
}

#[test]
fn the_readme_lists_every_option() {
    let source = include_str!("../../src/builder.rs");
    let (_, methods) = source.split_once("impl<L> Builder<L> {").expect("the builder's methods");
    let (methods, _) = methods.split_once("\n}\n").expect("the end of the block");
    let mut options: Vec<&str> = methods
        .split("\n    }")
        .filter(|method| !method.contains("#[doc(hidden)]"))
        .filter_map(|method| method.split_once("pub fn ")?.1.split(['(', '<']).next())
        .collect();
    let readme = include_str!("../../README.md");
    let (_, table) = readme.split_once("| method | type |").expect("the table of options");
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let mut listed: Vec<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();
    options.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, options);
}
