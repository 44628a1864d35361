//! The Rust worker of `clients/scenarios`, whose README describes what it prints.

use baton_client::{
    Admin, Builder, Error, Guard, KeyHash, KeySpec, ListenerError, Lost, Member, NotOwner, Offset,
    Router, Service, Upcoming,
};
use futures_util::future::try_join_all;
use std::{
    env, fs,
    io::Write,
    path::Path,
    process::ExitCode,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::{Duration, Instant},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

const POLL: Duration = Duration::from_millis(50);
const MONTH: Duration = Duration::from_secs(30 * 86_400);
const REQUEST_LIMIT: Duration = Duration::from_secs(30);

// One worker and one blocking thread, so that a single handler can occupy both.
fn main() -> std::io::Result<ExitCode> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).max_blocking_threads(1).enable_all().build()?;
    let lingering = variable::<u8>("LINGER").map(|_| std::thread::spawn(wait_for_finish));
    let Err(error) = runtime.block_on(run()) else {
        if lingering.is_some() {
            println!("returned 0");
        }
        if variable::<u8>("DRAIN").is_some() {
            println!("returned 0");
            wait_for_finish();
            println!("drained 0");
        }
        return Ok(ExitCode::SUCCESS);
    };
    println!("fatal {} {error}", error.code().unwrap_or("other"));
    runtime.shutdown_background();
    Ok(ExitCode::FAILURE)
}

