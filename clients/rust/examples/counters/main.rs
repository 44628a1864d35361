//! A service that keeps one counter for each key in memory, and its client.
//!
//! ```sh
//! baton keys add counters acme globex
//! cargo run -p baton-client --example counters -- serve 8081   # and 8082, and so on
//! cargo run -p baton-client --example counters -- call acme globex
//! ```
//!
//! A count restarts with each owner, unless `DATABASE_URL` names a PostgreSQL database with the
//! tables in `clients/counters.sql`.

mod caller;
mod server;
mod store;

use baton_client::ListenerError;
use caller::call;
use server::serve;
use tokio::{
    select,
    signal::unix::{SignalKind, signal},
};

#[tokio::main]
async fn main() -> Result<(), ListenerError> {
    let group = std::env::var("GROUP").unwrap_or_else(|_| "counters".into());
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.split_first() {
        Some((command, [port])) if command == "serve" => serve(&group, port.parse()?).await,
        Some((command, keys @ [_, ..])) if command == "call" => {
            let mut terminate = signal(SignalKind::terminate())?;
            select! {
                result = call(&group, keys) => result,
                _ = terminate.recv() => Ok(()),
            }
        }
        _ => Err("usage: counters serve PORT | counters call KEY...".into()),
    }
}
