//! What the command lines of several commands share.

use clap::{Arg, ArgMatches, Command};

/// The id of the positional arguments of a command.
pub const VALUES: &str = "values";

/// A command whose arguments, including `--help`, are for another program.
pub fn passed_on(name: &'static str) -> Command {
    let all = Arg::new(VALUES).num_args(0..).trailing_var_arg(true).allow_hyphen_values(true);
    Command::new(name).disable_help_flag(true).arg(all.hide(true))
}

/// The positional arguments of a command.
pub fn values(matches: &ArgMatches) -> Vec<String> {
    matches.get_many(VALUES).into_iter().flatten().cloned().collect()
}
