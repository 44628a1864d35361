//! Puts a password into every text that a worker can send, and searches every output and file.

use super::{text::with_text, *};
use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
    thread::{self, JoinHandle},
};

/// The requests with a body that the role `member` allows, below a group's path. A test in
/// `api/src/access.rs` lists them too.
const OPERATIONS: [(&str, &str); 6] = [
    ("post", "members/{member}/heartbeat"),
    ("put", "offsets"),
    ("patch", "keys"),
    ("put", "keys"),
    ("post", "tickets"),
    ("post", "plan"),
];

/// Error texts. They are shown without their password.
const MASKED: [&str; 4] = [
    "heartbeat.give_up.reason",
    "heartbeat.prepared.error",
    "heartbeat.stalled.error",
    "keys.reason",
];

/// Names and data, which programs need back unchanged. No other text may be found anywhere.
const VERBATIM: [&str; 10] = [
    "heartbeat.address",
    "heartbeat.instance_id",
    "heartbeat.rack",
    "heartbeat.subscribed_regex",
    "keys.add.key",
    "keys.add.value",
    "keys.keys",
    "keys.keys.key",
    "keys.keys.value",
    "offsets.offsets.metadata",
];

/// A text with a password that identifies its field.
fn secret_text(number: usize) -> String {
    format!("db{number}://ann:s3cret-{number}-@host")
}

/// A group whose member `owner` has both keys, while `next` prepares one of them.
struct Group<'a> {
    client: &'a Client,
    path: String,
    /// The responses to their last heartbeats.
    owner: Value,
    next: Value,
}

impl Group<'_> {
    fn create<'a>(client: &'a Client, name: &str) -> Group<'a> {
        let path = format!("/v1/groups/{name}");
        client.extend_sessions(name);
        client.send(Method::PUT, &format!("{path}/keys"), &json!({"keys": ["a", "b"]})).unwrap();
        let join = |member: &str, awaited: &str| {
            let (path, mut last) = (format!("{path}/members/{member}/heartbeat"), Value::Null);
            eventually(awaited, || {
                last = client.send(Method::POST, &path, &heartbeat(&last)).ok()?.parse().ok()?;
                last[awaited][0].is_object().then(|| last.clone())
            })
        };
        let (owner, next) = (join("owner", "assignment"), join("next", "upcoming"));
        Group { client, path, owner, next }
    }

    /// Valid requests of an operation, in which every text would take effect.
    fn requests(&self, method: &str, operation: &str) -> Vec<(String, Value)> {
        let to = |member: &str| format!("{}/{}", self.path, operation.replace("{member}", member));
        let granted = &self.owner["assignment"][0]["partitions"][0];
        let (mut owner, mut next) = (heartbeat(&self.owner), heartbeat(&self.next));
        let mut stalled = owner.clone();
        stalled["stalled"] = json!([{"topic": "@keys", "partitions": [granted["partition"]]}]);
        owner["give_up"] =
            json!([{"topic": "@keys", "partition": granted["partition"], "reason": "no"}]);
        let upcoming = &self.next["upcoming"][0]["partitions"][0];
        next["prepared"] =
            json!([{"topic": "@keys", "partition": upcoming["partition"], "id": upcoming["id"]}]);
        let offset = json!({"key": granted["key"], "token": granted["token"], "offset": 1});
        let body = match (method, operation) {
            (_, "offsets") => json!({
                "member_id": "owner", "incarnation": owner["incarnation"], "commit_seq": 1,
                "offsets": [offset],
            }),
            ("patch", "keys") => json!({"add": [{"key": "b"}], "suspend": ["a"]}),
            (_, "tickets") => json!({"valid_for_ms": 1}),
            (_, "keys") => return vec![(to("") + "?force=true", json!({"keys": [{"key": "b"}]}))],
            (_, "plan") => json!({}),
            _ => {
                let join = (to("new"), heartbeat(&Value::Null));
                return vec![
                    (to("next"), next),
                    (to("owner"), owner),
                    (to("owner"), stalled),
                    join,
                ];
            }
        };
        vec![(to(""), body)]
    }

    /// Everything that the API shows about the group.
    fn read(&self, document: &Value) -> String {
        read_all(self.client, document, |path| {
            Some(
                self.path.clone() + &path.strip_prefix("/v1/groups/{group}")?.replace("{key}", "a"),
            )
        })
    }
}

