//! The command line of `baton stress`, and the limits of a run.

use baton_cli::{Failure, Format, Output, Security, servers, text::shell_word};
use clap::{ArgAction, builder::NonEmptyStringValueParser, value_parser};
use std::{path::PathBuf, time::Duration};

/// The text below the options.
pub const HELP: &str = "Without --servers, it starts three nodes, and kills, freezes and restarts \
    nodes and workers. With --servers, it creates new groups, injects faults only into its own \
    workers, and deletes the groups afterwards. Faults that you inject into your nodes, by hand or \
    with --fault, affect EVERY group of the cluster. To test failover, keep a node down for longer \
    than a lease.\n\n\
    Exit codes: 0 passed, 1 inconclusive or failed to start, 2 usage error, 3 violated, 5 no quorum \
    at the start";

/// The limit for the workers' records on disk. Checking them takes about five times as much memory.
pub const RECORD_BYTES_MAX: u64 = 128 << 20;
/// The size of the records of one fetch and commit, and of one second of a member's heartbeats.
const BYTES_PER_COMMIT: u64 = 350;
const BYTES_PER_MEMBER_SECOND: u64 = 25;
/// The linearizability check does not decide much longer histories.
const COMMITS_PER_KEY_MAX: u64 = 40_000;
/// Each key commits at least this often, so that an idle key stands out.
const SECONDS_PER_COMMIT_MAX: u32 = 5;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// How long to inject faults; the run takes longer if keys are slow to recover
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub duration: Duration,
    /// Number of worker processes, 2 to 64
    #[arg(long, value_name = "N", default_value = "4", value_parser = value_parser!(u32).range(2..=64))]
    pub workers: u32,
    /// Number of keys in all groups together, 2 to 1000 [default: one per worker and shard]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(2..=1_000))]
    pub keys: Option<u32>,
    /// Commits per second of all workers together, each after one read; fewer if the cluster is
    /// slow
    #[arg(long, value_name = "N", default_value = "100", value_parser = value_parser!(u32).range(1..=100_000))]
    pub rate: u32,
    /// Repeats the faults of an earlier run, but not their exact timing [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Draw ownership and faults on a timeline in this file
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Where to create the directory for the run's data and logs [default: TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Test the running cluster at these addresses, as an admin; BATON_SERVERS is ignored
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = servers::address)]
    pub servers: Vec<String>,
    /// A shell command that injects a fault and undoes it, which affects every group; may be
    /// repeated. Each runs once, in order, when all nodes are ready
    #[arg(long = "fault", value_name = "COMMAND", requires = "servers", value_parser = NonEmptyStringValueParser::new())]
    pub faults: Vec<String>,
    /// Exit with code 1 if a worker loses a lease, unless the test has killed or frozen it
    #[arg(
        long,
        value_name = "BOOL",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true"
    )]
    pub require_availability: bool,
    /// The names of the new groups start with this text
    #[arg(long, value_name = "TEXT", default_value = "stress-")]
    pub prefix: String,
    #[command(flatten)]
    pub security: Security,
    #[command(flatten)]
    pub output: Output,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let ms = baton_cli::period(text).ok().filter(|ms| (1_000..=86_400_000).contains(ms));
    let duration = ms.map(Duration::from_millis);
    duration.ok_or("expected a duration such as 90s or 10m, from 1s to 24h")
}

#[derive(Debug, PartialEq)]
pub struct Size {
    pub groups: u32,
    pub keys: u32,
}

impl Options {
    pub fn is_temporary(&self) -> bool {
        self.servers.is_empty()
    }

    /// One group per shard, as long as each group has a key for every worker.
    pub fn size(&self, shards: u32) -> Result<Size, Failure> {
        let keys_max = self.rate * SECONDS_PER_COMMIT_MAX;
        let default = (self.workers * shards).min(keys_max).clamp(self.workers, 1_000);
        let keys = self.keys.unwrap_or(default);
        let groups = shards.min(keys / self.workers);
        let seconds = self.duration.as_secs();
        let commits = seconds * u64::from(self.rate);
        let heartbeats = seconds * u64::from(groups * self.workers) * BYTES_PER_MEMBER_SECOND;
        let problem = if keys < self.workers {
            format!("every worker needs a key; set --keys to at least {}", self.workers)
        } else if keys > keys_max {
            let rate = keys.div_ceil(SECONDS_PER_COMMIT_MAX);
            format!("{keys} keys would commit too rarely; set --rate to at least {rate}")
        } else if commits * BYTES_PER_COMMIT + heartbeats > RECORD_BYTES_MAX {
            let limit = RECORD_BYTES_MAX >> 20;
            format!("the records would exceed {limit} MiB; lower --duration or --rate")
        } else if commits / u64::from(keys) > COMMITS_PER_KEY_MAX {
            let keys = commits.div_ceil(COMMITS_PER_KEY_MAX);
            format!("a key would have too many commits to check; set --keys to at least {keys}")
        } else {
            return Ok(Size { groups, keys });
        };
        Err(Failure::usage(problem))
    }

    /// With JSON output, progress goes to standard error.
    pub fn print_progress(&self, text: &str) {
        match self.output.output {
            Format::Json => baton_cli::print_note(text),
            Format::Table => baton_cli::print(text),
        }
    }

    /// This process's command line, with its seed.
    pub fn repeat_command(&self, seed: u64) -> String {
        let mut words = vec!["baton".to_string()];
        words.extend(std::env::args_os().skip(1).map(|word| shell_word(&word.to_string_lossy())));
        words.extend(self.seed.is_none().then(|| format!("--seed {seed}")));
        words.join(" ")
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use clap::{Args, FromArgMatches};

    pub fn parse(line: &str) -> Options {
        let command = Options::augment_args(clap::Command::new("stress").no_binary_name(true));
        Options::from_arg_matches(&command.get_matches_from(line.split_whitespace())).unwrap()
    }

    #[test]
    fn every_worker_gets_a_key_in_every_group() {
        for (line, shards, groups, keys) in [
            ("", 8, 8, 32),
            ("--duration 1h", 8, 8, 32),
            ("--keys 9", 8, 2, 9),
            ("", 256, 125, 500),
            ("--rate 1", 8, 1, 5),
        ] {
            assert_eq!(parse(line).size(shards).unwrap(), Size { groups, keys }, "{line}");
        }
    }

    #[test]
    fn runs_that_cannot_be_judged_are_refused() {
        for (line, advice) in [
            ("--keys 3", "--keys to at least 4"),
            ("--keys 501", "--rate to at least 101"),
            ("--duration 2h", "128 MiB"),
            ("--duration 1h --keys 4", "--keys to at least 9"),
        ] {
            assert!(parse(line).size(8).unwrap_err().message.contains(advice), "{line}");
        }
    }
}
