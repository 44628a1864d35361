//! `baton worker`: a group member that prints its partitions and does no work.
//!
//! It is for trying out rebalances. `clients/rust/examples/worker.rs` is the template for a real
//! worker.

use crate::{print_line, signals};
use anyhow::{Context, Result};
use baton_client::{Event, Guard, Listener, Member, Partition};
use std::{process::ExitCode, time::Duration};

#[derive(clap::Args, Debug)]
pub struct Options {
    /// HTTP addresses of one or more nodes
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:7600,127.0.0.1:7601,127.0.0.1:7602"
    )]
    servers: Vec<String>,
    #[command(flatten)]
    security: baton_cli::Security,
    /// Group to join
    #[arg(long, default_value = "demo")]
    group: String,
    /// Topic to subscribe to
    #[arg(long, default_value = "orders")]
    topic: String,
    /// Prefix of the member id, which ends in the process id
    #[arg(long, default_value = "worker")]
    name: String,
}

struct PrintPartitions;
impl Listener for PrintPartitions {
    async fn on_assigned(&self, granted: &[Guard]) {
        for g in granted {
            print_line(&format!("assigned {} token {}", g.partition(), g.token()));
        }
    }
    async fn on_revoked(&self, revoked: &[Guard]) {
        for g in revoked {
            print_line(&format!("revoked  {}", g.partition()));
        }
    }
    async fn on_lost(&self, lost: &[Partition]) {
        for p in lost {
            print_line(&format!("lost     {p}"));
        }
    }
}

pub fn run(options: Options) -> Result<ExitCode> {
    let stop = signals::stop_signals()?;
    let Options { servers, security, group, topic, name } = options;
    let credentials = security.credentials()?;
    let id = format!("{name}-{}", std::process::id());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    runtime.block_on(async {
        let mut builder = Member::builder(servers, group);
        if let Some(id) = security.cluster {
            builder = builder.cluster(id);
        }
        let member = builder
            .credentials(credentials)
            .member_id(id)
            .topics([topic])
            .long_poll(Duration::from_secs(2))
            .listener(PrintPartitions)
            .on_event(|event| match event {
                Event::Notice { text, .. } => print_line(&format!("notice   {text}")),
                Event::Refused { code, .. } => print_line(&format!("refused  {code}")),
                _ => {}
            })
            .spawn()
            .await?;
        let (tx, stopped) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let _ = stop.recv();
            let _ = tx.send(());
        });
        tokio::select! {
            _ = stopped => {}
            reason = member.ended() => return Err(reason.into()),
        }
        member.leave().await.context(
            "the worker stopped without leaving the group; its partitions are free when its \
             session expires",
        )
    })?;
    Ok(ExitCode::SUCCESS)
}
