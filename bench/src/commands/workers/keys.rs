//! How soon workers get a new key, and what changes of a large key table cost other groups.

use super::{Fleet, Options, Route, behaviour, cluster, load, other_groups};
use crate::{cluster::ask, workers::Behaviour};
use anyhow::{Result, bail};
use baton_api_types::{KEYS_MAX, KEYS_TOPIC};
use serde_json::json;
use std::{
    ops::Range,
    sync::atomic::Ordering::Relaxed,
    thread::{self, sleep},
    time::{Duration, Instant},
};

const KEYS: &str = "/v1/groups/crew/keys";
const NEW_KEYS: usize = 9;
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than the assignment interval, so the group is idle again.
const REST: Duration = Duration::from_millis(1_500);

fn name(number: usize) -> String {
    format!("tenant-{number:07}")
}

/// Makes these numbers the group's keys. Returns how long the request took.
fn replace(address: &str, numbers: Range<usize>) -> Result<Duration> {
    let body = json!({"keys": numbers.map(name).collect::<Vec<_>>()}).to_string();
    let began = Instant::now();
    ask(address, "PUT", &format!("{KEYS}?force=true"), &body)?;
    Ok(began.elapsed())
}

/// Replaces the oldest of `size` keys by a new one. Returns how long the request took.
fn exchange(address: &str, oldest: usize, size: usize) -> Result<Duration> {
    let body = json!({"add": [{"key": name(oldest + size)}], "remove": [name(oldest)]});
    let began = Instant::now();
    ask(address, "PATCH", KEYS, &body.to_string())?;
    Ok(began.elapsed())
}

fn wait_for_grants(fleet: &Fleet, count: u64) -> Result<()> {
    let began = Instant::now();
    while fleet.counts.grants.load(Relaxed) < count {
        if began.elapsed() > super::FORMING_MAX {
            bail!("the workers do not get their keys");
        }
        sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn summary(mut times: Vec<Duration>) -> String {
    times.sort();
    let ms = |index: usize| times[index].as_millis();
    format!("median {} ms, longest {} ms", ms(times.len() / 2), ms(times.len() - 1))
}

/// The times from the request that adds a key until a worker of the idle group owns it.
fn times_to_own(fleet: &Fleet, address: &str) -> Result<Vec<Duration>> {
    let time = |_| {
        sleep(REST);
        let (grants, began) = (fleet.counts.grants.load(Relaxed), Instant::now());
        ask(address, "PATCH", KEYS, &json!({"add": [{"key": "new"}]}).to_string())?;
        wait_for_grants(fleet, grants + 1)?;
        let took = began.elapsed();
        ask(address, "PATCH", KEYS, &json!({"remove": ["new"]}).to_string())?;
        Ok(took)
    };
    (0..NEW_KEYS).map(time).collect()
}

pub(super) fn run(o: &Options, route: Route, members: usize, share: usize) -> Result<()> {
    let (w, size) = (cluster(1)?, members * share);
    let address = &w.http[w.leader_of("crew") % 3];
    let behaviour = Behaviour { topic: KEYS_TOPIC.into(), ..behaviour(route, address, share) };
    let others = other_groups(&w, &behaviour)?;
    let longest_ms = || others.counts.longest_us.swap(0, Relaxed) / 1_000;
    replace(address, 0..size)?;
    let fleet = Fleet::start(vec!["crew".into(); members], behaviour)?;
    fleet.wait_for_shares()?;
    println!("{members} members with {size} keys");

    // A full table has no room for another key.
    let size = size.min(KEYS_MAX - 1);
    replace(address, 0..size)?;
    println!("  a new key is owned: {}", summary(times_to_own(&fleet, address)?));

    let (time, began) = (Duration::from_secs(o.seconds), Instant::now());
    let changes = (time.as_millis() / CHANGE_INTERVAL.as_millis()) as usize;
    longest_ms();
    let (requests, used) = thread::scope(|scope| {
        let requests = scope.spawn(|| {
            let change = |n: usize| {
                sleep((CHANGE_INTERVAL * n as u32).saturating_sub(began.elapsed()));
                exchange(address, n, size)
            };
            (0..changes).map(change).collect::<Result<Vec<_>>>()
        });
        let used = load(&w, time);
        (requests.join().expect("the thread does not panic"), used)
    });
    println!(
        "  {changes} changes in {:.1} s: {}; longest heartbeat of other groups {} ms; the nodes \
         use {:.0} % of a core",
        began.elapsed().as_secs_f64(),
        summary(requests?),
        longest_ms(),
        used * 100.0,
    );

    sleep(2 * REST);
    let (grants, began) = (fleet.counts.grants.load(Relaxed), Instant::now());
    let took = replace(address, 2 * KEYS_MAX..2 * KEYS_MAX + size)?;
    wait_for_grants(&fleet, grants + size as u64)?;
    println!(
        "  all keys are replaced: the request takes {} ms, all are owned after {} ms; longest \
         heartbeat of other groups {} ms; {} losses in all",
        took.as_millis(),
        began.elapsed().as_millis(),
        longest_ms(),
        fleet.counts.losses.load(Relaxed) + others.counts.losses.load(Relaxed),
    );
    w.delete_files();
    Ok(())
}
