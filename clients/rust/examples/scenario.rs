//! The Rust worker of `clients/scenarios`, whose README describes what it prints.

use baton_client::{Error, Guard, ListenerError, Member};
use std::{env, path::Path, process::ExitCode, time::Duration};

const POLL: Duration = Duration::from_millis(50);
const MONTH: Duration = Duration::from_secs(30 * 86_400);
const REQUEST_LIMIT: Duration = Duration::from_secs(30);

// One worker and one blocking thread, so that a single handler can occupy both.
fn main() -> std::io::Result<ExitCode> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).max_blocking_threads(1).enable_all().build()?;
    let Err(error) = runtime.block_on(run()) else { return Ok(ExitCode::SUCCESS) };
    println!("fatal {} {error}", error.code().unwrap_or("other"));
    runtime.shutdown_background();
    Ok(ExitCode::FAILURE)
}

async fn run() -> Result<(), Error> {
    let name = env::args().nth(1).unwrap_or_default();
    let mut builder = Member::from_env(env::var("GROUP").unwrap_or_default())
        .topics([env::var("TOPIC").unwrap_or_default()]);
    if let Ok(id) = env::var("INSTANCE_ID") {
        builder = builder.instance_id(id);
    }
    if let Some(limit) = milliseconds("PROGRESS_TIMEOUT_MS") {
        builder = builder.progress_timeout(limit);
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
        tokio::time::sleep(POLL).await;
    }
}

async fn handle(name: String, guard: Guard) -> Result<(), ListenerError> {
    let p = guard.partition().partition;
    println!("start {p} {}", guard.token());
    let interval = milliseconds("INTERVAL_MS").unwrap_or(Duration::from_millis(100));
    match name.as_str() {
        "loop" => repeat(&guard, interval).await,
        "monthly" | "probe" => repeat(&guard, MONTH).await,
        "return" => Ok(()),
        "crash" => panic!("no configuration"),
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

async fn repeat(guard: &Guard, interval: Duration) -> Result<(), ListenerError> {
    let p = guard.partition().partition;
    while guard.sleep(interval).await {
        if Path::new("outage").exists() {
            return Err("the database is down".into());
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
    env::var(name).ok()?.parse().ok().map(Duration::from_millis)
}
