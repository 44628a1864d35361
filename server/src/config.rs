//! Where options come from. A flag wins over its `BATON_…` environment variable, that wins over the
//! configuration file, and the file wins over the default.
//!
//! `baton config check` reports all errors of a file before a node starts with it.

use crate::{log, serve, settings};
use anyhow::{Context, Result, anyhow, bail};
use baton_security::read_text;
use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use std::{
    collections::BTreeMap,
    ffi::OsStr,
    net::ToSocketAddrs,
    path::{Path, PathBuf},
    process::ExitCode,
};

pub use settings::{Peers, address, peers};

/// The text below the options of `dev`, `serve` and `worker`.
pub const ENVIRONMENT_HELP: &str = "Each option can also be set in the environment, for example \
                                    --http as BATON_HTTP. The command line takes precedence over \
                                    the environment.";

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Check the settings of `baton serve`, its certificates and principals
    Check {
        /// The file to check [default: the settings in the environment]
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        output: baton_cli::Output,
    },
}

/// Option values by name, without leading dashes.
type Values = BTreeMap<String, String>;
/// Returns the value of an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Adds the values from the environment and the configuration file to the command line, as defaults
/// of the subcommands that run processes.
pub fn with_defaults(
    mut command: clap::Command,
    argv: &[String],
    env: Environment,
) -> Result<clap::Command> {
    for name in ["serve", "dev", "worker"] {
        let file = match config_path(argv, env).filter(|_| name == "serve") {
            Some(path) if argv.get(1).is_some_and(|c| c == "serve") => read(&path)?,
            _ => Values::new(),
        };
        command = command.mut_subcommand(name, |c| add_defaults(c, &file, env));
    }
    Ok(command)
}

fn add_defaults(command: clap::Command, file: &Values, env: Environment) -> clap::Command {
    command.mut_args(|arg| {
        let Some(name) = arg.get_long().map(String::from) else { return arg };
        let from_env = env(&env_name(&name)).and_then(|text| from_environment(&arg, text));
        match from_env.or_else(|| file.get(&name).cloned()) {
            Some(value) => arg.default_value(value).required(false),
            None => arg,
        }
    })
}

/// The value of an environment variable as a flag would have it. None if it is empty. Environment
/// files of Docker and of editors add quotes and blanks.
fn from_environment(arg: &Arg, text: String) -> Option<String> {
    let kind = arg.get_value_names().and_then(|names| names.first()).map_or("", |n| n.as_str());
    let text = match kind {
        // `settings::data_directory` decides about its quotes.
        "DIR" if !settings::unquoted(&text).is_empty() => text,
        "FILE" => settings::file(&text),
        _ if is_switch(arg) => settings::switch(&text).map_or(text, |on| on.to_string()),
        _ if arg.get_value_delimiter().is_some() => settings::list(&text),
        _ => settings::unquoted(&text).into(),
    };
    // For a service named baton-kafka, Kubernetes sets BATON_KAFKA_PORT=tcp://….
    let is_service = arg.get_id().as_str().ends_with("_port") && text.starts_with("tcp://");
    Some(text).filter(|t| !t.trim().is_empty() && !is_service)
}

fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

/// The configuration file that the command line or the environment names.
fn config_path(argv: &[String], env: Environment) -> Option<PathBuf> {
    let flag = argv.iter().enumerate().find_map(|(i, a)| match a.strip_prefix("--config") {
        Some("") => argv.get(i + 1).cloned(),
        Some(rest) => rest.strip_prefix('=').map(String::from),
        None => None,
    });
    let from_env = || env("BATON_CONFIG").map(|path| settings::file(&path));
    flag.or_else(from_env).filter(|p| !p.is_empty()).map(PathBuf::from)
}

/// `BATON_NODE_ID` for `node-id`.
fn env_name(name: &str) -> String {
    format!("BATON_{}", name.replace('-', "_").to_uppercase())
}

