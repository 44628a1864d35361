//! The `baton` binary: nodes, a development cluster and operator commands.
//!
//! This crate reads options, locks data directories, handles signals and starts processes. It
//! contains no protocol rules.

mod backup;
mod certificate;
mod check;
mod child;
mod config;
mod data_dir;
mod demo;
mod dev;
mod kafka;
mod log;
mod panics;
mod profile;
mod refusals;
mod resolver;
mod resources;
mod restore;
mod run;
mod security;
mod serve;
mod settings;
mod signals;
mod stress;
mod upgrade;
mod worker;

use anyhow::{Context, Result};
use baton_cli::{Failure, Format};
use clap::{CommandFactory, FromArgMatches, Parser};
use std::{
    path::PathBuf,
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Serving a heartbeat allocates dozens of small objects; `docs/internals/adr/003-mimalloc.md` has
/// the measurements.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Baton coordinates groups of workers: it assigns keys and partitions to a group's members, so
/// that none ever has two owners
#[derive(Parser, Debug)]
#[command(name = "baton", version = baton_node::version(), max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Start a cluster on this machine for development
    #[command(after_help = config::ENVIRONMENT_HELP)]
    Dev(dev::Options),
    /// Run one node of a cluster
    #[command(after_help = serve::help())]
    Serve(Box<serve::Options>),
    #[command(flatten)]
    Operate(baton_cli::Command),
    /// Prepare a new cluster from a backup
    Restore(restore::Options),
    /// Run any program as a worker: as a singleton, or one process per key
    #[command(after_help = run::HELP)]
    Run(run::Options),
    /// Join a group and print its partitions; a demo worker that does no real work
    #[command(after_help = config::ENVIRONMENT_HELP)]
    Worker(worker::Options),
    /// Inject faults into a temporary cluster, or test your own, and check Baton's guarantees
    #[command(after_help = stress::HELP)]
    Stress(stress::Options),
    /// A worker process of `baton stress`
    #[command(hide = true)]
    StressWorker(stress::worker::Options),
    /// Create API tokens for users and workers
    #[command(subcommand)]
    Token(security::TokenCommand),
    /// Create certificates for nodes and clients
    #[command(subcommand)]
    Certificate(certificate::Command),
    /// Check the settings of `baton serve`
    #[command(subcommand)]
    Config(config::Command),
    /// Print a shell completion script
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write man pages, for packaging
    #[command(hide = true)]
    Manual { folder: PathBuf },
}

fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    if let Some(code) = run::keeper::run_if_requested() {
        return code;
    }
    let inherited = run::Inherited::capture(&CLIENT_VARIABLES);
    disable_huge_pages();
    resolver::configure();
    tidy_environment();
    let argv: Vec<String> = std::env::args_os().map(|a| a.to_string_lossy().into_owned()).collect();
    let is_json = Format::of_arguments(&argv) == Format::Json;
    let command = match command_line(&argv, &|n| std::env::var(n).ok()) {
        Ok(Ok(command)) => command,
        Ok(Err(e)) if is_json && e.use_stderr() => {
            return fail(
                Failure::usage(e.to_string().trim_start_matches("error: ").trim_end()).into(),
                is_json,
            );
        }
        // Prints help, the version or what is wrong, and exits with 0 or 2.
        Ok(Err(e)) => e.exit(),
        Err(e) => return fail(Failure::usage(format!("{e:#}")).into(), is_json),
    };
    match run(command, inherited) {
        Ok(code) => {
            log::flush();
            code
        }
        Err(e) => fail(e, is_json),
    }
}

/// Prints why the command has failed, as its last output.
fn fail(error: anyhow::Error, is_json: bool) -> ExitCode {
    let message = format!("{error:#}");
    let failure = match error.downcast::<Failure>() {
        Ok(failure) => Failure { message, ..failure },
        Err(_) => Failure::new(message),
    };
    if is_json {
        log::flush();
        failure.print_json();
    } else {
        log::write_last(&failure.message);
    }
    ExitCode::from(failure.exit as u8)
}

