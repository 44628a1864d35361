//! The benchmarks: `cargo run --release -p baton-bench -- --help` lists them.

mod cluster;
mod commands;
mod handover;
mod http;
mod kafka_members;
mod kafka_servers;
mod memory;
mod shard;
mod warm_up;
mod workers;

use anyhow::Result;
use clap::Parser;

/// The benchmarks behind docs/reference/performance.md.
///
/// All commands except `balance` and `core` run the server that BATON names, or else the build in
/// this program's folder: cargo build --release -p baton-server. A real Kafka needs Java 25 and
/// Maven.
#[derive(Parser)]
#[command(name = "baton-bench")]
enum Command {
    /// How even the assignor `load` keeps a group, and with how many moves, in virtual time
    Balance(commands::balance::Options),
    /// Memory of a member in the core
    Core(commands::core::Options),
    /// How long a partition takes to move between two workers
    Handover(commands::handover::Options),
    /// Workers that send what the client libraries send: joining at once, or with keys
    Workers(commands::workers::Options),
    /// The same clients with a real Kafka alone and with Baton in front of it
    Kafka(commands::kafka::Options),
    /// Offset commits at a real Kafka and through Baton
    Commits(commands::commits::Options),
    /// Baton in front of a Kafka cluster with many topics
    ManyTopics(commands::many_topics::Options),
}

/// Runs the benchmark that the arguments of the process name.
pub fn main() -> Result<()> {
    match Command::parse() {
        Command::Balance(options) => commands::balance::run(options)?,
        Command::Core(options) => commands::core::run(options),
        Command::Handover(options) => commands::handover::run(options)?,
        Command::Workers(options) => commands::workers::run(options)?,
        Command::Kafka(options) => commands::kafka::run(options)?,
        Command::Commits(options) => commands::commits::run(options)?,
        Command::ManyTopics(options) => commands::many_topics::run(options)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<Command, clap::Error> {
        Command::try_parse_from(line.split_whitespace())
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
            assert!(parsed.is_ok(), "{line}");
        }
    }

    #[test]
    fn typos_are_refused() {
        for line in ["baton-bench handovr", "baton-bench handover typo"] {
            assert!(parse_line(line).is_err(), "{line}");
        }
    }
}
