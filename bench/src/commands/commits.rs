//! Commits of offsets, directly at Kafka and through Baton.
//!
//! Each client commits its ten partitions as soon as its last commit is answered. The clients have a
//! group each, or share one. The brokers and three nodes run with their default settings. The load
//! generator shares the machine with them, so the rounds alternate.

use crate::{
    cluster::{ask, cpu_ms},
    kafka_servers::{Servers, TOPIC},
    warm_up::WarmUp,
};
use anyhow::{Context, Result, bail};
use baton_kafka::{
    codec::messages::{
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatRequestTopicPartitions as Owned,
        FindCoordinatorRequest, OffsetCommitRequest, OffsetCommitRequestPartition,
        OffsetCommitRequestTopic,
    },
    upstream::{Client, UpstreamConfig},
};
use baton_kafka_clients::kafka::Kafka;
use std::time::{Duration, Instant};
use tokio::{task::JoinSet, time::sleep};

const PARTITIONS: usize = 10;
const CLIENTS: usize = 32;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);
const WARM_UP_ROUND: Duration = Duration::from_secs(6);
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A member, and its connection to the coordinator.
struct Committer {
    client: Client,
    commit: OffsetCommitRequest,
    owned: Vec<Owned>,
}

impl Committer {
    async fn join(bootstrap: String, group: String, number: usize) -> Result<Self> {
        let began = Instant::now();
        loop {
            match Self::try_join(&bootstrap, &group, number).await {
                Ok(member) => return Ok(member),
                Err(e) if began.elapsed() > JOIN_TIMEOUT => return Err(e),
                Err(_) => sleep(Duration::from_millis(200)).await,
            }
        }
    }

    async fn try_join(bootstrap: &str, group: &str, number: usize) -> Result<Self> {
        let mut client = Client::connect(bootstrap, &UpstreamConfig::default()).await?;
        let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let found = client.request(&find, 3).await?;
        if found.error_code != 0 {
            bail!("no coordinator: code {}", found.error_code);
        }
        let address = format!("{}:{}", found.host, found.port);
        let mut member = Self {
            client: Client::connect(&address, &UpstreamConfig::default()).await?,
            commit: OffsetCommitRequest {
                group_id: group.into(),
                member_id: format!("member-{number}"),
                generation_id_or_member_epoch: 0,
                ..Default::default()
            },
            owned: Vec::new(),
        };
        member.heartbeat().await?;
        Ok(member)
    }

    fn partitions(&self) -> impl Iterator<Item = i32> {
        self.owned.iter().flat_map(|t| t.partitions.iter().copied())
    }

    async fn heartbeat(&mut self) -> Result<()> {
        let heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: self.commit.group_id.clone(),
            member_id: self.commit.member_id.clone(),
            member_epoch: self.commit.generation_id_or_member_epoch,
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(self.owned.clone()),
            ..Default::default()
        };
        let response = self.client.request(&heartbeat, 1).await?;
        if response.error_code != 0 {
            bail!("a heartbeat gets code {}", response.error_code);
        }
        self.commit.generation_id_or_member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.owned =
                topics.map(|t| Owned { topic_id: t.topic_id, partitions: t.partitions }).collect();
            let partition = |partition_index| OffsetCommitRequestPartition {
                partition_index,
                ..Default::default()
            };
            let partitions = self.partitions().map(partition).collect();
            self.commit.topics =
                vec![OffsetCommitRequestTopic { name: TOPIC.into(), topic_id: 0, partitions }];
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<()> {
        for t in &mut self.commit.topics {
            t.partitions.iter_mut().for_each(|p| p.committed_offset += 1);
        }
        let response = self.client.request(&self.commit, 9).await?;
        let mut partitions = response.topics.iter().flat_map(|t| &t.partitions);
        match partitions.find(|p| p.error_code != 0) {
            Some(refused) => bail!("a commit gets code {}", refused.error_code),
            None => Ok(()),
        }
    }

    /// Commits for some time. Returns how long each commit took.
    async fn run(mut self, time: Duration) -> Result<(Self, Vec<Duration>)> {
        self.heartbeat().await?;
        let (began, mut times) = (Instant::now(), Vec::new());
        while began.elapsed() < time {
            let sent = Instant::now();
            self.commit().await?;
            times.push(sent.elapsed());
        }
        Ok((self, times))
    }
}

/// What was measured of one side.
#[derive(Default)]
struct Results {
    alone_ms: Vec<f64>,
    rates: Vec<f64>,
    cpu_us: Vec<f64>,
}