/// The heartbeat that follows this response, or a join.
fn heartbeat(response: &Value) -> Value {
    json!({
        "member_epoch": response["member_epoch"].as_i64().unwrap_or(0),
        "assignment_revision": response["assignment_revision"],
        "incarnation": "1".repeat(32), "keys": true, "obeys_taken": true,
        "prepares": response.is_null(),
    })
}

/// Sends GET to each route for which `fill` returns a path.
fn read_all(client: &Client, document: &Value, fill: impl Fn(&str) -> Option<String>) -> String {
    let paths = document["paths"].as_object().unwrap().iter();
    let paths = paths.filter(|(_, methods)| methods["get"].is_object());
    let paths = paths.filter_map(|(path, _)| fill(path));
    paths.map(|path| client.call(Method::GET, &path).unwrap_or_else(|error| error)).collect()
}

/// Sends each text field to a group of its own. Returns the fields in the order of their numbers,
/// and what the API has shown after each request.
fn send_passwords(client: &Client, document: &Value) -> (Vec<String>, String) {
    let (mut fields, mut shown) = (Vec::new(), String::new());
    for (method, operation) in OPERATIONS {
        let described = &document["paths"][format!("/v1/groups/{{group}}/{operation}")][method];
        let schema = &described["requestBody"]["content"]["application/json"]["schema"];
        let all = with_text(document, schema, &Value::Null, "").into_iter();
        // An unknown field only makes the request invalid.
        for (field, _) in all.filter(|(field, _)| !field.ends_with(".KEY")) {
            let group = Group::create(client, &format!("g{}", fields.len()));
            for (path, valid) in group.requests(method, operation) {
                let bodies = with_text(document, schema, &valid, &secret_text(fields.len()));
                let (_, body) = bodies.into_iter().find(|(other, _)| *other == field).unwrap();
                // Only its sender sees a refusal.
                if client.send(method.to_uppercase().parse().unwrap(), &path, &body).is_ok() {
                    shown += &group.read(document);
                }
            }
            fields.push(format!("{}{field}", operation.rsplit('/').next().unwrap()));
        }
    }
    (fields, shown)
}

/// Reads the stream of all events until the node stops.
fn record_events(address: &str) -> JoinHandle<String> {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /v1/events HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    thread::spawn(move || {
        let mut received = Vec::new();
        // The connection may break off.
        let _ = stream.read_to_end(&mut received);
        String::from_utf8_lossy(&received).into_owned()
    })
}

#[test]
fn a_password_in_an_error_text_reaches_no_output_and_no_file() {
    let dir = Dir::new("passwords");
    let (mut node, http) = Node::single(&dir);
    let client = Client::plain(&http);
    let document: Value = client.call(Method::GET, "/openapi.json").unwrap().parse().unwrap();
    let events = record_events(&http);
    let (fields, mut outputs) = send_passwords(&client, &document);

    let is_finite = |path: &str| !path.contains('{') && path != "/v1/events";
    outputs += &read_all(&client, &document, |path| is_finite(path).then(|| path.into()));
    let number_of = |field: &str| fields.iter().position(|other| other == field).unwrap();
    for field in MASKED {
        let (group, masked) =
            (format!("g{}", number_of(field)), format!("db{}://ann:***@host", number_of(field)));
        assert!(outputs.contains(&masked), "{field} has had no effect");
        for command in ["describe", "why", "history"] {
            outputs += &dir.run(&["group", command, &group], &[("BATON_SERVERS", &http)]).1;
        }
    }
    assert!(dir.run(&["backup", "saved"], &[("BATON_SERVERS", &http)]).0);
    node.0.stop();
    let events = events.join().unwrap();
    assert!(events.contains("ann:***@host"), "{events}");
    outputs += &events;
    // These include the log, the backup and the data directory.
    for (_, _, content) in files(&dir.0) {
        outputs += &String::from_utf8_lossy(&content);
    }

    let numbers =
        outputs.split("s3cret-").skip(1).filter_map(|rest| rest.split_once('-')?.0.parse().ok());
    let found: BTreeSet<&str> = numbers.map(|number: usize| fields[number].as_str()).collect();
    assert_eq!(found, VERBATIM.into(), "mask a new text, or add it to VERBATIM");
}
