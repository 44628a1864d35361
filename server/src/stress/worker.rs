//! A worker of `baton stress`. It joins every group, and writes what it sees to standard output.

use super::groups::{Groups, key_label};
use crate::signals;
use anyhow::{Context, Result};
use baton_cli::{Security, print_note};
use baton_client::{Event, Guard, LONG_POLL, Member, StopReason, clock};
use baton_verdict::worker_log::{OffsetResult, WorkerRecord};
use std::{
    io::Write,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};
use tokio::{task::JoinSet, time::sleep};

/// The time for a request, including its retries.
const TIMEOUT: Duration = Duration::from_secs(3);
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
}

impl Workload {
    pub fn new(groups: &Groups, rate: u32) -> Workload {
        let origin = clock::now();
        let mut arguments = groups.connection_options();
        arguments.extend(groups.names.iter().map(|name| format!("--group={name}")));
        arguments.push(format!("--keys={}", groups.keys));
        arguments.push(format!("--rate={rate}"));
        arguments.push(format!("--origin={origin}"));
        Workload { groups: groups.names.len(), keys: groups.keys as usize, origin, arguments }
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
        members.push(runtime.block_on(Arc::new(recorder).join())?);
    }
    stop.recv()?;
    runtime.block_on(async {
        let leaves: JoinSet<_> = members.into_iter().map(Member::leave).collect();
        for error in leaves.join_all().await.into_iter().filter_map(Result::err) {
            print_note(&format!("cannot leave a group: {error}"));
        }
    });
    Ok(ExitCode::SUCCESS)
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
        let answer = |call: u64, result: OffsetResult| {
            let member = self.member();
            WorkerRecord::CallAnswered { at: self.now(), member, call, partition: key(), result }
        };
        write(WorkerRecord::Use { at, member: self.member(), partition: key(), token });

        let call = self.calls.fetch_add(1, SeqCst);
        write(WorkerRecord::FetchSent { at, member: self.member(), call, partition: key() });
        match guard.committed(TIMEOUT).await {
            Ok(Some(found)) => write(answer(call, OffsetResult::Found(found.offset))),
            Ok(None) => write(answer(call, OffsetResult::None)),
            Err(error) => return print_note(&format!("{at} {}: cannot fetch: {error}", key())),
        }

        let call = self.calls.fetch_add(1, SeqCst);
        let offset = at as i64;
        write(WorkerRecord::CommitSent {
            at: self.now(),
            member: self.member(),
            call,
            partition: key(),
            token,
            seq: call,
            offset,
        });
        if let Err(error) = guard.commit(offset, TIMEOUT).await {
            return print_note(&format!("{at} {}: cannot commit: {error}", key()));
        }
        write(answer(call, OffsetResult::Accepted));
        let member = self.member();
        write(WorkerRecord::Acked { at: self.now(), member, partition: key(), token, offset });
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
