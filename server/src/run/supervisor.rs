//! The supervisor's life: it checks the system, joins the group, waits for a reason to stop, and
//! leaves.

use super::{
    Inherited, Options,
    children::Children,
    handler::{Handler, INTERRUPTED, State},
    keeper::{self, FORWARDED, SWEEP_INTERVAL, Settings},
    preflight::{self, Facilities},
    sys::{self, Signal, SignalQueue},
};
use crate::{log, serve::LogFormat};
use anyhow::{Context, Result, bail, ensure};
use baton_cli::{Failure, servers};
use baton_client::{
    Event, LONG_POLL, Member, StopReason, clock,
    http::{HttpClient, Method, escape},
};
use std::{env, ffi::OsString, io, process::ExitCode, sync::Arc, time::Duration};
use tokio::{
    io::Interest,
    select,
    sync::watch,
    time::{sleep, timeout},
};

/// The time after the stop timeout for killing what is left and telling the cluster.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an exit waits for the cluster, and for processes, once everything has got SIGKILL.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// A worker that has had no key for this long says that it is waiting.
const STANDBY_DELAY: Duration = Duration::from_secs(1);

pub fn run(options: Options, inherited: Inherited) -> Result<ExitCode> {
    servers::check(&options.servers, options.security.ca.is_some()).map_err(Failure::usage)?;
    // The parser has seen the arguments only as UTF-8.
    let command: Vec<OsString> =
        env::args_os().skip(env::args_os().len() - options.command.len()).collect();
    if let Err((code, problem)) = preflight::find_program(&command[0]) {
        log::write_last(&format!("{:?} {problem}", command[0]));
        return Ok(code.into());
    }
    ensure!(sys::is_executable(keeper::PROGRAM.as_ref()), "`baton run` needs /proc; mount it");
    let mut signals = vec![Signal::INT, Signal::TERM, Signal::QUIT];
    signals.extend(FORWARDED);
    // `nohup` ignores SIGHUP, so that the process survives its terminal.
    signals.extend((!sys::is_ignored(Signal::HUP)).then_some(Signal::HUP));
    let signals = SignalQueue::new(&signals).context("cannot listen for signals")?;
    let facilities = Facilities::probe().context("cannot start a process")?;
    log::start(LogFormat::Text)?;
    match facilities.describe_missing() {
        Some(missing) if options.best_effort => tracing::warn!("{missing}"),
        Some(missing) => bail!("{missing}. To run the command anyway, add --best-effort"),
        None => {}
    }
    let settings = Settings {
        stop_timeout: options.stop_timeout.as_nanos() as u64,
        stop_scope: options.stop_scope,
        facilities,
        huge_pages: inherited.huge_pages,
    };
    let handler = Arc::new(Handler {
        group: options.singleton.clone().or(options.keys.clone()).unwrap_or_default(),
        is_singleton: options.singleton.is_some(),
        arguments: [vec![serde_json::to_string(&settings)?.into()], command].concat(),
        variables: inherited.variables,
        state: watch::Sender::default(),
        children: Children::new(facilities.subreaper)?.into(),
        starting: Default::default(),
        failure: Default::default(),
    });
    // `Children` relies on a single thread. The library renews the lease on its own thread.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async {
        select! {
            Err(e) = handle_signals(signals, &handler) => Err(e).context("cannot read signals"),
            result = supervise(&options, &handler) => result,
        }
    });
    // A name lookup must not delay the exit.
    runtime.shutdown_background();
    result
}

async fn supervise(options: &Options, handler: &Arc<Handler>) -> Result<ExitCode> {
    let member = join(options, handler).await?;
    let mut state = handler.state.subscribe();
    let failure = select! {
        _ = state.wait_for(|state| state.exit.is_some()) => None,
        reason = member.ended() => Some(reason),
    };
    if failure.is_none() {
        if let Some((guard, reason)) = handler.failure.get() {
            // The reason reaches the cluster, at the latest, with the heartbeat before the leave.
            member.give_up(guard, reason).await;
        }
        let interrupted = async {
            drop(state.wait_for(|state| state.is_killing).await);
            sleep(EXIT_TIMEOUT).await;
        };
        select! {
            left = member.leave_within(options.stop_timeout + RELEASE_TIMEOUT) => {
                if let Err(e) = left {
                    tracing::warn!("cannot leave, so the keys move when the session expires: {e}");
                }
            }
            () = interrupted => {}
        }
    }
    handler.state.send_modify(|state| state.is_killing = true);
    let all_gone = async {
        while !handler.children().is_empty() {
            sleep(Duration::from_nanos(SWEEP_INTERVAL)).await;
        }
    };
    timeout(EXIT_TIMEOUT, all_gone).await.ok().context(
        "a process has survived SIGKILL; check whether it runs as another user or is stuck in I/O",
    )?;
    match failure {
        Some(reason) => Err(reason.into()),
        None => Ok(state.borrow().exit.unwrap_or_default().into()),
    }
}

