//! `baton member`.

use crate::{
    api::{Api, Exit, Failure},
    drain,
    group_list::path,
    report::done,
    text::suggest,
};
use baton_client::http::{Method, escape};
use serde_json::json;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Let a member hand its partitions over while it runs
    ///
    /// It gets no partition that another member can have, until its process ends.
    Drain {
        group: String,
        member: String,
        /// Return when it owns no partition
        #[arg(long, conflicts_with = "cancel")]
        wait: bool,
        /// Let the member have partitions again
        #[arg(long)]
        cancel: bool,
    },
    /// Remove a member that does not leave by itself
    ///
    /// Its partitions are free when its lease has ended, because the process may still use them.
    Remove { group: String, member: String },
}

pub fn run(api: &Api, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Drain { group, member, cancel: true, .. } => drain::cancel(api, &group, &member),
        Command::Drain { group, member, wait, .. } => drain::member(api, &group, &member, wait),
        Command::Remove { group, member } => {
            let member_path = format!("/members/{}?force=true", escape(&member));
            api.send(Method::DELETE, &path(&group, &member_path))?;
            let why = suggest("group why", &[&group]);
            let text = format!("removed {member} from {group}; {why} shows what it holds");
            done(api, &json!({"group": group, "member_id": member, "removed": true}), &text)
        }
    }
}
