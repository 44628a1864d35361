//! The shortest worker. Add tenants with `baton keys add billing acme globex initech`, and start
//! `cargo run -p baton-client --example tenants` twice.

use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), baton_client::Error> {
    baton_client::run_keys("billing", async |tenant| {
        while tenant.sleep(Duration::from_secs(1)).await {
            println!("working on {tenant} with token {}", tenant.check()?);
        }
        Ok(())
    })
    .await
}
