//! A worker of `baton stress`. It joins every group, and writes what it sees to standard output.
//!
//! Each line of its standard input names a key and an old fencing token, as in `g0/key-1 7`. The
//! worker then commits under that token, like a handler that has slept through a takeover.

use super::groups::{Groups, key_label, parse_key_label};
use crate::signals;
use anyhow::{Context, Result};
use baton_api_types::KEYS_TOPIC;
use baton_cli::{Security, print_note};
use baton_client::{Event, Guard, LONG_POLL, Member, Offset, Partition, StopReason, clock};
use baton_verdict::worker_log::{OffsetResult, WorkerRecord};
use std::{
    io::Write,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
        mpsc::{Receiver, channel},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::{task::JoinSet, time::sleep};

/// The time for a request, including its retries.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a commit under an old fencing token, which has no next turn.
const STALE_COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// A handler keeps a revoked key this long, as if it finished its work. A grant that does not wait
/// for the release then overlaps it.
const FINISH: Duration = Duration::from_millis(200);
/// After slow turns, a key rests for a multiple of their time, so that the test itself does not
/// cause an outage.
const SLOW: Duration = Duration::from_millis(20);
const REST_FACTOR: u32 = 10;
const REST_MAX: Duration = Duration::from_secs(4);

#[derive(clap::Args, Debug)]
pub struct Options {
    #[arg(long)]
    name: String,
    #[arg(long, value_delimiter = ',')]
    servers: Vec<String>,
    #[command(flatten)]
    security: Security,
    #[arg(long = "group")]
    groups: Vec<String>,
    #[arg(long)]
    keys: u64,
    #[arg(long)]
    rate: u64,
    /// The reading of the lease clock from which the records count their time
    #[arg(long)]
    origin: u64,
}

/// What all workers of a run have in common.
#[derive(Default)]
pub struct Workload {
    pub groups: usize,
    pub keys: usize,
    pub origin: u64,
    /// All [`Options`] except the name.
    pub arguments: Vec<String>,
    pub api_token: Option<String>,
}

impl Workload {
    pub fn new(groups: &Groups, rate: u32, api_token: Option<String>) -> Workload {
        let origin = clock::now();
        let mut arguments = groups.connection_options();
        arguments.extend(groups.names.iter().map(|name| format!("--group={name}")));
        arguments.push(format!("--keys={}", groups.keys));
        arguments.push(format!("--rate={rate}"));
        arguments.push(format!("--origin={origin}"));
        Workload {
            groups: groups.names.len(),
            keys: groups.keys as usize,
            origin,
            arguments,
            api_token,
        }
    }
}

pub fn run(options: Options) -> Result<ExitCode> {
    let stop = signals::stop_signals()?;
    let options = Arc::new(options);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let mut members = Vec::new();
    for group in 0..options.groups.len() {
        let recorder = Recorder { options: options.clone(), group, calls: AtomicU64::new(0) };
        let recorder = Arc::new(recorder);
        let member = runtime.block_on(recorder.clone().join())?;
        members.push((recorder, Arc::new(member)));
    }
    let mut stale_commits = JoinSet::new();
    for line in lines_until(stop) {
        let order = line.split_once(' ').and_then(|(key, token)| {
            let (group, partition) = parse_key_label(key)?;
            Some((members.get(group)?.clone(), partition, token.parse::<u64>().ok()?))
        });
        let ((recorder, member), partition, token) =
            order.with_context(|| format!("{line:?} is not a key and a fencing token"))?;
        let commit = async move { recorder.commit_stale(&member, partition, token).await };
        stale_commits.spawn_on(commit, runtime.handle());
    }
    runtime.block_on(async {
        stale_commits.join_all().await;
        let members = members.into_iter().filter_map(|(_, member)| Arc::into_inner(member));
        let leaves: JoinSet<_> = members.map(Member::leave).collect();
        for error in leaves.join_all().await.into_iter().filter_map(Result::err) {
            print_note(&format!("cannot leave a group: {error}"));
        }
    });
    Ok(ExitCode::SUCCESS)
}

/// The lines of standard input, until a signal arrives.
fn lines_until(stop: Receiver<&'static str>) -> impl Iterator<Item = String> {
    let (sender, lines) = channel();
    let end = sender.clone();
    thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            let _ = sender.send(Some(line));
        }
    });
    thread::spawn(move || {
        let _ = stop.recv();
        let _ = end.send(None);
    });
    lines.into_iter().map_while(|line| line)
}

/// Works in one group, and records every step.
struct Recorder {
    options: Arc<Options>,
    group: usize,
    calls: AtomicU64,
}

impl Recorder {
    async fn join(self: Arc<Self>) -> Result<Member> {
        let Options { servers, security, groups, name, .. } = &*self.options;
        let mut builder = Member::builder(servers, &groups[self.group])
            .credentials(security.credentials()?)
            .member_id(name)
            .keys()
            .long_poll(LONG_POLL);
        if let Some(id) = &security.cluster {
            builder = builder.cluster(id);
        }
        let recorder = self.clone();
        let builder = builder.on_event(move |event| recorder.record_event(event));
        let builder = builder.work(move |guard| {
            let recorder = self.clone();
            async move {
                recorder.work(&guard).await;
                Ok(())
            }
        });
        Ok(builder.spawn().await?)
    }

