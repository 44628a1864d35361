//! What workers cost a cluster of three nodes: when many join at once, and when keys change.

mod keys;

use crate::{
    cluster::{ask, cpu_ms, rss_kib},
    workers::{Behaviour, Counts, Worker},
};
use anyhow::{Context, Result, bail};
use baton_api_types::KEYS_MAX;
use baton_process_tests::{Host, ProcessCluster};
use serde_json::json;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::sleep,
    time::{Duration, Instant},
};
use tokio::{runtime::Builder, sync::oneshot};

const SESSION: Duration = Duration::from_secs(15);
const FORMING_MAX: Duration = Duration::from_secs(70);
/// Groups with one member each that send heartbeats while a large group forms.
const OTHER_GROUPS: usize = 16;

#[derive(clap::Args)]
pub struct Options {
    /// What to measure
    #[arg(value_enum, default_value = "all")]
    measurement: Measurement,
    /// Members in all [default: 100 (keys), 1000, 3000 and 10000 (storm)]
    members: Option<usize>,
    /// Where the workers send their requests [default: one run for each]
    #[arg(long, value_enum)]
    route: Option<Route>,
    /// How long key changes are measured
    #[arg(long, default_value = "15")]
    seconds: u64,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Measurement {
    All,
    /// The time in which a group forms, and the longest heartbeat of other groups meanwhile
    Storm,
    /// The time until a new key is owned, and the cost of changing 200 or 100,000 keys
    Keys,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Route {
    /// To the node that `x-baton-leader` names
    Leader,
    /// To one node, as behind a load balancer; in a storm it does not lead the group
    OneNode,
}

pub fn run(options: Options) -> Result<()> {
    raise_file_limit();
    let is_wanted = |m| [Measurement::All, m].contains(&options.measurement);
    for route in options.route.map_or(vec![Route::OneNode, Route::Leader], |route| vec![route]) {
        let name = if route == Route::Leader { "follow the leader" } else { "send to one node" };
        println!("== workers {name}");
        if is_wanted(Measurement::Storm) {
            for members in options.members.map_or(vec![1_000, 3_000, 10_000], |n| vec![n]) {
                storm(route, members)?;
            }
        }
        if is_wanted(Measurement::Keys) {
            let members = options.members.unwrap_or(100);
            keys::run(&options, route, 4, 50)?;
            keys::run(&options, route, members, KEYS_MAX / members)?;
        }
    }
    Ok(())
}

/// Each worker has a connection.
fn raise_file_limit() {
    let mut files = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls only access the struct, which lives longer.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut files);
        libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur: files.rlim_max, ..files });
    }
}

/// Three nodes with default settings, apart from the limit of connections.
fn cluster(partitions: usize) -> Result<ProcessCluster> {
    let mut host = Host::loopback();
    host.env.push(("BATON_WAL_SEGMENT_MIB".into(), "64".into()));
    host.env.push(("BATON_HTTP_MAX_CONNECTIONS".into(), "101000".into()));
    let hosts = vec![host; 3];
    let w = ProcessCluster::start_on("bench-workers", partitions, SESSION, hosts, "127.0.0.1");
    // The nodes balance their leaderships after the start.
    sleep(Duration::from_secs(3));
    Ok(w)
}

/// Workers on a thread of their own. They stop when this is dropped.
struct Fleet {
    _stop: oneshot::Sender<()>,
    counts: Arc<Counts>,
    size: u64,
}

impl Fleet {
    /// Starts a worker for each item of `groups`.
    fn start(groups: Vec<String>, behaviour: Behaviour) -> Result<Fleet> {
        // The multi-threaded scheduler lets some tasks wait for seconds, and their requests time out.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (size, behaviour) = (groups.len() as u64, Arc::new(behaviour));
        let counts = Arc::new(Counts::default());
        let shared = counts.clone();
        runtime.spawn(async move {
            for (n, group) in groups.into_iter().enumerate() {
                tokio::spawn(Worker::new(group, behaviour.clone(), shared.clone()).run());
                // Otherwise the first workers would use up their timeouts while the others connect.
                if n % 50 == 49 {
                    tokio::task::yield_now().await;
                }
            }
        });
        let (stop, stopped) = oneshot::channel();
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(Fleet { _stop: stop, counts, size })
    }