async fn run() -> Result<(), Error> {
    let name = env::args().nth(1).unwrap_or_default();
    if name == "keys" {
        let changes = env::var("CHANGES").unwrap_or_default();
        return try_join_all(changes.split_whitespace().map(change_keys)).await.map(drop);
    }
    let builder = configure();
    if name == "cursor" {
        return run_cursor(builder).await;
    }
    if name == "warm" {
        return builder.prepare(prepare).work(work_warm).run().await;
    }
    if name == "serve" {
        let service = Service::default();
        tokio::spawn(accept_requests(service.clone()));
        return builder.work(move |guard| publish(guard, service.clone())).run().await;
    }
    if name == "ready" {
        let member = builder.prepare(prepare).work(work_warm).spawn().await?;
        let mut last = None;
        loop {
            let ready = member.ready();
            if last.replace(ready) != Some(ready) {
                println!("ready {ready}");
            }
            tokio::time::sleep(POLL).await;
        }
    }
    if name == "ending" {
        // `leave` consumes a member. A singleton ends by itself in a group with other keys.
        let running = builder.work(async |_| Ok(())).spawn().await?;
        println!("ended {}", running.has_ended());
        let refused = configure().singleton().work(async |_| Ok(())).spawn().await?;
        refused.ended().await;
        println!("ended {}", refused.has_ended());
        return Ok(());
    }
    let is_probe = name == "probe";
    let builder = builder.work(move |guard| handle(name.clone(), guard));
    if !is_probe {
        return builder.run().await;
    }
    let member = builder.spawn().await?;
    let mut last = None;
    loop {
        let connected = member.connected();
        if last.replace(connected) != Some(connected) {
            println!("connected {connected}");
        }
        let acme = KeyHash::Murmur2.partition(b"acme", 1);
        if member.assignment().iter().any(|guard| guard.partition().partition == acme) {
            println!("owns 0");
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Makes one of the changes in `CHANGES`.
async fn change_keys(change: &str) -> Result<(), Error> {
    let words: Vec<&str> = change.split(':').collect();
    let admin = Admin::from_env()?.restore_keys(!change.ends_with(":fresh"));
    let acme = |value: &str| KeySpec { value: Some(value.into()), ..KeySpec::named("acme") };
    let result = match words[..] {
        [group, "add-spec"] => {
            let key = KeySpec { pool: Some("eu".into()), weight: Some(2), ..acme("red") };
            admin.add_key_specs(group, [key], true).await.map(|details| details.change)
        }
        [group, "replace-spec"] => {
            let keys = [acme("blue"), KeySpec::named("bolt")];
            admin.replace_key_specs(group, keys, true).await.map(|details| details.change)
        }
        [group, "add", ..] => admin.add_keys(group, ["acme"], None).await,
        [group, "remove", ..] => admin.remove_keys(group, ["acme"]).await,
        [group, "replace", ..] => admin.replace_keys(group, ["acme", "bolt"], false).await,
        _ => return Err(Error::Invalid(format!("there is no change {change:?}"))),
    };
    let outcome = match &result {
        Ok(result) => {
            println!("restored {change} {} {}", result.restored_count, result.restored.join(" "));
            "ok"
        }
        Err(Error::Unreachable(_)) => "NO_ANSWER",
        Err(error) => error.code().unwrap_or("other"),
    };
    println!("changed {change} {outcome}");
    Ok(())
}

/// Only `Member::commit` takes metadata, so the handler passes its guard to the member's task.
async fn run_cursor(builder: Builder<()>) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate()).expect("a signal handler");
    let (sender, mut guards) = mpsc::unbounded_channel();
    let handler = move |guard: Guard| {
        println!("start {} {}", guard.partition().partition, guard.token());
        let _ = sender.send(guard.clone());
        async move {
            guard.ended().await;
            Ok(())
        }
    };
    let member = builder.work(handler).spawn().await?;
    loop {
        tokio::select! {
            Some(guard) = guards.recv() => move_cursor(&member, &guard).await?,
            _ = terminate.recv() => return member.leave().await,
        }
    }
}

async fn move_cursor(member: &Member, guard: &Guard) -> Result<(), Error> {
    print_cursor(guard).await?;
    guard.commit(1, REQUEST_LIMIT).await?;
    print_cursor(guard).await?;
    let offset = Offset { metadata: Some("page-é".into()), ..guard.offset(2) };
    member.commit(&[offset], REQUEST_LIMIT).await?;
    print_cursor(guard).await
}

async fn print_cursor(guard: &Guard) -> Result<(), Error> {
    let committed = guard.committed(REQUEST_LIMIT).await?;
    let text = committed.map_or("none".into(), |last| format!("{} {}", last.offset, last.metadata));
    println!("cursor {} {}", guard.partition().partition, text.trim_end());
    Ok(())
}

fn configure() -> Builder<()> {
    let mut builder = Member::from_env(env::var("GROUP").unwrap_or_default());
    builder = match env::var("TOPIC").unwrap_or_default().as_str() {
        "" => builder.keys(),
        topic => builder.topics([topic]),
    };
    builder = set(builder, variable::<String>("INSTANCE_ID"), Builder::instance_id);
    builder = set(builder, variable::<String>("RACK"), Builder::rack);
    builder = set(builder, variable::<String>("ADDRESS"), Builder::address);
    builder = set(builder, variable::<String>("ASSIGNOR"), Builder::assignor);
    builder = set(builder, variable::<String>("POOLS"), |b, names| b.pools(names.split(' ')));
    builder = set(builder, variable("MAX_PARTITIONS"), Builder::max_partitions);
    builder = set(builder, variable("PREPARE_CONCURRENCY"), Builder::prepare_concurrency);
    builder = set(builder, milliseconds("MAX_BACKOFF_MS"), Builder::max_backoff);
    builder = set(builder, milliseconds("PROGRESS_TIMEOUT_MS"), Builder::progress_timeout);
    builder = set(builder, milliseconds("REBALANCE_TIMEOUT_MS"), Builder::rebalance_timeout);
    builder = set(builder, milliseconds("SHUTDOWN_TIMEOUT_MS"), Builder::shutdown_timeout);
    set(builder, milliseconds("FINISH_TIMEOUT_MS"), Builder::finish_timeout)
}

fn set<B, T>(builder: B, value: Option<T>, option: fn(B, T) -> B) -> B {
    value.into_iter().fold(builder, option)
}

/// The size of the journal when a partition was prepared.
struct State {
    partition: i32,
    size: u64,
    is_used: bool,
}

impl Drop for State {
    fn drop(&mut self) {
        if !self.is_used {
            println!("discard {} {}", self.partition, self.size);
        }
    }
}

async fn prepare(upcoming: Upcoming) -> Result<State, ListenerError> {
    let (partition, size) = (upcoming.partition().partition, journal_size());
    let kind = if upcoming.is_standby() { "standby" } else { "move" };
    let [source, key] = [upcoming.source(), upcoming.key()].map(|text| text.unwrap_or("none"));
    println!("prepare {partition} {kind} {source} {key}");
    if let Some(value) = upcoming.value() {
        println!("next {key} {value}");
    }
    if Path::new("broken").exists() {
        return Err("the snapshot is missing".into());
    }
    while Path::new("hold").exists() {
        tokio::time::sleep(POLL).await;
    }
    println!("prepared {partition} {size}");
    Ok(State { partition, size, is_used: false })
}

async fn work_warm(guard: Guard, mut state: State) -> Result<(), ListenerError> {
    state.is_used = true;
    println!("start {} {}", state.partition, guard.token());
    println!("state {} {} {}", state.partition, state.size, journal_size());
    if let Some((key, value)) = guard.key().zip(guard.value()) {
        println!("value {key} {value}");
    }
    repeat(&guard, interval()).await
}

async fn publish(guard: Guard, service: Service<u32>) -> Result<(), ListenerError> {
    static CALLS: AtomicU32 = AtomicU32::new(1);
    let call = CALLS.fetch_add(1, SeqCst);
    let p = guard.partition().partition;
    println!("start {p} {}", guard.token());
    while Path::new("hold").exists() {
        tokio::time::sleep(POLL).await;
    }
    service.publish(&guard, call);
    println!("published {p} {call}");
    if Path::new("return").exists() {
        return Ok(());
    }
    repeat(&guard, interval()).await
}

async fn accept_requests(service: Service<u32>) -> std::io::Result<()> {
    loop {
        for file in fs::read_dir(".")? {
            let name = file?.file_name();
            if let Some(id) = name.to_string_lossy().strip_prefix("request-")
                && let Ok(id) = id.parse()
            {
                fs::remove_file(&name)?;
                tokio::spawn(serve(service.clone(), id));
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn serve(service: Service<u32>, id: u32) {
    let Ok(request) = service.serve_partition(&env::var("TOPIC").unwrap_or_default(), 0) else {
        return println!("refused {id}");
    };
    println!("admitted {id} {}", *request);
    let is_told = |action| Path::new(&format!("{action}-{id}")).exists();
    while !is_told("finish") && !is_told("raise") {
        tokio::time::sleep(POLL).await;
    }
    println!("finished {id} {}", request.guard().check().map_or("lost", |_| "ok"));
    if is_told("raise") {
        panic!("the request is invalid");
    }
    if is_told("call") {
        match call_refusing_owner(id).await {
            Err(error) if error.is::<NotOwner>() || error.is::<Lost>() => println!("refused {id}"),
            Err(_) => println!("failed {id}"),
            Ok(()) => {}
        }
    }
}

async fn call_refusing_owner(id: u32) -> Result<(), ListenerError> {
    let builder = Router::from_env(env::var("GROUP")?).topic(env::var("TOPIC")?, KeyHash::Murmur2);
    let router = builder.timeout(Duration::from_millis(500)).spawn().await?;
    let refuse = |_| async move {
        println!("attempt {id}");
        Err(NotOwner.into())
    };
    router.call("acme", refuse).await
}

fn journal_size() -> u64 {
    variable::<String>("JOURNAL").and_then(|path| fs::metadata(path).ok()).map_or(0, |m| m.len())
}

fn interval() -> Duration {
    milliseconds("INTERVAL_MS").unwrap_or(Duration::from_millis(100))
}

async fn handle(name: String, guard: Guard) -> Result<(), ListenerError> {
    let p = guard.partition().partition;
    println!("start {p} {}", guard.token());
    let interval = interval();
    match name.as_str() {
        "loop" => repeat(&guard, interval).await,
        "monthly" | "probe" => repeat(&guard, MONTH).await,
        "compute" => compute(&guard).await,
        "step" => step(&guard).await,
        "return" => Ok(()),
        "crash" => panic!("no configuration"),
        "burn" | "count" => {
            while guard.sleep(Duration::from_millis(100)).await {
                let until = Instant::now() + Duration::from_millis(10);
                match name.as_str() {
                    "burn" => while p == 0 && Instant::now() < until {},
                    _ => guard.add_load(if p == 0 { 100 } else { 1 }),
                }
            }
            println!("end {p}");
            Ok(())
        }
        "blocking" => {
            let work = guard.run_blocking(move || {
                wait_for_finish();
                println!("end {p}");
            });
            // The handler returns when it is asked to, and the release still has to wait.
            tokio::select! {
                result = work => Ok(result?),
                () = guard.ended() => Ok(()),
            }
        }
        "hog" => {
            tokio::task::spawn_blocking(wait_for_finish);
            println!("hogging {p}");
            wait_for_finish();
            repeat(&guard, interval).await
        }
        "offsets" => {
            let committed = guard.committed(REQUEST_LIMIT).await?.map(|c| c.offset);
            println!("committed {p} {}", committed.map_or("none".into(), |o| o.to_string()));
            guard.commit(committed.unwrap_or(0) + 1, REQUEST_LIMIT).await?;
            if let Err(error) = guard.commit(-5, REQUEST_LIMIT).await {
                println!("error {p} {}", error.code().unwrap_or("other"));
            }
            repeat(&guard, MONTH).await
        }
        _ => Err(format!("there is no handler {name:?}").into()),
    }
}

async fn compute(guard: &Guard) -> Result<(), ListenerError> {
    let (p, mut turns) = (guard.partition().partition, 0);
    while guard.sleep(Duration::ZERO).await {
        let until = Instant::now() + Duration::from_millis(5);
        while Instant::now() < until {}
        turns += 1;
        if turns == 10 {
            println!("turns {p}");
        }
    }
    println!("end {p}");
    Ok(())
}

async fn step(guard: &Guard) -> Result<(), ListenerError> {
    let p = guard.partition().partition;
    while guard.sleep(interval()).await {
        println!("inside {p}");
        while !Path::new("finish").exists() {
            tokio::time::sleep(POLL).await;
        }
        println!("saved {p}");
    }
    Ok(())
}

async fn repeat(guard: &Guard, interval: Duration) -> Result<(), ListenerError> {
    let p = guard.partition().partition;
    while guard.sleep(interval).await {
        if Path::new("outage").exists() {
            return Err("the database is down".into());
        }
        if Path::new("fenced").exists() {
            return Err(Lost.into());
        }
        if let Some(path) = variable::<String>("JOURNAL") {
            fs::OpenOptions::new().create(true).append(true).open(path)?.write_all(b".")?;
        }
        println!("use {p} {}", guard.token());
    }
    println!("end {p}");
    Ok(())
}

fn wait_for_finish() {
    while !Path::new("finish").exists() {
        std::thread::sleep(POLL);
    }
}

fn milliseconds(name: &str) -> Option<Duration> {
    variable(name).map(Duration::from_millis)
}

fn variable<T: std::str::FromStr>(name: &str) -> Option<T> {
    env::var(name).ok()?.parse().ok()
}
