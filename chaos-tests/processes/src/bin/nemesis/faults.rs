//! The faults of real processes. To add one, add a row to [`FAULTS`].

use crate::episode::{Episode, SESSION, Workers, pause};
use anyhow::{Context, Result, ensure};
use baton_process_tests::{disk::SlowSyncs, languages::Fault, slow_link};
use std::time::Duration;

const ROUND_TRIPS_MS: [u64; 8] = [50, 100, 200, 350, 500, 800, 1_200, 2_000];

pub struct Row {
    pub name: &'static str,
    /// How often it is drawn with workers in Rust, in other languages, and in a warm fleet.
    weights: [u64; 3],
    pub is_possible: fn(&Episode) -> bool,
    pub effect: Effect,
}

#[derive(Clone, Copy)]
pub enum Effect {
    /// Affects the given node, and returns when the fault is over.
    Node(fn(&mut Episode, usize) -> Result<()>),
    /// Affects more than one process.
    Cluster(fn(&mut Episode) -> Result<()>),
    /// Each worker of a fleet draws one of these rows, or none, while another fault lasts.
    Worker(Fault),
}

const fn row(name: &'static str, weights: [u64; 3], effect: Effect) -> Row {
    Row { name, weights, is_possible: |_| true, effect }
}

const fn with(is_possible: fn(&Episode) -> bool, row: Row) -> Row {
    Row { is_possible, ..row }
}

pub const FAULTS: [Row; 19] = [
    row("killed", [9, 1, 1], Effect::Node(kill)),
    row("paused", [2, 0, 1], Effect::Node(freeze)),
    row("crash loop", [2, 0, 0], Effect::Node(crash_loop)),
    with(has_network, row("disconnected", [2, 0, 0], Effect::Node(disconnect))),
    with(has_network, row("cut in one direction", [1, 0, 0], Effect::Node(cut_one_way))),
    with(can_delay, row("slow link", [2, 0, 0], Effect::Node(delay_link))),
    with(|_| SlowSyncs::possible(), row("slow disk", [1, 0, 0], Effect::Node(delay_syncs))),
    with(has_small_disk, row("full disk", [1, 0, 0], Effect::Cluster(fill_disk))),
    row("rolling restart", [1, 0, 0], Effect::Cluster(restart_each_node)),
    row("all nodes killed", [1, 0, 0], Effect::Cluster(kill_all_nodes)),
    row("proxy restarted", [0, 0, 1], Effect::Cluster(restart_proxy)),
    row("only workers", [0, 3, 5], Effect::Cluster(spare_nodes)),
    row("worker frozen", [0, 1, 1], Effect::Worker(Fault::Frozen)),
    row("worker killed", [0, 1, 1], Effect::Worker(Fault::Killed)),
    row("worker blocked", [0, 1, 1], Effect::Worker(Fault::Blocked)),
    row("worker forked", [0, 1, 1], Effect::Worker(Fault::Forked)),
    row("worker stopped", [0, 1, 1], Effect::Worker(Fault::Stopped)),
    row("worker cut off", [0, 0, 1], Effect::Worker(Fault::CutOff)),
    row("worker cut off briefly", [0, 0, 1], Effect::Worker(Fault::CutOffBriefly)),
];

impl Row {
    pub fn weight(&self, workers: Workers) -> u64 {
        self.weights[workers as usize]
    }
}

fn has_network(episode: &Episode) -> bool {
    episode.net.is_some()
}

/// On a larger disk the node writes checkpoints, and exits if the disk fills up during one.
fn has_small_disk(episode: &Episode) -> bool {
    episode.disk.is_some() && !episode.is_disk_enlarged
}

fn can_delay(episode: &Episode) -> bool {
    has_network(episode) && slow_link::possible()
}

fn kill(episode: &mut Episode, node: usize) -> Result<()> {
    let at = episode.kill_node(node);
    episode.measure_gap(node, at);
    episode.let_fault_last(0, 1_500);
    episode.cluster().start_node(node);
    Ok(())
}

/// A paused leader is away for longer than its lease.
fn freeze(episode: &mut Episode, node: usize) -> Result<()> {
    episode.cluster().signal_node(node, libc::SIGSTOP);
    episode.let_fault_last(700, 3_000);
    episode.cluster().signal_node(node, libc::SIGCONT);
    Ok(())
}

/// Kills a node repeatedly, sometimes before it is ready.
fn crash_loop(episode: &mut Episode, node: usize) -> Result<()> {
    for _ in 0..episode.random.range(3, 5) {
        episode.cluster().assert_nodes_alive();
        episode.kill_node(node);
        pause(episode.random.below(1_000));
        episode.cluster().start_node(node);
        pause(episode.random.range(100, 4_100));
    }
    Ok(())
}

/// Disconnects a node from the other nodes, but not from the workers.
fn disconnect(episode: &mut Episode, node: usize) -> Result<()> {
    let links = (1..=3).filter(|n| *n != node).flat_map(|n| [(node, n), (n, node)]);
    cut_links(episode, links.collect())
}

fn cut_one_way(episode: &mut Episode, node: usize) -> Result<()> {
    cut_links(episode, (1..=3).filter(|n| *n != node).map(|n| (node, n)).collect())
}

fn cut_links(episode: &mut Episode, links: Vec<(usize, usize)>) -> Result<()> {
    let net = episode.net.context("no network namespaces")?;
    links.iter().try_for_each(|(from, to)| net.disconnect(*from, *to))?;
    episode.let_fault_last(700, 3_000);
    Ok(links.iter().try_for_each(|(from, to)| net.reconnect(*from, *to))?)
}

/// Delays a node's traffic with the other nodes, but not with the workers.
fn delay_link(episode: &mut Episode, node: usize) -> Result<()> {
    let net = episode.net.context("no network namespaces")?;
    let round_trip = *episode.random.pick(&ROUND_TRIPS_MS).context("the list is not empty")?;
    let length = SESSION + Duration::from_millis(episode.random.below(4_000));
    println!("slow link of node {node}: round trips of {round_trip} ms for {length:.1?}");
    let packets = slow_link::delay(net, node, Duration::from_millis(round_trip), length)?;
    ensure!(packets > 0, "the slow link has delayed no packet");
    Ok(())
}

fn delay_syncs(episode: &mut Episode, node: usize) -> Result<()> {
    let delay = Duration::from_millis(episode.random.range(20, 320));
    let _syncs = SlowSyncs::start(episode.cluster().pid(node), delay).context("slow disk")?;
    episode.let_fault_last(1_000, 3_000);
    Ok(())
}

fn fill_disk(episode: &mut Episode) -> Result<()> {
    let disk = episode.disk.as_ref().context("no small disk")?;
    disk.fill()?;
    pause(episode.random.range(700, 2_200));
    Ok(disk.free()?)
}

fn restart_each_node(episode: &mut Episode) -> Result<()> {
    let cluster = episode.cluster();
    for node in 1..=3 {
        cluster.stop_node(node);
        cluster.start_node(node);
        cluster.wait_ready(node);
    }
    Ok(())
}

fn kill_all_nodes(episode: &mut Episode) -> Result<()> {
    for node in 1..=3 {
        episode.kill_node(node);
    }
    for node in 1..=3 {
        episode.cluster().start_node(node);
    }
    Ok(())
}

fn restart_proxy(episode: &mut Episode) -> Result<()> {
    episode.fleet().context("only a fleet has a proxy")?.restart_proxy();
    spare_nodes(episode)
}

fn spare_nodes(episode: &mut Episode) -> Result<()> {
    episode.let_fault_last(0, 0);
    Ok(())
}
