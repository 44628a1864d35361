//! `docs/reference/settings.md` says what the built server says. To write the page again:
//! `cargo build && BLESS=1 cargo test -p baton-xtask settings`.
//!
//! The options come from `--help` and their ranges from the errors for values that are too large or
//! too small. The settings of groups and topics come from the OpenAPI document of a node.

use crate::skip;
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{
    env, fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

const PAGE: &str = "docs/reference/settings.md";
const PROGRAM: &str = "target/debug/baton";

const INTRODUCTION: &str = "\
# Settings

A node reads an option from the command line, then from its variable, then from the TOML file of
`--config`, where `--node-id 1` is `node-id = 1`. A changed option needs a restart, a changed
certificate or principal does not ([deploy](../../deploy/README.md#configuration) has the details and
the variables of the log). Set the options that begin with `--group` equally on all nodes: whichever
node leads a group applies them.

`baton config check` finds mistakes before a node starts. Members have
[settings of their own](../workers/guide.md).

This page is made from the program, by `cargo build && BLESS=1 cargo test -p baton-xtask settings`.
";

const COMMANDS: &str = "\
## Operator commands

`baton cluster`, `baton group` and all others that ask a running cluster have these options.
";

const GROUPS: &str = "\
## Groups

`baton group config GROUP` shows them, and `baton group config GROUP --set NAME=VALUE` changes one
while the group runs. Names that begin with `streams` are for
[Kafka Streams](../kafka/gateway.md#kafka-streams).
";

const TOPICS: &str = "\
## Topics

`baton topic declare TOPIC --partitions N` sets the number of partitions. A program sets the rest
with `PUT /v1/topics/TOPIC/layout` ([assignors](../workers/assignors.md)).
";

/// A command of the program without the settings of the developer.
fn baton(args: &[&str]) -> Command {
    let mut command = Command::new(root().join(PROGRAM));
    command.args(args);
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("BATON_"))
    {
        command.env_remove(name);
    }
    command
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// An option as `--help` describes it.
struct Described {
    name: String,
    /// The name of its value. Empty for a switch.
    value: String,
    text: String,
}

fn options(help: &str) -> Vec<Described> {
    let list = help.split("Options:\n").nth(1).unwrap_or_default();
    let mut options: Vec<Described> = Vec::new();
    for line in list.lines().map(str::trim).take_while(|line| !line.starts_with("-h,")) {
        match (line.strip_prefix("--"), options.last_mut()) {
            (Some(option), _) => {
                let (name, rest) = option.split_once(' ').unwrap_or((option, ""));
                let (value, text) = match rest.trim().strip_prefix('<') {
                    Some(rest) => rest.split_once('>').unwrap_or((rest, "")),
                    None => ("", rest),
                };
                let [name, value, text] = [name, value, text.trim()].map(String::from);
                options.push(Described { name, value, text });
            }
            (None, Some(option)) if !line.starts_with('-') => {
                option.text = format!("{} {line}", option.text).trim().into();
            }
            _ => {}
        }
    }
    options
}

/// Removes `[key: value]` from a text and returns the value.
fn take(text: &mut String, key: &str) -> Option<String> {
    let start = text.find(&format!("[{key}: "))?;
    let end = start + text[start..].find(']')?;
    let value = text[start + key.len() + 3..end].to_string();
    *text = format!("{}{}", text[..start].trim_end(), &text[end + 1..]);
    Some(value)
}

/// The numbers that an option accepts, according to its errors.
fn range(command: &str, option: &str) -> Result<String> {
    for probe in [u64::MAX, 0] {
        // The unknown option prevents a start if the value is accepted.
        let out = baton(&[command, &format!("--{option}={probe}"), "--unknown"]).output()?;
        let error = String::from_utf8_lossy(&out.stderr).into_owned();
        let line = error.lines().next().unwrap_or_default();
        if let Some((_, range)) = line.split_once(" is not in ") {
            return Ok(range.replace("..=", " to "));
        }
        if let Some((_, first)) = line.split_once(" is less than ") {
            return Ok(format!("from {first}"));
        }
    }
    bail!("baton {command} names no range of --{option}")
}

fn option_rows(command: &str) -> Result<String> {
    let out = baton(&[command, "-h"]).output().context("the server is not built")?;
    let help = String::from_utf8(out.stdout)?;
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap_or_default();
    let mut rows = String::from(
        "| option | variable | default | range | what it changes |\n|---|---|---|---|---|\n",
    );
    for mut option in options(&help) {
        let name = &option.name;
        take(&mut option.text, "env");
        let default = take(&mut option.text, "default");
        let is_text = |value: &String| value.contains(' ');
        let default = match default {
            Some(text) if is_text(&text) => text,
            Some(value) => format!("`{value}`"),
            None if usage.contains(&format!("--{name} ")) => "required".into(),
            None if option.value.is_empty() => "off".into(),
            None => "none".into(),
        };
        let range = match (take(&mut option.text, "possible values"), option.value.as_str()) {
            (Some(values), _) => values,
            (None, "N" | "MS" | "PORT") => range(command, name)?,
            (None, "") => "on, off".into(),
            (None, value) => format!("`{value}`"),
        };
        let variable = format!("BATON_{}", name.replace('-', "_").to_uppercase());
        rows += &format!("| `--{name}` | `{variable}` | {default} | {range} | {} |\n", option.text);
    }
    Ok(rows)
}

/// A node for a moment. It ends with this value.
struct Running {
    process: Child,
    address: String,
    data: PathBuf,
}

impl Running {
    fn start() -> Result<Running> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let data = env::temp_dir().join(format!("baton-settings-{}", std::process::id()));
        let path = data.to_string_lossy();
        let mut process = baton(&["dev", "--nodes=1"])
            .args([format!("--http-port={port}"), format!("--data={path}")])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(process.stdout.take().context("no output")?);
        let node = Running { process, address: format!("127.0.0.1:{port}"), data };
        let ready = output.lines().map_while(Result::ok).find(|line| line.starts_with("ready "));
        ready.context("the node does not start").map(|_| node)
    }

    fn get(&self, path: &str) -> Result<Value> {
        let mut connection = TcpStream::connect(&self.address)?;
        let host = &self.address;
        write!(connection, "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n")?;
        let mut response = String::new();
        connection.read_to_string(&mut response)?;
        let (_, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
        Ok(serde_json::from_str(body)?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.data);
    }
}

/// The limits of a number in the OpenAPI document, also of one in a list.
fn limits(schema: &Value) -> Option<String> {
    let schema = schema["anyOf"].get(0).unwrap_or(schema);
    let schema = schema.get("items").unwrap_or(schema);
    Some(format!("{} to {}", schema["minimum"].as_u64()?, schema["maximum"].as_u64()?))
}

/// The fields of types in the OpenAPI document, with their defaults.
fn field_rows(schemas: &Value, names: &[&str], defaults: &Value) -> Result<String> {
    let mut rows =
        String::from("| name | default | range | what it changes |\n|---|---|---|---|\n");
    for name in names {
        let fields = schemas[name]["properties"].as_object().context("the type has no fields")?;
        for (field, schema) in fields {
            let text = schema["description"].as_str().context("the field has no description")?;
            // The text begins with a range that the type does not have.
            let (range, text) = match (limits(schema), text.split_once(". ")) {
                (Some(limits), _) => (limits, text),
                (None, Some((range, text))) if range.starts_with(|c: char| c.is_ascii_digit()) => {
                    (range.replace(',', ""), text)
                }
                _ => (String::new(), text),
            };
            let default = match &defaults[field] {
                Value::Null => "none".into(),
                value => format!("`{value}`"),
            };
            rows += &format!("| `{field}` | {default} | {range} | {text} |\n");
        }
    }
    Ok(rows)
}

fn page() -> Result<String> {
    let node = Running::start()?;
    let document = node.get("/openapi.json")?;
    let schemas = &document["components"]["schemas"];
    let parts = [
        INTRODUCTION.into(),
        format!("## `baton serve`\n\n{}", option_rows("serve")?),
        format!("## `baton dev`\n\n{}", option_rows("dev")?),
        format!("{COMMANDS}\n{}", option_rows("cluster")?),
        GROUPS.into(),
        field_rows(schemas, &["GroupConfig"], &node.get("/v1/groups/new/config")?)?,
        TOPICS.into(),
        field_rows(schemas, &["TopicRequest", "TopicLayout"], &Value::Null)?,
    ];
    Ok(parts.join("\n"))
}

#[test]
fn the_page_of_settings_says_what_the_program_says() -> Result<()> {
    if !root().join(PROGRAM).exists() {
        return skip(
            "the page of settings is not compared, it needs the server: run `cargo build`",
        );
    }
    let (path, page) = (root().join(PAGE), page()?);
    if env::var_os("BLESS").is_some() {
        fs::write(&path, &page)?;
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    let different = page.lines().zip(written.lines()).find(|(now, written)| now != written);
    if page != written {
        bail!(
            "{PAGE} is not up to date: run `cargo build` and `BLESS=1 cargo test -p baton-xtask \
             settings`. First difference: {different:#?}"
        );
    }
    Ok(())
}
