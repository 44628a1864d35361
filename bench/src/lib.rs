//! The benchmarks: `cargo run --release -p baton-bench -- --help` lists them.

mod cluster;
mod commands;
mod groups;
mod handover;
mod http;
mod kafka_members;
mod kafka_servers;
mod load_members;
mod memory;
mod shard;
mod shutdown;
mod warm_up;
mod workers;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Benchmarks of Baton. Without a command, it runs `assignors`.
///
/// All commands except `assignors`, `balance` and `core` need the release build of `baton` in the
/// folder of this program: cargo build --release -p baton-server. A real Kafka needs Java 17 and
/// Maven.
#[derive(Parser)]
#[command(name = "baton-bench", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    assignors: commands::assignors::Options,
    /// `cargo bench` passes it.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Time and memory of every assignor
    Assignors(commands::assignors::Options),
    /// How even the assignor `load` keeps a group, and with how many moves, in virtual time
    Balance(commands::balance::Options),
    /// Memory of a member in the core
    Core(commands::core::Options),
    /// Offset commits and hand-overs over HTTP
    Serving(commands::serving::Options),
    /// Workers that send what the client libraries send: idle, joining at once, with keys
    Workers(commands::workers::Options),
    /// Two builds of the server on the same machine
    Compare(commands::compare::Options),
    /// Size of state/ and CPU time under continuous commits
    State(commands::state::Options),
    /// The same clients with a real Kafka alone and with Baton in front of it
    Kafka(commands::kafka::Options),
    /// Offset commits at a real Kafka and through Baton
    Commits(commands::commits::Options),
    /// Baton in front of a Kafka cluster with many topics
    #[command(alias = "many_topics")]
    ManyTopics(commands::many_topics::Options),
}

/// Runs the benchmark that the arguments of the process name.
pub fn main() -> Result<()> {
    let arguments = Arguments::parse();
    match arguments.command.unwrap_or(Command::Assignors(arguments.assignors)) {
        Command::Assignors(options) => commands::assignors::run(options),
        Command::Balance(options) => commands::balance::run(options)?,
        Command::Core(options) => commands::core::run(options),
        Command::Serving(options) => commands::serving::run(options)?,
        Command::Workers(options) => commands::workers::run(options)?,
        Command::Compare(options) => commands::compare::run(options)?,
        Command::State(options) => commands::state::run(options)?,
        Command::Kafka(options) => commands::kafka::run(options)?,
        Command::Commits(options) => commands::commits::run(options)?,
        Command::ManyTopics(options) => commands::many_topics::run(options)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn every_command_in_the_documents_is_accepted() {
        let (root, mut files) = (baton_testkit::workspace_root(), baton_testkit::source_files());
        files.retain(|file| file.extension().is_some_and(|extension| extension == "md"));
        let read = |file| std::fs::read_to_string(root.join(file)).expect("documents are UTF-8");
        let text: String = files.iter().map(read).collect();
        let starts = text.match_indices("baton-bench -- ");
        let found: Vec<&str> =
            starts.filter_map(|(at, _)| text[at..].split(['`', '#', '\n']).next()).collect();
        assert!(found.len() > 10, "{found:?}");
        for line in found.iter().filter(|line| !line.contains("--help")) {
            let parsed = parse_line(&line.replacen(" -- ", " ", 1));
            assert!(parsed.is_ok_and(|a| a.command.is_some()), "{line}");
        }
    }

    #[test]
    fn assignors_are_the_default_and_typos_are_refused() {
        for line in ["baton-bench", "baton-bench 3", "baton_bench-0123 --bench"] {
            assert!(parse_line(line).is_ok_and(|a| a.command.is_none()), "{line}");
        }
        for line in ["baton-bench 0", "baton-bench servng", "baton-bench serving typo"] {
            assert!(parse_line(line).is_err(), "{line}");
        }
    }
}
