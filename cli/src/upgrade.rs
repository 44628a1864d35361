//! `baton upgrade`: ends the time in which an upgrade can be taken back.

use crate::{
    api::{Api, Exit, Failure, parse},
    output::print,
};
use baton_api_types::FinishUpgradeResponse;
use baton_client::http::Method;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Enable the new version's features now
    ///
    /// For 3 days after the last node is upgraded, every node can be rolled back and new features
    /// stay disabled. This command closes that window. It cannot be undone.
    Finish,
}

pub fn run(api: &Api, Command::Finish: Command) -> Result<Exit, Failure> {
    let reply = api.call(Method::POST, "/v1/upgrade/finish", None::<&()>)?;
    let finished: FinishUpgradeResponse = parse(&reply)?;
    if api.json {
        crate::api::print_json(&finished);
    } else {
        print(&format!(
            "the cluster uses all features of this version (feature level {}); it can no longer be \
             rolled back",
            finished.feature_level
        ));
    }
    Ok(Exit::Success)
}
