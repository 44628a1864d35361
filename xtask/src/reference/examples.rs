//! Runs the requests in `examples.txt`, and formats them with their responses.

use super::{
    COLUMNS,
    program::{Node, Response},
    wrap,
};
use anyhow::{Context, Result, bail, ensure};
use baton_testkit::{PATIENCE, try_eventually};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::BufRead,
    net::TcpListener,
    time::{Duration, Instant},
};

const SCRIPT: &str = include_str!("examples.txt");
const ITEMS_MAX: usize = 2;

/// Fields whose values vary between runs or versions, with the JSON that the page shows instead.
const VARIABLE: &[(&str, &str)] = &[
    ("applied last_log as_of_index meta_revision", "12"),
    ("assignment_revision token", "1800000000000001"),
    ("at_ms committed_at_ms joined_at_ms removed_at_ms", "1800000000000"),
    ("clock_offset_ms took_ms", "0"),
    ("cluster_id", r#""3ed5ac055684bb9dbbfaa492561f43f7""#),
    ("disk memory", r#"{"total_bytes": 8589934592, "used_bytes": 104857600}"#),
    ("http", r#""127.0.0.1:7600""#),
    ("paused_for_ms session_remaining_ms", "600000"),
    ("peer", r#""127.0.0.1:7700""#),
    ("peer_address", r#""10.0.0.2:7700""#),
    ("since_heartbeat_ms", "20"),
    ("state_budget", r#"{"total_bytes": 1073741824, "used_bytes": 3037}"#),
    ("term", "1"),
    ("ticket", r#""00000000000000010000000000000001""#),
    ("topic_id", r#""f7478ea25782185af4657b5cb0bc9dd2""#),
    ("uptime_ms", "60000"),
    ("version", concat!('"', env!("CARGO_PKG_VERSION"), '"')),
];

pub struct Example {
    pub method: &'static str,
    pub path: &'static str,
    pub markdown: String,
}

/// A line of the script. Absent parts are empty.
struct Request {
    note: &'static str,
    method: &'static str,
    target: &'static str,
    body: &'static str,
    status: &'static str,
    until: &'static str,
    filter: &'static str,
}

/// The last real value of each variable field.
type Values = BTreeMap<String, String>;

pub fn run(node: &Node) -> Result<Vec<Example>> {
    // Stands for a new node that has not started yet.
    let peer = TcpListener::bind("127.0.0.1:0")?;
    let mut values = Values::from([("peer_address".into(), peer.local_addr()?.to_string())]);
    let (mut examples, mut streams, mut note) = (Vec::new(), Vec::new(), "");
    for line in SCRIPT.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(text) = line.strip_prefix("> ") {
            note = text;
            continue;
        }
        let request = Request::parse(line.trim_start_matches("- "), std::mem::take(&mut note));
        if request.target.starts_with("/v1/events") {
            let mut stream = node.send(request.method, request.target, "")?;
            // The stream starts with the group's current state.
            read_event(&mut stream, "group")?;
            streams.push((request, stream));
            continue;
        }
        let (status, body) = request.send(node, &values).context(line)?;
        let output = format_body(&body, request.filter, &mut values).context(line)?;
        if !line.starts_with('-') {
            examples.push(request.example(status, &output));
        }
    }
    for (request, mut stream) in streams {
        let mut data = read_event(&mut stream, "change")?;
        normalize(&mut data, &mut values);
        let event = format!("event: change\ndata: {data}\nid: 561f43f7-7.1-0-0-0-0-0-0-0");
        examples.push(request.example(stream.status, &event));
    }
    Ok(examples)
}

/// The data of the next event with this name.
fn read_event(stream: &mut Response, name: &str) -> Result<Value> {
    let (start, deadline) = (format!("event: {name}"), Instant::now() + PATIENCE);
    let lines = (&mut stream.body).lines().map_while(Result::ok);
    let lines = lines.take_while(|_| Instant::now() < deadline);
    let data = lines.skip_while(|line| *line != start).nth(1).context("the event is missing")?;
    Ok(serde_json::from_str(data.trim_start_matches("data: "))?)
}

impl Request {
    fn parse(line: &'static str, note: &'static str) -> Request {
        let split = |text: &'static str, at| text.split_once(at).unwrap_or((text, ""));
        let (line, filter) = split(line, " | ");
        let (line, until) = split(line, " until ");
        let (line, status) = split(line, " -> ");
        let (method, line) = split(line, " ");
        let (target, body) = split(line, " ");
        Request { note, method, target, body, status, until, filter }
    }

    fn send(&self, node: &Node, values: &Values) -> Result<(u16, String)> {
        let real_values = || values.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let [target, body] = [self.target, self.body].map(|text| fill(text, real_values()));
        let limit = if self.until.is_empty() { Duration::ZERO } else { PATIENCE };
        let attempt = || {
            let response = node.send(self.method, &target, &body)?;
            let (status, text) = (response.status, response.text()?);
            let is_expected = match self.status {
                "" => status < 300,
                expected => expected == status.to_string(),
            };
            ensure!(is_expected && text.contains(self.until), "unexpected: {status} {text}");
            Ok((status, text))
        };
        let (status, text) = try_eventually("the expected response", limit, attempt)?;
        Ok((status, text.replace(&values["peer_address"], &fill("$peer_address", shown_values()))))
    }

    fn example(&self, status: u16, output: &str) -> Example {
        let [target, body] = [self.target, self.body].map(|text| fill(text, shown_values()));
        let url = format!("localhost:7600{target}");
        let mut command = String::from("curl -s ");
        if self.method != "GET" {
            command += &format!("-X {} ", self.method);
        }
        command += &if url.contains('?') { format!("'{url}'") } else { url };
        if !body.is_empty() {
            command += &format!(" \\\n  -H 'content-type: application/json' \\\n  -d '{body}'");
        }
        if !self.filter.is_empty() {
            command += &format!(" | {}", self.filter);
        }
        let language = if serde_json::from_str::<Value>(output).is_ok() { "json" } else { "text" };
        let response = match output {
            "" => format!("Status {status}, no body.\n"),
            _ => format!("Status {status}:\n\n```{language}\n{output}\n```\n"),
        };
        let title = wrap(format!("**Example.** {}", self.note).trim_end());
        let path = self.target.split('?').next().unwrap_or_default();
        let markdown = format!("{title}\n```sh\n{command}\n```\n\n{response}");
        Example { method: self.method, path, markdown }
    }
}

fn shown_values() -> impl Iterator<Item = (&'static str, &'static str)> {
    VARIABLE.iter().flat_map(|(names, json)| names.split(' ').map(|name| (name, *json)))
}

/// Replaces each `$name`, longer names first.
fn fill<'a>(text: &str, values: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let values: BTreeMap<_, _> = values.collect();
    values.iter().rev().fold(text.into(), |text: String, (name, json)| {
        text.replace(&format!("${name}"), json.trim_matches('"'))
    })
}

fn format_body(body: &str, filter: &str, values: &mut Values) -> Result<String> {
    let parsed: Result<Vec<Value>, _> = body.lines().map(serde_json::from_str).collect();
    let mut documents = parsed.unwrap_or_default();
    documents.iter_mut().for_each(|document| normalize(document, values));
    let lines: Vec<String> = match (filter.split_once(' '), &documents[..]) {
        (Some(("grep", word)), _) => {
            body.lines().filter(|line| line.contains(word)).map(String::from).collect()
        }
        (Some(("jq", field)), [document]) => vec![document[&field[1..]].to_string()],
        (Some(_), _) => bail!("cannot apply the filter {filter}"),
        (None, []) => vec![body.trim_end().into()],
        (None, [document]) => vec![format_json(document, 0, 0)],
        (None, many) => many.iter().map(Value::to_string).collect(),
    };
    Ok(lines.join("\n"))
}

/// Replaces variable values and shortens lists.
fn normalize(value: &mut Value, values: &mut Values) {
    match value {
        Value::Array(items) => {
            if items.iter().any(Value::is_object) {
                items.truncate(ITEMS_MAX);
            }
            items.iter_mut().for_each(|item| normalize(item, values));
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                match shown_values().find(|(variable, _)| variable == name) {
                    Some((_, json)) if !field.is_null() => {
                        values.insert(name.clone(), field.to_string());
                        *field = serde_json::from_str(json).expect("the table has valid JSON");
                    }
                    _ => normalize(field, values),
                }
            }
        }
        _ => {}
    }
}

/// Writes a value on one line if it fits after `column`, otherwise each part on its own line.
fn format_json(value: &Value, indent: usize, column: usize) -> String {
    let (parts, open, close): (Vec<_>, _, _) = match value {
        Value::Array(items) => (items.iter().map(|v| (String::new(), v)).collect(), '[', ']'),
        Value::Object(fields) => {
            (fields.iter().map(|(name, v)| (format!("{name:?}: "), v)).collect(), '{', '}')
        }
        _ => return value.to_string(),
    };
    let inner = indent + 2;
    let format = |(name, part): &(String, &Value)| {
        format!("{name}{}", format_json(part, inner, inner + name.len()))
    };
    let parts: Vec<String> = parts.iter().map(format).collect();
    let line = format!("{open}{}{close}", parts.join(", "));
    if column + line.len() < COLUMNS && !line.contains('\n') {
        return line;
    }
    let [outside, inside] = [indent, inner].map(|width| format!("\n{}", " ".repeat(width)));
    format!("{open}{inside}{}{outside}{close}", parts.join(&format!(",{inside}")))
}
