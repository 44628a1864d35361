//! `baton run`: any program as a worker.
//!
//! The *supervisor* is an ordinary member. For each key, it starts a *keeper*, a small process that
//! starts the command and kills it unless new deadlines keep arriving. If either process fails, the
//! other kills the command and its descendants. If both fail, the kernel kills the command's
//! process group.
//!
//! | module | purpose |
//! |---|---|
//! | `supervisor` | joins the group, handles signals and leaves |
//! | `handler` | keeps one key's command running, and passes the lease on to its keeper |
//! | `children` | reaps the supervisor's children, and kills the orphans of a dead keeper |
//! | `keeper` | the keeper process and its messages |
//! | `preflight` | checks the command and the kernel before the supervisor joins |
//! | `tree` | kills a process and its descendants |
//! | `sys` | the system calls |

#[cfg(target_os = "linux")]
mod children;
#[cfg(target_os = "linux")]
mod handler;
#[cfg(target_os = "linux")]
pub mod keeper;
#[cfg(target_os = "linux")]
mod preflight;
#[cfg(target_os = "linux")]
mod supervisor;
#[cfg(target_os = "linux")]
mod sys;
#[cfg(target_os = "linux")]
mod tree;

#[cfg(target_os = "linux")]
pub use supervisor::run;

use baton_cli::servers;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use std::{env, ffi::OsString, time::Duration};

/// The text below the options.
pub const HELP: &str = "The command gets BATON_GROUP, BATON_KEY, BATON_VALUE, \
                        BATON_RESOURCE and BATON_FENCING_TOKEN in its environment. It is killed, \
                        with its descendants, before another worker gets the key.";

#[derive(clap::Args, Debug)]
#[command(group = clap::ArgGroup::new("work").required(true))]
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
pub struct Options {
    /// Run the command on exactly one of the workers that use this name
    #[arg(long, group = "work", value_name = "NAME", value_parser = NonEmpty::new())]
    singleton: Option<String>,
    /// Run one process for each key of this group that this worker owns
    #[arg(long, group = "work", value_name = "GROUP", value_parser = NonEmpty::new())]
    keys: Option<String>,
    /// Serve the keys of these pools instead of the default pool
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "singleton")]
    pool: Vec<String>,
    /// Time between SIGTERM and SIGKILL when the command must stop, at most 30 minutes
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    stop_timeout: Duration,
    /// Which processes get SIGTERM when the command must stop
    #[arg(long, value_name = "SCOPE", value_enum, default_value = "command")]
    stop_scope: StopScope,
    /// Longest pause before a key's command is restarted, at most 30 minutes
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = max_backoff)]
    max_backoff: Duration,
    /// Maximum number of keys that this worker owns
    #[arg(
        long,
        value_name = "N",
        default_value = "100",
        conflicts_with = "singleton",
        value_parser = clap::value_parser!(u32).range(1..=baton_api_types::KEYS_MAX as i64)
    )]
    max_keys: u32,
    /// Zone of this worker, for draining a zone and for plans
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,
    /// Run even if the kernel lacks a facility that Baton needs; the command may then keep running
    /// beside its successor
    #[arg(long)]
    best_effort: bool,
    #[arg(
        long,
        env = "BATON_SERVERS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = servers::address,
        help = servers::WORKER_HELP
    )]
    servers: Vec<String>,
    #[command(flatten)]
    security: baton_cli::Security,
    /// The program and its arguments, executed without a shell
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
enum StopScope {
    /// The command alone, then each process whose parent has exited
    Command,
    /// The command's whole process group at once; for a parent that neither exits nor stops its
    /// children
    Group,
}

/// Requires a unit, because a bare number could mean seconds or milliseconds.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let ms = baton_cli::period(text).ok().filter(|ms| *ms <= 1_800_000);
    ms.map(Duration::from_millis).ok_or("expected a duration such as 500ms or 30s, at most 30m")
}

fn max_backoff(text: &str) -> Result<Duration, &'static str> {
    let limit = duration(text).ok().filter(|limit| !limit.is_zero());
    limit.ok_or("expected a duration such as 500ms or 30s, above 0 and at most 30m")
}

/// What this process had before `main` changed it. The command gets it back.
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
pub struct Inherited {
    variables: Vec<(&'static str, OsString)>,
    #[cfg(target_os = "linux")]
    huge_pages: sys::HugePages,
}

impl Inherited {
    pub fn capture(variables: &[&'static str]) -> Inherited {
        Inherited {
            variables: variables.iter().filter_map(|n| Some((*n, env::var_os(n)?))).collect(),
            #[cfg(target_os = "linux")]
            huge_pages: sys::HugePages::current(),
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub fn run(_: Options, _: Inherited) -> anyhow::Result<std::process::ExitCode> {
    anyhow::bail!("`baton run` needs Linux; run it in a container, or use a worker library")
}
