//! The operator commands of `baton`. They use only the HTTP API, so they work from any machine that
//! reaches a node.

mod api;
mod backup;
pub mod backup_file;
mod clock;
mod cluster;
mod dead;
mod drain;
mod focus;
mod given_up;
mod group;
mod group_config;
mod group_delete;
mod group_list;
mod health;
mod history;
mod key_details;
mod key_list;
mod keys;
mod lag;
mod load;
mod member;
mod member_table;
mod node;
mod offsets;
mod output;
mod plan;
mod question;
mod rebalances;
mod report;
pub mod servers;
mod stalls;
pub mod text;
mod topic;
pub mod unreachable;
mod upgrade;
mod warm;
mod why;
mod words;

pub use api::{Api, Connection, Exit, Failure, Format, Security};
pub use backup::{Options as BackupOptions, warn_of_deleted_topics};
pub use group_config::period;
pub use output::{make_output_private, print, print_error, print_note, print_raw, write_error};
pub use report::Output;

/// The operator commands.
#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Check that the cluster can serve every group
    #[command(after_help = Exit::HELP)]
    Health {
        #[command(flatten)]
        connection: Connection,
        /// Check only the node at the given address, for container health checks
        #[arg(long)]
        local: bool,
    },
    /// Show nodes and shards, and whether the cluster can tolerate another node failure
    Cluster(Connection),
    /// Show nodes, shards and the groups that need attention or are behind
    Status(Connection),
    /// Add, replace, remove and drain nodes
    Node {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: node::Command,
    },
    /// Describe groups, explain delays and change settings
    #[command(after_help = Exit::HELP)]
    Group {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: group::Command,
    },
    /// Drain and remove group members
    Member {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: member::Command,
    },
    /// Declare, list, describe and delete topics
    Topic {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: topic::Command,
    },
    /// Add, remove, suspend and list a group's named keys, such as tenants
    #[command(after_help = Exit::HELP)]
    Keys {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: keys::Command,
    },
    /// Show, set and delete committed offsets
    Offsets {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: offsets::Command,
    },
    /// Finish an upgrade, which closes the rollback window
    #[command(after_help = Exit::HELP)]
    Upgrade {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: upgrade::Command,
    },
    /// Write topics, keys, settings and committed offsets to a file
    ///
    /// `baton restore` creates a new cluster from it.
    Backup(backup::Options),
}

/// Runs a command. It prints its result to standard output.
pub fn run(command: Command) -> Result<Exit, Failure> {
    let exit = dispatch(command)?;
    match output::write_error() {
        Some(error) => Err(Failure::new(format!("cannot write the output: {error}"))),
        None => Ok(exit),
    }
}

fn dispatch(command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Health { connection, local } => health::run(&connection, local),
        Command::Cluster(c) => Api::run_report(c, cluster::show),
        Command::Status(c) => Api::run_report(c, cluster::status),
        Command::Node { connection, command } => {
            Api::run_command(connection, |api| node::run(api, command))
        }
        Command::Group { connection, command } => {
            Api::run_command(connection, |api| group::run(api, command))
        }
        Command::Member { connection, command } => {
            Api::run_command(connection, |api| member::run(api, command))
        }
        Command::Topic { connection, command } => {
            Api::run_command(connection, |api| topic::run(api, command))
        }
        Command::Keys { connection, command } => {
            Api::run_command(connection, |api| keys::run(api, command))
        }
        Command::Offsets { connection, command } => {
            Api::run_command(connection, |api| offsets::run(api, command))
        }
        Command::Upgrade { connection, command } => {
            Api::run_command(connection, |api| upgrade::run(api, command))
        }
        Command::Backup(options) => backup::run(&options),
    }
}