    async fn work(&self, guard: &Guard) {
        let mut previous = Duration::ZERO;
        while guard.sleep(self.time_until_turn(guard)).await {
            let began = Instant::now();
            self.take_turn(guard).await;
            let took = began.elapsed();
            // One slow turn indicates a failover, but two indicate an overloaded cluster.
            let usual = took.min(std::mem::replace(&mut previous, took));
            if usual > SLOW {
                guard.sleep((REST_FACTOR * usual).min(REST_MAX)).await;
            }
        }
        sleep(FINISH).await;
    }

    fn member(&self) -> String {
        format!("g{}/{}", self.group, self.options.name)
    }

    fn now(&self) -> u64 {
        clock::now() - self.options.origin
    }

    /// All keys take turns on the shared clock, which limits the rate no matter who owns them.
    fn time_until_turn(&self, guard: &Guard) -> Duration {
        let position =
            guard.partition().partition as usize * self.options.groups.len() + self.group;
        let turn = 1_000_000_000 / self.options.rate;
        let round = turn * self.options.keys;
        Duration::from_nanos(round - (self.now() + turn * position as u64) % round)
    }

    /// Fetches the offset, and commits the time. Without the fetch, the commit would hide the loss
    /// of the previous one. A failed request gets no response record, because its outcome is unknown.
    async fn take_turn(&self, guard: &Guard) {
        // The time is read before the check, so the lease was valid at that time.
        let at = self.now();
        let Ok(token) = guard.check() else { return };
        let key = || key_label(self.group, guard.partition().partition);
        let answer = |call: u64, result: OffsetResult| self.record_response(call, key(), result);
        write(WorkerRecord::Use { at, member: self.member(), partition: key(), token });

        let call = self.calls.fetch_add(1, SeqCst);
        write(WorkerRecord::FetchSent { at, member: self.member(), call, partition: key() });
        match guard.committed(TIMEOUT).await {
            Ok(Some(found)) => answer(call, OffsetResult::Found(found.offset)),
            Ok(None) => answer(call, OffsetResult::None),
            Err(error) => return print_note(&format!("{at} {}: cannot fetch: {error}", key())),
        }

        let offset = at as i64;
        let call = self.record_commit(key(), token, offset);
        if let Err(error) = guard.commit(offset, TIMEOUT).await {
            return print_note(&format!("{at} {}: cannot commit: {error}", key()));
        }
        answer(call, OffsetResult::Accepted);
        let member = self.member();
        write(WorkerRecord::Acked { at: self.now(), member, partition: key(), token, offset });
    }

    /// The key has committed under a higher token, so the cluster must refuse this commit.
    async fn commit_stale(&self, member: &Member, partition: i32, token: u64) {
        let key = key_label(self.group, partition);
        let offset = self.now() as i64;
        let call = self.record_commit(key.clone(), token, offset);
        let partition = Partition::new(KEYS_TOPIC, partition);
        let offsets = [Offset { partition, token, offset, metadata: None }];
        let result = match member.commit(&offsets, STALE_COMMIT_TIMEOUT).await.as_deref() {
            Ok([result]) if result.code.is_none() => OffsetResult::Accepted,
            Ok([_]) => OffsetResult::Refused,
            Ok(_) => return print_note(&format!("{offset} {key}: the response has no result")),
            Err(error) => return print_note(&format!("{offset} {key}: cannot commit: {error}")),
        };
        self.record_response(call, key, result);
    }

    /// Returns the number of the call.
    fn record_commit(&self, partition: String, token: u64, offset: i64) -> u64 {
        let call = self.calls.fetch_add(1, SeqCst);
        write(WorkerRecord::CommitSent {
            at: self.now(),
            member: self.member(),
            call,
            partition,
            token,
            seq: call,
            offset,
        });
        call
    }

    fn record_response(&self, call: u64, partition: String, result: OffsetResult) {
        let member = self.member();
        write(WorkerRecord::CallAnswered { at: self.now(), member, call, partition, result });
    }

    fn record_event(&self, event: &Event) {
        let member = self.member();
        let time = |at: &u64| at.saturating_sub(self.options.origin);
        match event {
            Event::Lease { at, deadline } => {
                write(WorkerRecord::Lease { at: time(at), member, deadline: time(deadline) });
            }
            Event::Granted { partition, token, at } => {
                let partition = key_label(self.group, partition.partition);
                write(WorkerRecord::Grant { at: time(at), member, partition, token: *token });
            }
            Event::Stopped { partition, token, at, reason } => {
                let at = time(at);
                if !matches!(reason, StopReason::Revoked | StopReason::Crashed) {
                    let why = format!("{reason:?}");
                    write(WorkerRecord::Fenced { at, member: member.clone(), why });
                }
                // The checker derives an expiry from the leases, independently of the library.
                if *reason != StopReason::Lapsed {
                    let partition = key_label(self.group, partition.partition);
                    write(WorkerRecord::Stop { at, member, partition, token: *token });
                }
            }
            Event::Refused { code, .. } => print_note(&format!("{member} is refused: {code}")),
            Event::Notice { text, .. } => print_note(&format!("{member}: {text}")),
            Event::Joined { .. } => {}
        }
    }
}

/// Exits on an error, so that the worker does nothing that it has not recorded.
fn write(record: WorkerRecord) {
    let mut output = std::io::stdout().lock();
    if let Err(error) = output.write_all(format!("{record}\n").as_bytes()) {
        print_note(&format!("cannot write a record: {error}"));
        std::process::exit(1);
    }
}
