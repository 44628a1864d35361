//! A worker with members of the client library. They write to a sink, commit offsets and log their
//! beliefs, which are the events of the library. On SIGTERM the members leave, and the process ends
//! with status 0.

use anyhow::{Context, Result};
use baton_checkers::worker_log::{OffsetResult, WorkerRecord};
use baton_client::{Builder, Event, Guard, Listener, Member, Offset, StopReason, clock};
use baton_process_tests::worker::{Log, Options, asked_to_leave, leave_on_term};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::Mutex,
    time::{Instant, sleep},
};

/// The timeout of a commit, including retries on other nodes.
const TIMEOUT: Duration = Duration::from_secs(2);
/// One fetch after this number of commits.
const FETCH_EVERY: u64 = 3;

/// Logs an event of the library under the name that the member has in all attempts.
fn log_event(log: &Log, member: &str, event: &Event) {
    let member = member.to_string();
    if let Event::Stopped { at, reason, .. } = event
        && !matches!(reason, StopReason::Revoked | StopReason::Crashed)
    {
        log.put(WorkerRecord::Fenced {
            at: *at,
            member: member.clone(),
            why: format!("{reason:?}"),
        });
    }
    match event {
        Event::Granted { partition, token, at } => log.put(WorkerRecord::Grant {
            at: *at,
            member,
            partition: partition.to_string(),
            token: *token,
        }),
        // The checker derives expired leases from the lease records, independently of the library.
        Event::Stopped { partition, reason: StopReason::Lapsed, .. } => {
            eprintln!("{member} lost its lease and {partition}")
        }
        Event::Stopped { partition, token, at, .. } => log.put(WorkerRecord::Stop {
            at: *at,
            member,
            partition: partition.to_string(),
            token: *token,
        }),
        Event::Lease { at, deadline } => {
            log.put(WorkerRecord::Lease { at: *at, member, deadline: *deadline })
        }
        Event::Joined { member_id, .. } => eprintln!("{member} joined as {member_id}"),
        Event::Refused { code, .. } => eprintln!("{member} is refused: {code}"),
        Event::Notice { text, .. } => eprintln!("{member} gets a notice: {text}"),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    leave_on_term();
    let o = Options::parse(std::env::args().skip(1))?;
    let log = Log::open(&o.file)?;
    let members: Vec<_> =
        (0..o.members).map(|i| tokio::spawn(run(o.clone(), i, log.clone()))).collect();
    for m in members {
        m.await.context("a member panicked")??;
    }
    Ok(())
}

/// Waits for the write in progress before the member gives up partitions.
struct WaitForWrite(Arc<Mutex<Sink>>);
impl Listener for WaitForWrite {
    async fn on_revoked(&self, _: &[Guard]) {
        drop(self.0.lock().await);
    }
}

/// The writes under one token.
#[derive(Default)]
struct Work {
    token: u64,
    registered: bool,
    written: i64,
    acked: i64,
    /// The number of writes in the sink, as far as the member knows.
    count: i64,
    /// The member keeps its prepared `count` when it registers, which loses updates.
    is_careless: bool,
}

async fn run(o: Options, i: usize, log: Log) -> Result<()> {
    let label = format!("{}-{i}", o.name);
    let sink = Arc::new(Mutex::new(Sink::connect(&o).await?));
    let (events, name) = (log.clone(), label.clone());
    let mut servers = o.servers.clone();
    let turn = i % servers.len().max(1);
    servers.rotate_left(turn);
    let mut builder = Member::builder(servers, o.group.clone())
        .topics([o.topic.clone()])
        .rebalance_timeout(Duration::from_secs(20))
        .long_poll(Duration::from_secs(1))
        .self_fencing(!o.no_guard)
        .on_event(move |e| log_event(&events, &name, e));
    if let Some(limit) = o.max_partitions {
        builder = builder.max_partitions(limit);
    }
    if let Some(time) = o.prepare {
        let calls = AtomicU64::new(0);
        return run_prepared(builder, Arc::new(Preparing { o, time, label, log, sink, calls }))
            .await;
    }
    let member = builder.listener(WaitForWrite(sink.clone())).spawn().await?;
    let mut work: BTreeMap<i32, Work> = BTreeMap::new();
    let (mut commit_at, mut calls) = (Instant::now() + o.commit_every, 0);
    while !asked_to_leave() {
        let next = Instant::now() + o.turn;
        for guard in member.assignment() {
            let w = work.entry(guard.partition().partition).or_default();
            if w.token != guard.token() {
                *w = Work { token: guard.token(), ..Work::default() };
            }
            write(&sink, &log, &label, &guard, w).await?;
        }
        if Instant::now() >= commit_at {
            calls += 1;
            commit(&member, &log, &label, &mut work, calls).await;
            if calls % FETCH_EVERY == 0 {
                calls += 1;
                fetch(&member, &log, &label, calls).await;
            }
            commit_at = Instant::now() + o.commit_every;
        }
        sleep(next.saturating_duration_since(Instant::now())).await;
    }
    if let Err(e) = member.leave().await {
        eprintln!("{label} cannot leave: {e}");
    }
    Ok(())
}

/// A member with a `prepare` function. Its state is the number of writes in the sink.
struct Preparing {
    o: Options,
    time: Duration,
    label: String,
    log: Log,
    sink: Arc<Mutex<Sink>>,
    calls: AtomicU64,
}

impl Preparing {
    async fn load(self: Arc<Self>, partition: String) -> Result<i64> {
        // A cancelled load must not leave its response in the shared connection.
        let response = Sink::connect(&self.o)
            .await?
            .send("read ", &format!("{partition} {}\n", self.label))
            .await?;
        sleep(self.time).await;
        Ok(response.trim_start_matches("ok ").parse()?)
    }

    async fn work(self: Arc<Self>, guard: Guard, count: i64) -> Result<()> {
        let Preparing { o, label, log, sink, calls, .. } = &*self;
        let mut w = Work { count, is_careless: o.no_catch_up, ..Work::default() };
        let mut commit_at = Instant::now() + o.commit_every;
        loop {
            write(sink, log, label, &guard, &mut w).await?;
            if Instant::now() >= commit_at && w.written > w.acked {
                let (offset, call) = (guard.offset(w.written), calls.fetch_add(1, SeqCst) + 1);
                log_commit(log, label, call, &offset);
                if guard.commit(w.written, TIMEOUT).await.is_ok() {
                    log_ack(log, label, call, &offset);
                    w.acked = w.written;
                }
                commit_at = Instant::now() + o.commit_every;
            }
            if !guard.sleep(o.turn).await {
                return Ok(());
            }
        }
    }
}

async fn run_prepared(builder: Builder<()>, worker: Arc<Preparing>) -> Result<()> {
    let (loader, label) = (worker.clone(), worker.label.clone());
    let member = builder
        .prepare(move |upcoming| {
            let load = loader.clone().load(upcoming.to_string());
            async { Ok(load.await?) }
        })
        .work(move |guard, count| {
            let work = worker.clone().work(guard, count);
            async { Ok(work.await?) }
        })
        .spawn()
        .await?;
    while !asked_to_leave() {
        sleep(Duration::from_millis(50)).await;
    }
    if let Err(e) = member.leave().await {
        eprintln!("{label} cannot leave: {e}");
    }
    Ok(())
}

/// Writes to a partition after a lease check. A new owner registers its token first, and
/// catches up with the response.
async fn write(
    sink: &Mutex<Sink>,
    log: &Log,
    label: &str,
    guard: &Guard,
    w: &mut Work,
) -> Result<()> {
    let mut sink = sink.lock().await;
    // The time is taken before the lease check, so the write started under the lease.
    let at = clock::now();
    let Ok(token) = guard.check() else { return Ok(()) };
    let partition = guard.partition().to_string();
    log.put(WorkerRecord::Use { at, member: label.into(), partition: partition.clone(), token });
    let (verb, number) = match w.registered {
        true => ("write", format!(" {}", w.count + 1)),
        false => ("register", String::new()),
    };
    let response =
        sink.send(&format!("{verb} {partition} "), &format!("{token} {label}{number}\n")).await?;
    if let Some(count) = response.strip_prefix("ok ").and_then(|c| c.parse::<i64>().ok()) {
        if w.registered || !w.is_careless {
            w.count = count;
        }
        if w.registered { w.written = count } else { w.registered = true }
    }
    Ok(())
}

/// Commits the offsets written since the last commit. Errors are not logged, because an earlier
/// attempt of the library may have succeeded.
async fn commit(
    member: &Member,
    log: &Log,
    label: &str,
    work: &mut BTreeMap<i32, Work>,
    call: u64,
) {
    let mut offsets = Vec::new();
    for guard in member.assignment() {
        if let Some(w) = work.get(&guard.partition().partition)
            && w.token == guard.token()
            && w.written > w.acked
            && guard.check().is_ok()
        {
            offsets.push(guard.offset(w.written));
        }
    }
    if offsets.is_empty() {
        return;
    }
    offsets.iter().for_each(|o| log_commit(log, label, call, o));
    let results = match member.commit(&offsets, TIMEOUT).await {
        Ok(results) => results,
        Err(e) => return eprintln!("{label}: commit: {e}"),
    };
    for (o, _) in offsets.into_iter().zip(results).filter(|(_, r)| r.code.is_none()) {
        log_ack(log, label, call, &o);
        if let Some(w) = work.get_mut(&o.partition.partition).filter(|w| w.token == o.token) {
            w.acked = o.offset;
        }
    }
}

fn log_commit(log: &Log, label: &str, call: u64, o: &Offset) {
    let (at, member, partition) = (clock::now(), label.to_string(), o.partition.to_string());
    let Offset { token, offset, .. } = *o;
    log.put(WorkerRecord::CommitSent { at, member, call, partition, token, seq: call, offset });
}

fn log_ack(log: &Log, label: &str, call: u64, o: &Offset) {
    let (at, result, Offset { token, offset, .. }) = (clock::now(), OffsetResult::Accepted, o);
    let (member, partition) = (label.to_string(), o.partition.to_string());
    log.put(WorkerRecord::CallAnswered {
        at,
        member: member.clone(),
        call,
        partition: partition.clone(),
        result,
    });
    log.put(WorkerRecord::Acked { at, member, partition, token: *token, offset: *offset });
}

/// Fetches the offset of one owned partition.
async fn fetch(member: &Member, log: &Log, label: &str, call: u64) {
    let guards = member.assignment();
    let Some(guard) = guards.get(call as usize / 4 % guards.len().max(1)) else { return };
    let p = guard.partition();
    log.put(WorkerRecord::FetchSent {
        at: clock::now(),
        member: label.into(),
        call,
        partition: p.to_string(),
    });
    match member.fetch(Some(&p.topic), Some(p.partition), TIMEOUT).await {
        Ok(found) => log.put(WorkerRecord::CallAnswered {
            at: clock::now(),
            member: label.into(),
            call,
            partition: p.to_string(),
            result: found.first().map_or(OffsetResult::None, |o| OffsetResult::Found(o.offset)),
        }),
        Err(e) => eprintln!("{label}: fetch: {e}"),
    }
}

/// The connection to the sink. A slow write sends half of the line and waits.
struct Sink {
    stream: BufReader<TcpStream>,
    slow: Duration,
}
impl Sink {
    async fn connect(o: &Options) -> Result<Sink> {
        let stream = TcpStream::connect(&o.sink).await?;
        stream.set_nodelay(true)?;
        Ok(Sink { stream: BufReader::new(stream), slow: o.slow_write })
    }
    async fn send(&mut self, first: &str, second: &str) -> Result<String> {
        if self.slow.is_zero() {
            self.stream.write_all(format!("{first}{second}").as_bytes()).await?;
        } else {
            self.stream.write_all(first.as_bytes()).await?;
            sleep(self.slow).await;
            self.stream.write_all(second.as_bytes()).await?;
        }
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        Ok(line.trim().to_string())
    }
}
