//! `baton worker`: a group member that prints its partitions and does no work.
//!
//! It is for trying out rebalances. `clients/rust/examples/worker.rs` is the template for a real
//! worker.

use crate::signals;
use anyhow::{Context, Result};
use baton_cli::{Failure, Output, servers, text::printable, unreachable::wait_for_notice};
use baton_client::{Builder, Event, Guard, Listener, Member, Partition, prepare::PreparedWork};
use serde_json::json;
use std::{process::ExitCode, time::Duration};

#[derive(clap::Args, Debug)]
pub struct Options {
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = servers::address,
        help = servers::WORKER_HELP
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
    /// Member id prefix; the process id is appended
    #[arg(long, default_value = "worker")]
    name: String,
    /// Prepare each partition for this long before it moves here, as if loading its state
    #[arg(long, value_name = "MS")]
    prepare_ms: Option<u64>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy)]
struct PrintPartitions(Output);

impl PrintPartitions {
    fn print(&self, event: &str, p: &Partition, token: Option<u64>) {
        let json =
            json!({"event": event, "topic": p.topic, "partition": p.partition, "token": token});
        let token = token.map(|token| format!(" token {token}")).unwrap_or_default();
        self.0.print_event(&json, &format!("{event:<8} {p}{token}"));
    }
}

impl Listener for PrintPartitions {
    async fn on_assigned(&self, granted: &[Guard]) {
        granted.iter().for_each(|g| self.print("assigned", g.partition(), Some(g.token())));
    }
    async fn on_revoked(&self, revoked: &[Guard]) {
        revoked.iter().for_each(|g| self.print("revoked", g.partition(), None));
    }
    async fn on_lost(&self, lost: &[Partition]) {
        lost.iter().for_each(|p| self.print("lost", p, None));
    }
}

fn with_prepare(
    builder: Builder<()>,
    time: Duration,
    out: PrintPartitions,
) -> Builder<PreparedWork> {
    builder
        .prepare(move |upcoming| async move {
            let event = if upcoming.is_standby() { "standby" } else { "prepare" };
            out.print(event, upcoming.partition(), None);
            tokio::time::sleep(time).await;
            Ok(())
        })
        .work(move |guard, ()| async move {
            out.print("assigned", guard.partition(), Some(guard.token()));
            guard.ended().await;
            out.print(
                if guard.check().is_ok() { "revoked" } else { "lost" },
                guard.partition(),
                None,
            );
            Ok(())
        })
}

fn print_event(output: Output, event: &str, text: &str) {
    let line = format!("{event:<8} {}", printable(text));
    output.print_event(&json!({"event": event, "text": text}), &line);
}

pub fn run(options: Options) -> Result<ExitCode> {
    let stop = signals::stop_signals()?;
    let Options { servers, security, group, topic, name, prepare_ms, output } = options;
    servers::check(&servers, security.ca.is_some()).map_err(Failure::usage)?;
    let (is_built_in, servers) = (servers.is_empty(), servers::or_built_in(&servers));
    let credentials = security.credentials()?;
    let id = format!("{name}-{}", std::process::id());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    runtime.block_on(async {
        let cluster = (servers.clone(), credentials.clone());
        let until_joined = tokio::spawn(async move {
            baton_cli::print_note(&format!(
                "baton: {}",
                wait_for_notice(&cluster.0, &cluster.1).await
            ));
        });
        let mut builder = Member::builder(servers, group).trust_one_address(is_built_in);
        if let Some(id) = security.cluster {
            builder = builder.cluster(id);
        }
        let builder = builder
            .credentials(credentials)
            .member_id(id)
            .topics([topic])
            .long_poll(Duration::from_secs(2))
            .on_event(move |event| match event {
                Event::Notice { text, .. } => print_event(output, "notice", text),
                Event::Refused { code, .. } => print_event(output, "refused", code),
                Event::Joined { .. } => until_joined.abort(),
                _ => {}
            });
        let member = match prepare_ms.map(Duration::from_millis) {
            Some(time) => with_prepare(builder, time, PrintPartitions(output)).spawn().await,
            None => builder.listener(PrintPartitions(output)).spawn().await,
        };
        let member = member.map_err(Failure::of_worker)?;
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
            "the worker stopped without leaving the group; its partitions are freed when its \
             session expires",
        )
    })?;
    Ok(ExitCode::SUCCESS)
}
