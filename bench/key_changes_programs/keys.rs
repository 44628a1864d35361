//! The worker that `../key_changes_groups.py` describes.

use baton_client::{Error, Guard, ListenerError, Member};
use std::{env, time::Duration};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let group = env::var("GROUP").unwrap_or_default();
    let _member = Member::from_env(group.as_str()).keys().work(work).spawn().await?;
    std::future::pending().await
}

async fn work(guard: Guard) -> Result<(), ListenerError> {
    println!("+");
    while guard.sleep(Duration::from_secs(86_400)).await {}
    println!("-");
    Ok(())
}
