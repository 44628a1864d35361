//! The worker that `../compare_libraries.py` describes.

use baton_client::{Error, Guard, ListenerError, Member};
use std::{
    env, fs,
    path::Path,
    time::{Duration, Instant, UNIX_EPOCH},
};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut members = Vec::new();
    for group in env::var("GROUPS").unwrap_or_default().split(' ') {
        members.push(Member::from_env(group).keys().work(work).spawn().await?);
    }
    std::future::pending().await
}

async fn work(guard: Guard) -> Result<(), ListenerError> {
    println!("start");
    while !Path::new("turns").exists() {
        guard.sleep(Duration::from_millis(50)).await;
    }
    let mut offset = 0;
    for turn in fs::read_to_string("turns")?.lines() {
        let (beginning, end) = turn.split_once(' ').ok_or("a turn has two times")?;
        let mut line = format!("turn {beginning}");
        let beginning = Duration::from_millis(beginning.parse()?);
        let end = Duration::from_millis(end.parse()?);
        guard.sleep(beginning.saturating_sub(UNIX_EPOCH.elapsed()?)).await;
        while UNIX_EPOCH.elapsed()? < end {
            offset += 1;
            let began = Instant::now();
            guard.commit(offset, Duration::from_secs(5)).await?;
            line += &format!(" {}", began.elapsed().as_micros());
        }
        println!("{line}");
    }
    while guard.sleep(Duration::from_secs(60)).await {}
    Ok(())
}