struct Side {
    pids: Vec<u32>,
    members: Vec<Committer>,
    results: Results,
}

impl Side {
    async fn new(name: &str, bootstrap: &str, pids: Vec<u32>, groups: usize) -> Result<Self> {
        let (mut joining, mut members) = (JoinSet::new(), Vec::new());
        for n in 0..CLIENTS {
            joining.spawn(Committer::join(
                bootstrap.into(),
                format!("commits-{name}-{}", n % groups),
                n,
            ));
        }
        while let Some(joined) = joining.join_next().await {
            members.push(joined??);
        }
        let began = Instant::now();
        while members.iter().any(|m| m.partitions().count() != PARTITIONS) {
            if began.elapsed() > JOIN_TIMEOUT {
                bail!("the members at {name} have not received their partitions");
            }
            for member in &mut members {
                member.heartbeat().await?;
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(Self { pids, members, results: Results::default() })
    }

    fn cpu_ms(&self) -> f64 {
        self.pids.iter().map(|pid| cpu_ms(*pid)).sum()
    }

    async fn commit_together(&mut self, time: Duration) -> Result<usize> {
        let mut running = JoinSet::new();
        self.members.drain(..).for_each(|m| drop(running.spawn(m.run(time))));
        let mut commits = 0;
        while let Some(ended) = running.join_next().await {
            let (member, times) = ended??;
            self.members.push(member);
            commits += times.len();
        }
        Ok(commits)
    }

    async fn measure(&mut self) -> Result<()> {
        let alone = self.members.pop().context("there are clients")?;
        let (alone, mut times) = alone.run(ROUND).await?;
        self.members.push(alone);
        times.sort();
        self.results.alone_ms.push(times[times.len() / 2].as_secs_f64() * 1e3);

        let (before, began) = (self.cpu_ms(), Instant::now());
        let commits = self.commit_together(ROUND).await? as f64;
        self.results.rates.push(commits / began.elapsed().as_secs_f64());
        self.results.cpu_us.push((self.cpu_ms() - before) * 1e3 / commits);
        Ok(())
    }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

#[derive(clap::Args)]
pub struct Options {
    /// Number of Kafka brokers
    #[arg(default_value_t = 1)]
    brokers: u16,
    /// Put all clients into one group
    #[arg(long)]
    one_group: bool,
}

pub fn run(Options { brokers, one_group }: Options) -> Result<()> {
    let groups = if one_group { 1 } else { CLIENTS };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let Servers { kafka: brokers, baton, addresses } =
        Servers::start(brokers, PARTITIONS * CLIENTS / groups)?;
    let upstream = brokers[0].address.to_string();
    // The members of one side send no heartbeat while those of the other one are measured.
    for n in 0..groups {
        let path = format!("/v1/groups/commits-baton-{n}/config");
        ask(&baton.http[0], "PATCH", &path, r#"{"consumer.session.timeout.ms":60000}"#)?;
    }
    let pids = (1..=3).map(|n| baton.pid(n)).collect();
    runtime.block_on(async {
        let mut sides = [
            Side::new("kafka", &upstream, brokers.iter().map(Kafka::pid).collect(), groups).await?,
            Side::new("baton", &addresses[0], pids, groups).await?,
        ];
        let mut warm_up = WarmUp::default();
        while !warm_up.is_done() {
            let commits = sides[0].commit_together(WARM_UP_ROUND).await?;
            warm_up.note_rate(commits as f64 / WARM_UP_ROUND.as_secs_f64());
            // This also keeps Baton's members from expiring.
            sides[1].commit_together(Duration::from_secs(1)).await?;
        }
        for _ in 0..ROUNDS {
            for side in &mut sides {
                side.measure().await?;
            }
        }
        println!("Median of {ROUNDS} rounds, {PARTITIONS} partitions a commit");
        println!("| | Kafka | Baton |\n|---|---|---|");
        let [kafka, baton] = sides.map(|s| s.results);
        let print = |what: &str, unit: &str, digits: usize, get: fn(&Results) -> &Vec<f64>| {
            let [kafka, baton] = [&kafka, &baton].map(|r| median(get(r)));
            println!("| {what} | {kafka:.digits$} {unit} | {baton:.digits$} {unit} |");
        };
        print("one client at a time: a commit takes", "ms", 2, |r| &r.alone_ms);
        print(&format!("{CLIENTS} clients: commits each second"), "", 0, |r| &r.rates);
        print("CPU time of these servers for each commit", "µs", 0, |r| &r.cpu_us);
        anyhow::Ok(())
    })?;
    baton.delete_files();
    Ok(())
}