/// The environment variables that set the options of a subcommand.
pub fn variables<O: Args>() -> Vec<String> {
    let command = O::augment_args(clap::Command::new("baton"));
    command.get_arguments().filter_map(|a| a.get_long()).map(env_name).collect()
}

/// Reads option values from a file. The error lists all mistakes, not only the first.
fn read(path: &Path) -> Result<Values> {
    let text = read_text(path)
        .with_context(|| format!("cannot read the configuration file {}", path.display()))?;
    parse(&text).map_err(|errors| anyhow::anyhow!("{}: {}", path.display(), errors.join("; ")))
}

fn parse(text: &str) -> Result<Values, Vec<String>> {
    let table: toml::Table = text.parse().map_err(|e: toml::de::Error| {
        let line = e.span().map_or(0, |s| text[..s.start].matches('\n').count());
        let hint = text.lines().nth(line).map_or("", hint);
        vec![format!("line {}: {}{hint}", line + 1, e.message())]
    })?;
    let command =
        serve::Options::augment_args(clap::Command::new("serve")).mut_args(|a| a.required(false));
    let (mut values, mut errors) = (Values::new(), Vec::new());
    for (key, value) in table {
        let name = key.replace('_', "-");
        let arg = command.get_arguments().find(|a| a.get_long() == Some(&name));
        let Some(arg) = arg.filter(|_| name != "config") else {
            let hint = match name.to_lowercase().strip_prefix("baton-") {
                Some(option) => format!("; in a file, write {option}"),
                None if value.is_table() => "; write the options without sections".into(),
                None => String::new(),
            };
            errors.push(format!("{key} is not an option of `baton serve`{hint}"));
            continue;
        };
        match value_text(&command, arg, value) {
            Ok(text) => {
                values.insert(name, text);
            }
            Err(e) => errors.push(format!("{key} {e}")),
        }
    }
    if errors.is_empty() { Ok(values) } else { Err(errors) }
}

/// What is unusual in a line that is no TOML.
fn hint(line: &str) -> &'static str {
    let value = line.split_once('=').map_or("", |(_, value)| value.trim());
    if line.trim_start().trim_start_matches("export ").starts_with("BATON_") {
        ". This is an environment file, but --config takes TOML. To check it, run `systemd-run \
         --pipe --wait -p EnvironmentFile=FILE baton config check`"
    } else if line.contains(['“', '”', '„', '‘', '’']) {
        ". It has typographic quotes: write \" instead"
    } else if value.starts_with(|c: char| c.is_alphanumeric() || "/.~".contains(c)) {
        ". Strings need quotes: name = \"value\""
    } else {
        ""
    }
}

/// The value as a flag would have it. The error says what is wrong.
fn value_text(command: &clap::Command, arg: &Arg, value: toml::Value) -> Result<String, String> {
    let name = arg.get_long().unwrap_or_default();
    let is_list = arg.get_value_names().is_some_and(|n| n.iter().any(|n| n.ends_with(",...")));
    let text = match value {
        toml::Value::Boolean(b) if is_switch(arg) => return Ok(b.to_string()),
        toml::Value::String(s) if is_switch(arg) => {
            let on = settings::switch(&s).ok_or("must be true or false")?;
            return Ok(on.to_string());
        }
        _ if is_switch(arg) => return Err("must be true or false".into()),
        toml::Value::String(s) => s,
        toml::Value::Integer(n) => n.to_string(),
        toml::Value::Array(list) if is_list && list.iter().all(toml::Value::is_str) => {
            list.iter().filter_map(toml::Value::as_str).collect::<Vec<_>>().join(",")
        }
        toml::Value::Table(table) if is_list && table.values().all(toml::Value::is_str) => {
            let entries = table.iter().map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or("")));
            entries.collect::<Vec<_>>().join(",")
        }
        _ => return Err("must be a string or a number".into()),
    };
    // An empty file name is a value here, so that a lost name does not switch a protection off.
    let text = from_environment(arg, text.clone()).unwrap_or(text);
    let flag = format!("--{name}={text}");
    match command.clone().try_get_matches_from(["serve", &flag]) {
        Ok(_) => Ok(text),
        Err(e) => Err(format!("is invalid: {}", first_line(&e))),
    }
}