async fn join(options: &Options, handler: &Arc<Handler>) -> Result<Member, Failure> {
    let (servers, security) = (servers::or_built_in(&options.servers), &options.security);
    let credentials = security.credentials()?;
    let http = HttpClient::new(servers.clone(), &credentials)?.trusting_one_address();
    let max_keys = (!handler.is_singleton).then_some(options.max_keys);
    let (owned, count) = watch::channel(0);
    let mut builder = Member::builder(servers, &handler.group)
        .trust_one_address(options.servers.is_empty())
        .credentials(credentials)
        .long_poll(LONG_POLL)
        .rebalance_timeout(options.stop_timeout + RELEASE_TIMEOUT)
        .max_backoff(options.max_backoff)
        .on_event(follow_events(handler.state.clone(), owned, max_keys));
    if !options.pool.is_empty() {
        builder = builder.pools(&options.pool);
    }
    builder = match max_keys {
        Some(limit) => builder.keys().max_partitions(limit),
        None => builder.singleton(),
    };
    if let Some(file) = &security.token_file {
        builder = builder.token_file(file);
    }
    if let Some(id) = &security.cluster {
        builder = builder.cluster(id);
    }
    if let Some(rack) = &options.rack {
        builder = builder.rack(rack);
    }
    tokio::spawn(warn_of_quick_takeover(http, handler.clone()));
    tokio::spawn(announce_waiting(count, handler.clone()));
    let handler = handler.clone();
    builder.work(move |guard| handler.clone().work(guard)).spawn().await.map_err(Failure::of_worker)
}

/// Wakes the handlers when the lease is renewed or a key is lost, and counts the owned keys.
fn follow_events(
    state: watch::Sender<State>,
    owned: watch::Sender<u32>,
    max_keys: Option<u32>,
) -> impl Fn(&Event) {
    move |event| match event {
        Event::Lease { deadline, .. } => state.send_modify(|state| state.lease = *deadline),
        Event::Granted { .. } => {
            owned.send_modify(|count| *count += 1);
            let count = *owned.borrow();
            if Some(count) == max_keys {
                tracing::warn!(
                    "this worker has reached --max-keys {count}; if keys are left without an \
                     owner, raise the limit or start more workers"
                );
            }
        }
        Event::Stopped { reason, .. } => {
            owned.send_modify(|count| *count = count.saturating_sub(1));
            state.send_if_modified(|_| *reason != StopReason::Revoked);
        }
        _ => {}
    }
}

/// Logs a line whenever the worker becomes a member with nothing to run.
async fn announce_waiting(mut owned: watch::Receiver<u32>, handler: Arc<Handler>) -> Option<()> {
    let (group, mut state) = (&handler.group, handler.state.subscribe());
    loop {
        owned.wait_for(|count| *count == 0).await.ok()?;
        state.wait_for(|state| state.lease > clock::now()).await.ok()?;
        if timeout(STANDBY_DELAY, owned.changed()).await.is_ok() {
            continue;
        } else if state.borrow().exit.is_some() {
            return None;
        }
        match handler.is_singleton {
            true => tracing::info!(
                "waiting as a standby: the command starts when this worker gets {group}"
            ),
            false => tracing::info!("waiting for keys: this worker owns no key of {group}"),
        }
        owned.changed().await.ok()?;
    }
}

/// Failures are not reported, because the member logs its own.
async fn warn_of_quick_takeover(http: HttpClient, handler: Arc<Handler>) -> Option<()> {
    handler.state.subscribe().wait_for(|state| state.lease > 0).await.ok()?;
    let path = format!("/v1/groups/{}/config", escape(&handler.group));
    let reply = http.call(Method::GET, &path, None, Duration::from_secs(60)).await.ok()?;
    let settings: serde_json::Value = serde_json::from_slice(&reply.body).ok()?;
    (settings["consumer.takeover.timeout.ms"].as_u64()? > 0).then(|| {
        tracing::warn!(
            "the group uses quick takeover: if this worker is cut off, its commands may keep \
             running beside their successors until the lease expires"
        );
    })
}

/// Reaps children and passes signals on. Returns only after an error.
async fn handle_signals(signals: SignalQueue, handler: &Handler) -> io::Result<()> {
    let signals = signals.register()?;
    loop {
        let is_sweeping = handler.children().reap();
        let signal = select! {
            signal = signals.async_io(Interest::READABLE, SignalQueue::pop) => signal?,
            () = sleep(Duration::from_nanos(SWEEP_INTERVAL)), if is_sweeping => continue,
        };
        let is_stopping = handler.state.borrow().exit.is_some();
        if FORWARDED.contains(&signal) {
            handler.children().forward(signal);
        } else if signal != Signal::CHILD && !is_stopping {
            tracing::info!("stopping the commands; Ctrl-C kills them immediately");
            handler.stop(if signal == Signal::INT && handler.is_singleton {
                INTERRUPTED
            } else {
                0
            });
        } else if signal == Signal::INT {
            // Not a second SIGTERM or SIGHUP: `timeout` and terminals send those twice.
            handler.state.send_modify(|s| (s.exit, s.is_killing) = (Some(INTERRUPTED), true));
        }
    }
}
