//! Members in Python and TypeScript that are frozen, killed, blocked, forked and stopped. Takes half
//! a minute; `cargo xtask soak members` draws such faults at random.

use baton_process_tests::{
    GROUP, ProcessCluster,
    languages::{Fault, Fleet, Kind, missing},
};
use baton_testkit::eventually;
use std::time::Duration;

#[test]
fn workers_in_python_and_typescript_lose_no_update() {
    if let Some(what) = missing() {
        let why = format!("workers in Python and TypeScript are not tested, they need {what}");
        return baton_testkit::skip(&why).unwrap_or_else(|e| panic!("{e}"));
    }
    let mut fleet = Fleet::start("languages");
    let [threads, asyncio, typescript] = Kind::ALL;
    let all = |fault| Kind::ALL.map(|kind| (kind, 0, fault));
    let second = |python, node| [(threads, 1, python), (asyncio, 1, python), (typescript, 1, node)];
    fleet.round(&[all(Fault::Frozen), second(Fault::Forked, Fault::Killed)].concat());
    fleet.round(&[all(Fault::Blocked), second(Fault::Killed, Fault::Stopped)].concat());
    fleet.round(&all(Fault::Stopped));
    let found = fleet.check();
    let wrong = [found.violations, found.incomplete].concat();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Shows that `nemesis --workers warm` can fail.
#[test]
fn a_worker_that_does_not_catch_up_loses_an_update() {
    let mut cluster = ProcessCluster::start("stale", 4, Duration::from_secs(30));
    let options = ["--turn-ms", "10", "--prepare-ms", "500"];
    cluster.worker("first", &options);
    eventually("the first worker writes", || cluster.sink().writes > 0);
    eventually("Baton knows that it has loaded everything", || {
        cluster.ask("GET", &format!("/v1/groups/{GROUP}"), "")["health"].is_null()
    });
    cluster.worker("careful", &options);
    eventually("a prepared state is outdated", || cluster.sink().outdated_reads > 0);
    assert_eq!(cluster.sink().violations, [""; 0]);
    cluster.worker("careless", &[&options[..], &["--no-catch-up"]].concat());
    eventually("an update is lost", || {
        cluster.sink().violations.iter().any(|v| v.starts_with("lost update"))
    });
    assert!(cluster.sink().violations.iter().all(|v| v.contains("careless")));
    cluster.delete_files();
}