    fn wait_for_shares(&self) -> Result<()> {
        let began = Instant::now();
        loop {
            let done = self.counts.with_share.load(Relaxed);
            if done == self.size {
                return Ok(());
            }
            if began.elapsed() > FORMING_MAX {
                bail!("{done} of {} workers have their share after {FORMING_MAX:?}", self.size);
            }
            sleep(Duration::from_millis(10));
        }
    }
}

fn behaviour(route: Route, address: &str, share: usize) -> Behaviour {
    Behaviour {
        address: address.into(),
        topic: "work".into(),
        share,
        long_poll_ms: baton_client::LONG_POLL.as_millis() as u64,
        follows_leader: route == Route::Leader,
    }
}

fn cluster_cpu_ms(w: &ProcessCluster) -> f64 {
    (1..=3).map(|n| cpu_ms(w.pid(n))).sum()
}

/// The share of one core that all nodes use together during the next `time`.
fn load(w: &ProcessCluster, time: Duration) -> f64 {
    let before = cluster_cpu_ms(w);
    sleep(time);
    (cluster_cpu_ms(w) - before) / time.as_millis() as f64
}

fn largest_node_mib(w: &ProcessCluster) -> Result<u64> {
    (1..=3).map(|n| rss_kib(w.pid(n)) >> 10).max().context("no node")
}

/// Members of small groups that send a heartbeat every 100 ms, without long polls.
fn other_groups(w: &ProcessCluster, like: &Behaviour) -> Result<Fleet> {
    let names: Vec<String> = (0..OTHER_GROUPS).map(|n| format!("other-{n}")).collect();
    ask(&like.address, "PUT", "/v1/topics/other", &json!({"partitions": 1}).to_string())?;
    for name in &names {
        let interval = json!({"consumer.heartbeat.interval.ms": 100}).to_string();
        ask(&w.http[0], "PATCH", &format!("/v1/groups/{name}/config"), &interval)?;
    }
    let behaviour = Behaviour { topic: "other".into(), share: 1, long_poll_ms: 0, ..like.clone() };
    let fleet = Fleet::start(names, behaviour)?;
    fleet.wait_for_shares()?;
    sleep(Duration::from_secs(1));
    fleet.counts.longest_us.store(0, Relaxed);
    Ok(fleet)
}

fn storm(route: Route, members: usize) -> Result<()> {
    let w = cluster(members)?;
    let behaviour = behaviour(route, &w.http[w.leader_of("crew") % 3], 1);
    let others = other_groups(&w, &behaviour)?;
    let own = std::process::id();
    let (began, nodes_ms, own_ms) = (Instant::now(), cluster_cpu_ms(&w), cpu_ms(own));
    let fleet = Fleet::start(vec!["crew".into(); members], behaviour)?;
    let formed = fleet.wait_for_shares();
    let (refused, failed) = (fleet.counts.refused.load(Relaxed), fleet.counts.failed.load(Relaxed));
    println!(
        "{members} members join at once: {:.2} s; longest heartbeat of other groups {} ms; {} \
         requests, {} refused, {} timed out, {} losses; CPU time of the nodes {:.1} s, of the workers {:.1} s; \
         largest node {} MiB",
        began.elapsed().as_secs_f64(),
        others.counts.longest_us.load(Relaxed) / 1_000,
        fleet.counts.accepted.load(Relaxed) + failed,
        refused,
        failed - refused,
        fleet.counts.losses.load(Relaxed) + others.counts.losses.load(Relaxed),
        (cluster_cpu_ms(&w) - nodes_ms) / 1_000.0,
        (cpu_ms(own) - own_ms) / 1_000.0,
        largest_node_mib(&w)?,
    );
    // The nodes close the connections, so that no port of this machine stays in TIME_WAIT.
    w.delete_files();
    formed
}
