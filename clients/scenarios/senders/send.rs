//! `send CLIENT KEY...`, as ../README.md describes it.

use baton_client::{ListenerError, NotOwner, Router};
use std::{env, time::Duration};

async fn post(url: String) -> Result<Vec<u8>, ListenerError> {
    let response = reqwest::Client::new().post(url).timeout(Duration::from_secs(2)).send().await?;
    if response.status() == 421 {
        return Err(NotOwner.into());
    }
    Ok(response.error_for_status()?.json().await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ListenerError> {
    let router = Router::from_env(env::var("GROUP")?).spawn().await?;
    for key in env::args().skip(2) {
        let mut first = env::var("CLOSED").ok().filter(|_| key == "refused");
        let send = |address| post(format!("http://{}/{key}", first.take().unwrap_or(address)));
        match router.call(&key, send).await {
            Ok(_) => println!("ok {key}"),
            Err(error) => println!("failed {key} {error:?}"),
        }
    }
    Ok(())
}