fn first_line(e: &clap::Error) -> String {
    let text = e.to_string();
    text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_string()
}

/// Runs `baton config check`.
pub fn check(Command::Check { config, output }: Command) -> Result<ExitCode> {
    let environment = |name: &str| std::env::var(name).ok();
    let (source, file, env): (String, Values, Environment) = match &config {
        Some(path) => (path.display().to_string(), read(path)?, &|_| None),
        None => {
            let file = config_path(&[], &environment).map(|path| read(&path)).transpose()?;
            ("the environment".into(), file.unwrap_or_default(), &environment)
        }
    };
    if config.is_none() {
        let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
        let unknown: Vec<String> = names.filter(|name| is_unknown(name)).collect();
        if !unknown.is_empty() {
            bail!("this variable matches no option of `baton serve`: {}", unknown.join(", "));
        }
        log::filter(&environment(log::VARIABLE).unwrap_or_default()).map_err(anyhow::Error::msg)?;
    }
    let command = serve::Options::augment_args(clap::Command::new("serve"));
    let options = add_defaults(command, &file, env)
        .try_get_matches_from(["serve"])
        .and_then(|m| serve::Options::from_arg_matches(&m))
        .map_err(|e| anyhow!("{source}: {}", missing(&e)))?;
    let warnings = serve::check(&options).with_context(|| format!("error in {source}"))?;
    crate::check::report(&source, &warnings, output);
    Ok(ExitCode::SUCCESS)
}

/// Whether a variable looks like an option of a node, but is none.
fn is_unknown(name: &str) -> bool {
    /// The log, the operator commands, and what Kubernetes sets for a service with the name baton.
    const OTHERS: [&str; 8] =
        ["LOG", "SERVERS", "CLUSTER", "CA", "TOKEN", "TOKEN_FILE", "PORT", "SERVICE_HOST"];
    let Some(rest) = name.strip_prefix("BATON_") else { return false };
    let is_of_kubernetes = rest.contains("SERVICE_") || format!("{rest}_").contains("PORT_");
    !OTHERS.contains(&rest)
        && !is_of_kubernetes
        && !variables::<serve::Options>().iter().any(|known| known == name)
}

/// Options whose values differ between nodes, or that `baton node add` prints itself.
const OWN_OPTIONS: [&str; 13] = [
    "config",
    "node-id",
    "data",
    "http",
    "advertise",
    "peer",
    "join",
    "peers",
    "secret-file",
    "shards",
    "new-cluster-wait-ms",
    "wal-segment-mib",
    "log-format",
];

/// The options of this node that a new node of the cluster needs too. Paths are replaced by `FILE`,
/// because the new node has its own.
pub fn new_node_options(matches: &ArgMatches) -> Vec<String> {
    let command = serve::Options::augment_args(clap::Command::new("serve"));
    let option = |arg: &Arg| {
        let (name, id) = (arg.get_long()?, arg.get_id().as_str());
        if OWN_OPTIONS.contains(&name) {
            return None;
        }
        if matches!(arg.get_action(), ArgAction::SetTrue) {
            return matches.get_flag(id).then(|| format!("--{name}"));
        }
        let values: Vec<&OsStr> = matches.get_raw(id)?.collect();
        let is_file = arg.get_value_names().is_some_and(|n| n.iter().any(|n| n == "FILE"));
        let text = if is_file { "FILE".into() } else { values.join(OsStr::new(",")) };
        let is_default = arg.get_default_values().iter().map(|d| d.as_os_str()).eq(values);
        (!is_default).then(|| format!("--{name} {}", text.to_string_lossy()))
    };
    command.get_arguments().filter_map(option).collect()
}

/// The options that clap reports as missing, in one line.
fn missing(e: &clap::Error) -> String {
    let text = e.to_string();
    let names: Vec<&str> =
        text.lines().filter_map(|l| l.trim().strip_prefix("--")?.split(' ').next()).collect();
    if names.is_empty() { first_line(e) } else { format!("missing: {}", names.join(", ")) }
}

