//! The command line of `cargo xtask`.

use crate::{arguments::passed_on, bugs, release, soak, test, verify};
use clap::{Arg, Command};

const SIM: &str = "\
cargo xtask sim [cluster] run --seeds A..B
       cargo xtask sim [cluster] replay SEED [--bug N] [--html FILE]
       cargo xtask sim fresh MINUTES
       cargo xtask sim soak --hours H";

pub fn all() -> Command {
    let plain = |name: &'static str, about: &'static str| Command::new(name).about(about);
    let commit = Arg::new("commit").value_name("COMMIT").required(true);
    Command::new("xtask")
        .bin_name("cargo xtask")
        .about("Developer commands")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            test::command(),
            plain("lint", "Check format, structure and documents, and run clippy"),
            verify::command(),
            passed_on("sim").about("Simulate the core or a whole cluster").override_usage(SIM),
            soak::command(),
            release::command(),
            plain("fix", "Apply clippy's suggestions and format all code"),
            plain("layers", "Check the dependencies between crates and modules"),
            plain("features", "Check that dependencies are compiled once"),
            plain(
                "style",
                "Check the lengths of files and functions, and names and links in documents",
            ),
            plain("vectors", "Record the steps that the clients in other languages replay"),
            plain("dashboard", "Check the dashboard's built files, and test it in a browser"),
            bugs::command(),
            plain("fixture", "Let this version write the data that later versions must open"),
            plain("upgrade", "Upgrade a cluster of an earlier version under load and faults")
                .arg(commit.help("The commit of the earlier version")),
        ])
        .subcommands(of_other_programs())
        .after_help("`cargo xtask help COMMAND` shows the arguments of a command.")
}

/// Commands that build another program, which parses the arguments itself.
fn of_other_programs() -> [Command; 5] {
    let other = |name: &'static str, about: &'static str, arguments: &str| {
        passed_on(name).about(about).override_usage(format!("cargo xtask {name} {arguments}"))
    };
    [
        other("chaos", "Run real nodes and workers under faults", "[--workers KIND] [--kills N]"),
        other("golden", "Compare with recordings of Apache Kafka", "[--dir DIR]"),
        other(
            "kafka",
            "Run a real Apache Kafka for development until Ctrl-C",
            "[VERSION] [--port PORT] [SETTING=VALUE …]",
        ),
        other(
            "clients",
            "Run Kafka clients against Baton in front of a real Kafka",
            "[VERSION …] [--client NAME] [--step NAME] [--port PORT] [--direct]",
        ),
        other(
            "scenario",
            "Print who owns what over time in a scenario",
            "[NAME|--all|compare] [--bless]",
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::values;
    use clap::error::ErrorKind;

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        all().try_get_matches_from(["xtask"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn every_command_that_a_file_names_is_accepted() {
        let read = |file| std::fs::read_to_string(baton_testkit::workspace_root().join(file));
        let texts: Vec<String> = baton_testkit::source_files().into_iter().flat_map(read).collect();
        let ends_command = |c: char| !c.is_ascii_alphanumeric() && !"- ./=_".contains(c);
        let lines = texts.iter().flat_map(|text| text.split("cargo xtask ").skip(1));
        let lines = lines.filter(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase()));
        let lines = lines.filter_map(|rest| rest.split(ends_command).next());
        // Two spaces separate a comment, and a text may name a command without its arguments.
        let lines = lines.filter_map(|line| line.split("  ").next());
        let lines: Vec<_> = lines.filter(|line| *line != "help COMMAND").collect();
        assert!(lines.len() > 100, "{lines:?}");
        let is_only_named = |e: &clap::Error| {
            use ErrorKind::{DisplayHelpOnMissingArgumentOrSubcommand, MissingRequiredArgument};
            matches!(e.kind(), DisplayHelpOnMissingArgumentOrSubcommand | MissingRequiredArgument)
        };
        let refused = lines.iter().filter(|line| parse(line).is_err_and(|e| !is_only_named(&e)));
        assert_eq!(refused.collect::<Vec<_>>(), [] as [&&str; 0]);
    }

    #[test]
    fn other_programs_get_their_arguments_unchanged() {
        for line in ["chaos --kills 3", "scenario --help", "kafka 4.0 --port 1 a=b", "golden"] {
            let matches = parse(line).expect(line);
            let (name, arguments) = matches.subcommand().expect("it is required");
            assert_eq!([vec![name.into()], values(arguments)].concat().join(" "), line);
        }
    }

    #[test]
    fn mistakes_are_refused_before_anything_runs() {
        for line in ["verfy", "verify all", "soak typo", "release mips", "bugs x", "style --fix"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
