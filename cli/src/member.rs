//! `baton member`.

use crate::{
    api::{Api, Exit, Failure},
    dead, drain,
    group_list::path,
    report::done,
    text::suggest,
};
use baton_client::http::{Method, escape};
use serde_json::json;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Move all partitions off a member, without stopping it
    ///
    /// Until its process exits, it is assigned no partition that another member can take.
    Drain {
        /// The group id
        group: String,
        /// The member id
        member: String,
        /// Wait until it owns no partitions; fail if other members cannot take them
        #[arg(long, conflicts_with = "cancel")]
        wait: bool,
        /// Cancel the drain, so that the member can own partitions again
        #[arg(long)]
        cancel: bool,
    },
    /// Remove a member that does not leave on its own
    ///
    /// A worker's partitions are freed when its lease expires. A Kafka consumer has no lease: its
    /// partitions move at once, and it may keep reading them until its next heartbeat.
    Remove {
        /// The group id
        group: String,
        /// The member id
        member: String,
        /// State that the worker's process has exited, which frees its partitions at once
        ///
        /// Confirm this first: a worker that is frozen, stuck or cut off would keep using its
        /// partitions beside their new owners. The command fails unless the process has been silent
        /// for 15 s.
        #[arg(long)]
        dead: bool,
        /// The process that has exited, if several have used the member id
        #[arg(long, requires = "dead", value_name = "ID")]
        incarnation: Option<String>,
    },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Drain { group, member, cancel: true, .. } => drain::cancel(api, &group, &member),
        Command::Drain { group, member, wait, .. } => drain::member(api, &group, &member, wait),
        Command::Remove { group, member, dead: true, incarnation } => {
            dead::declare(api, &group, &member, incarnation)
        }
        Command::Remove { group, member, .. } => {
            let member_path = format!("/members/{}?force=true", escape(&member));
            api.send(Method::DELETE, &path(&group, &member_path))?;
            let why = suggest("group why", &[&group]);
            let text = format!("removed {member} from {group}; {why} shows what it holds");
            done(api, &json!({"group": group, "member_id": member, "removed": true}), &text)
        }
    }
}