/// Resolves the address of an option.
pub fn resolve(option: &str, address: &str) -> Result<Vec<std::net::SocketAddr>> {
    let found: Vec<_> = address
        .to_socket_addrs()
        .with_context(|| format!("cannot resolve --{option} {address}"))?
        .collect();
    if found.is_empty() {
        bail!("--{option} {address} resolves to no address");
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command as Baton, command_line};
    use baton_coordinator::types::config::MigrationPolicy;

    fn serve_with(argv: &[&str], env: &[(&str, &str)]) -> Result<serve::Options, String> {
        let needed = ["baton", "serve", "--data", "d", "--peers", "1=a:1,3=b:1"];
        let argv: Vec<String> = needed.iter().chain(argv).map(|a| a.to_string()).collect();
        let env = |n: &str| env.iter().find(|(k, _)| *k == n).map(|(_, v)| v.to_string());
        match command_line(&argv, &env).map_err(|e| e.to_string())? {
            Ok(Baton::Serve(options)) => Ok(*options),
            Ok(other) => panic!("{other:?}"),
            Err(e) => Err(e.to_string()),
        }
    }

    #[test]
    fn a_new_node_gets_the_options_that_all_nodes_have() {
        let o = serve_with(
            &["--node-id=3", "--http=h:1", "--upstream=a:1,b:1", "--shards=4", "--tls-ca=my.pem"],
            &[("BATON_INSECURE", "true"), ("BATON_GROUP_MAX_SIZE", "50")],
        );
        assert_eq!(
            o.unwrap().new_node_options,
            ["--group-max-size 50", "--upstream a:1,b:1", "--tls-ca FILE", "--insecure"]
        );
    }

    #[test]
    fn group_limits_come_from_the_options() {
        let o = serve_with(
            &["--node-id=1", "--group-max-size=50", "--group-migration-policy=upgrade"],
            &[("BATON_GROUP_INITIAL_REBALANCE_DELAY_MS", "7s")],
        );
        let limits = serve::limits(&o.unwrap());
        assert_eq!((limits.members_max, limits.classic.members_max), (50, 50));
        assert_eq!(limits.classic.initial_rebalance_delay_ms, 7_000);
        assert_eq!(limits.classic.migration, MigrationPolicy::Upgrade);
    }

    #[test]
    fn flags_win_over_environment_and_environment_over_defaults() {
        let o = serve_with(
            &["--node-id", "3", "--insecure"],
            &[("BATON_NODE_ID", "2"), ("BATON_HTTP", "127.0.0.1:9"), ("BATON_SECRET_FILE", "")],
        )
        .unwrap();
        assert_eq!(
            (o.node_id, o.http.as_str(), o.insecure, o.secret_file),
            (3, "127.0.0.1:9", true, None)
        );
        let o = serve_with(&["--http=h:1"], &[("BATON_NODE_ID", "2")]).unwrap();
        assert_eq!((o.node_id, o.http.as_str(), o.insecure), (2, "h:1", false));
        let o = serve_with(&[], &[("BATON_NODE_ID", "2"), ("BATON_INSECURE", "true")]).unwrap();
        assert!(o.insecure);
        let missing = serve_with(&[], &[]).unwrap_err();
        assert!(missing.contains("--node-id"), "{missing}");
        assert!(serve_with(&["--node-id", "0"], &[]).is_err());
    }

    #[test]
    fn the_file_wins_over_defaults_only() {
        let path = std::env::temp_dir().join(format!("baton-config-{}.toml", std::process::id()));
        std::fs::write(&path, "node-id = 7\nhttp = \"f:1\"\nshards = 4\ninsecure = true").unwrap();
        let file = path.display().to_string();
        let o = serve_with(&["--config", &file, "--shards", "2"], &[("BATON_HTTP", "e:1")]);
        std::fs::remove_file(&path).unwrap();
        let o = o.unwrap();
        assert_eq!((o.node_id, o.http.as_str(), o.shards, o.insecure), (7, "e:1", 2, true));
    }

    #[test]
    fn all_errors_of_a_file_are_reported() {
        let good = parse("node_id = 2\nhttp = \"127.0.0.1:1\"\ninsecure = true").unwrap();
        assert_eq!((good["node-id"].as_str(), good["insecure"].as_str()), ("2", "true"));
        let errors = parse("colour = 1\ninsecure = \"maybe\"\nhttp = [1]\nshards = 0")
            .unwrap_err()
            .join("; ");
        for word in [
            "colour is not an option",
            "insecure must be true or false",
            "http must be a string",
            "shards is invalid",
        ] {
            assert!(errors.contains(word), "{word}: {errors}");
        }
        assert!(parse("node-id = ").is_err());
    }

    #[test]
    fn the_environment_is_understood_as_docker_and_editors_write_it() {
        let o = serve_with(
            &[],
            &[
                ("BATON_NODE_ID", "\"2\""),
                ("BATON_HTTP", "http://127.0.0.1:9/ "),
                ("BATON_ADVERTISE", "\"\""),
                ("BATON_SECRET_FILE", " "),
                ("BATON_PRINCIPALS", "'/etc/baton/principals'"),
                ("BATON_INSECURE", "Yes"),
                ("BATON_UPSTREAM", "a:1, b:2"),
                ("BATON_GROUP_INITIAL_REBALANCE_DELAY_MS", "5s"),
                ("BATON_LOG_FORMAT", "JSON"),
            ],
        )
        .unwrap();
        assert_eq!(
            (o.node_id, o.http.as_str(), o.advertise, o.secret_file),
            (2, "127.0.0.1:9", None, None)
        );
        assert_eq!(o.security.principals, Some("/etc/baton/principals".into()));
        assert_eq!((o.insecure, o.kafka.upstream), (true, vec!["a:1".into(), "b:2".into()]));
        assert_eq!(o.group_initial_rebalance_delay_ms, 5_000);
        assert_eq!(o.log_format, serve::LogFormat::Json);
        let off = serve_with(&["--node-id=1"], &[("BATON_INSECURE", "0")]).unwrap();
        assert!(!off.insecure);
        assert!(serve_with(&["--node-id=1"], &[("BATON_INSECURE", "maybe")]).is_err());
    }

    #[test]
    fn a_file_is_understood_as_people_write_it() {
        let peers = "1=a:1,2=b:2";
        for text in [
            "peers = \"1=a:1, 2=b:2\"",
            "peers = [\"1=a:1\", \"2=b:2\"]",
            "peers = {1 = \"a:1\", 2 = \"b:2\"}",
            "[peers]\n1 = \"a:1\"\n2 = \"b:2\"",
        ] {
            let values = parse(text).unwrap();
            assert_eq!(settings::peers(&values["peers"]), settings::peers(peers), "{text}");
        }
        let switch = parse("insecure = \"on\"\nwal-segment-mib = \"64MiB\"").unwrap();
        assert_eq!(switch["insecure"], "true");
        for (text, word) in [
            ("data = “d”", "typographic quotes"),
            ("data = /var/lib/baton", "need quotes"),
            ("BATON_DATA = \"d\"", "write data"),
            ("[serve]\ndata = \"d\"", "without sections"),
            ("wal-segment-mib = \"64kb\"", "not a unit"),
        ] {
            let errors = parse(text).unwrap_err().join("; ");
            assert!(errors.contains(word), "{text}: {errors}");
        }
    }

    #[test]
    fn unknown_variables_are_noticed() {
        for known in [
            "BATON_NODE_ID",
            "BATON_LOG",
            "BATON_SERVICE_HOST",
            "BATON_PORT_7600_TCP",
            "BATON_HTTP_PORT",
            "HOME",
        ] {
            assert!(!is_unknown(known), "{known}");
        }
        assert!(is_unknown("BATON_NODEID"));
    }
}
