//! The fleet of `clients/scenarios/README.md`: many members in one process, for tests of overload.

use baton_client::{Error, Guard, ListenerError, Member};
use std::{
    env,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let (groups, mut members) = (env::var("FLEET").unwrap_or_default(), Vec::new());
    for (member, group) in groups.split_whitespace().map(String::from).enumerate() {
        let builder = Member::from_env(&group).keys();
        members.push(builder.work(move |guard| work(group.clone(), member, guard)).spawn().await?);
    }
    std::future::pending().await
}

async fn work(group: String, member: usize, guard: Guard) -> Result<(), ListenerError> {
    println!("start {group}");
    loop {
        let before = UNIX_EPOCH.elapsed()?.as_millis();
        let token = guard.check()?;
        let after = UNIX_EPOCH.elapsed()?.as_millis();
        println!("use {group} {member} {guard} {token} {before} {after}");
        let floods = group.starts_with("writer") && Path::new("flood").exists();
        if floods && guard.commit(1, Duration::from_secs(5)).await.is_ok() {
            println!("commit {group}");
        }
        if !guard.sleep(Duration::from_millis(if floods { 0 } else { 500 })).await {
            return Ok(());
        }
    }
}
