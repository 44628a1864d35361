//! A large group whose heartbeats are held, beside one whose heartbeats are not.

use crate::{
    cluster::{ask, cpu_ms, rss_kib},
    kafka_members::{CALM, KafkaMembers, Pace},
    kafka_servers::{Servers, TOPIC},
    shutdown,
};
use anyhow::Result;
use std::{thread::sleep, time::Duration};
use tokio::runtime::{Builder, Runtime};

/// Members that join at once, and partitions.
const CROWD: usize = 1_000;
/// Enough to have one on most shards.
const OTHER_GROUPS: usize = 16;
const REST: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub struct Options {
    /// Members of the large group; the open file limit must be three times as high
    #[arg(default_value_t = 10_000)]
    members: usize,
}

pub fn run(Options { members }: Options) -> Result<()> {
    for (name, pace) in [("held", Pace::Held), ("not held", Pace::NotHeld)] {
        println!("\n| {members} members, {name} | | longest heartbeat of other groups |");
        println!("|---|---|---|");
        measure(members, pace)?;
    }
    Ok(())
}

/// The other groups have their own thread, so that the large one does not delay them here.
fn runtime() -> Result<Runtime> {
    Ok(Builder::new_multi_thread().worker_threads(1).enable_all().build()?)
}

fn measure(count: usize, pace: Pace) -> Result<()> {
    let Servers { kafka: _kafka, mut baton, addresses } = Servers::start(1, CROWD)?;
    let (large, small) = (runtime()?, runtime()?);
    let mut others = Vec::new();
    for n in 0..OTHER_GROUPS {
        let mut group = KafkaMembers::new(&addresses, &format!("other-{n}"), TOPIC, Pace::Probe);
        small.block_on(group.join(1, CROWD))?;
        others.push(group);
    }
    let longest = || others.iter().map(KafkaMembers::take_longest_heartbeat).max();
    let print = |what: &str, value: String| {
        println!("| {what} | {value} | {} ms |", longest().unwrap_or_default().as_millis());
    };
    sleep(REST);
    longest();

    let mut members = KafkaMembers::new(&addresses, "large", TOPIC, pace);
    let mut join = |what: &str, more: usize| {
        let settled = large.block_on(members.join(more, CROWD))?;
        sleep(REST / 2); // until all have the new epoch
        print(what, format!("{:.2?}", settled.since_start));
        anyhow::Ok(())
    };
    join(&format!("{CROWD} join at once"), CROWD)?;
    join("all others join at once", count.saturating_sub(CROWD))?;
    if pace == Pace::Held {
        sleep(CALM);
        longest();
    }
    let leader = baton.leader_of("large");
    let (pid, before) = (baton.pid(leader), cpu_ms(baton.pid(leader)));
    sleep(REST);
    let percent = (cpu_ms(pid) - before) / REST.as_secs_f64() / 10.0;
    print("the leader at rest", format!("{percent:.1} % of a core, {} MiB", rss_kib(pid) / 1_024));
    join("one more joins", 1)?;

    let (path, mut drained) = (format!("/v1/nodes/{leader}/drain"), Ok(()));
    let drain = || drained = ask(&baton.http[0], "POST", &path, "").map(drop);
    let recovered = large.block_on(members.recover(drain));
    drained?;
    let last = recovered?.iter().map(|r| r.since_kill).max().unwrap_or_default();
    print("the leader changes: until all are served", format!("{last:.2?}"));

    let pauses = shutdown::pauses(&small, &mut baton, 1)?;
    let (median, most) = (pauses[pauses.len() / 2], pauses[pauses.len() - 1]);
    print("each node stops: commits pause", format!("{median:.0?}, at most {most:.0?}"));
    baton.delete_files();
    Ok(())
}