/// The variables of the operator commands.
const CLIENT_VARIABLES: [&str; 6] = [
    "BATON_SERVERS",
    "BATON_CLUSTER",
    "BATON_CA",
    "BATON_TOKEN",
    "BATON_TOKEN_FILE",
    "BATON_PRINCIPALS",
];

/// Removes what environment files of Docker and of editors add to values. A variable that is set to
/// nothing counts as not set.
fn tidy_environment() {
    for name in CLIENT_VARIABLES {
        let Ok(text) = std::env::var(name) else { continue };
        let tidied = match name {
            "BATON_SERVERS" => settings::list(&text),
            "BATON_TOKEN" | "BATON_CLUSTER" => settings::unquoted(&text).into(),
            _ => settings::file(&text),
        };
        // SAFETY: this process has no other thread yet.
        unsafe {
            match tidied.is_empty() {
                true => std::env::remove_var(name),
                false => std::env::set_var(name, tidied),
            }
        }
    }
}

/// Turns off transparent huge pages for this process and the nodes that it starts. mimalloc asks
/// for them, and a page of 2 MiB is resident as soon as one byte of it is used. This would more
/// than double the memory of a node (`docs/internals/adr/003-mimalloc.md`).
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    // An error only costs memory: the kernel has no huge pages then, or does not allow the call.
    // SAFETY: this option takes no pointers.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0)
    };
}

/// Parses the command line. The outer error concerns the configuration file.
fn command_line(
    argv: &[String],
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Result<Command, clap::Error>> {
    let cli = config::with_defaults(Cli::command(), argv, env)?;
    Ok(cli.try_get_matches_from(argv).and_then(|matches| {
        let mut command = Cli::from_arg_matches(&matches)?.command;
        if let (Command::Serve(options), Some((_, m))) = (&mut command, matches.subcommand()) {
            options.new_node_options = config::new_node_options(m);
        }
        Ok(command)
    }))
}

fn run(command: Command, inherited: run::Inherited) -> Result<ExitCode> {
    match command {
        Command::Dev(options) => dev::run(options),
        Command::Serve(options) => {
            panics::set_hook();
            serve::run(*options)
        }
        Command::Run(options) => run::run(options, inherited),
        Command::Worker(options) => worker::run(options),
        Command::Stress(options) => stress::run(options),
        Command::StressWorker(options) => stress::worker::run(options),
        Command::Token(command) => security::token(command),
        Command::Certificate(command) => certificate::run(command),
        Command::Config(command) => config::check(command),
        Command::Restore(options) => restore::run(options),
        Command::Operate(baton_cli::Command::Backup(options)) if options.reads_directories() => {
            backup::run(&options)
        }
        Command::Operate(command) => Ok(ExitCode::from(baton_cli::run(command)? as u8)),
        Command::Completion { shell } => {
            // Not directly to standard output: it panics when `head` closes the pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "baton", &mut script);
            let _ = baton_cli::print_raw(String::from_utf8_lossy(&script).trim_end());
            Ok(ExitCode::SUCCESS)
        }
        Command::Manual { folder } => {
            std::fs::create_dir_all(&folder)
                .and_then(|()| clap_mangen::generate_to(Cli::command(), &folder))
                .with_context(|| format!("{} cannot be written", folder.display()))?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Number of calls of `print_line`. The demo redraws its table in place only if nothing else was
/// printed below it.
pub static LINES_PRINTED: AtomicUsize = AtomicUsize::new(0);

/// Prints to standard output and ignores errors: `baton dev | head` must not panic when `head`
/// closes the pipe.
pub fn print_line(text: &str) {
    LINES_PRINTED.fetch_add(1, Ordering::Relaxed);
    baton_cli::print(text);
}
