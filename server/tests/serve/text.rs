//! Text in any field of a request is harmless in the commands and the log, and no error repeats
//! much of it.

use super::*;

/// Names refuse the first text and accept the second. A line that starts with FORGED is not Baton's.
const HOSTILE: [&str; 2] = ["a\nFORGED\r\x1b[2J\u{9b}", "it's \u{202e}$(x)\u{2028}"];

/// The values that `schema` allows with `text` in one of its free-text fields, each with the name
/// of the field. Other fields have the value in `base`.
pub fn with_text(
    document: &Value,
    schema: &Value,
    base: &Value,
    text: &str,
) -> Vec<(String, Value)> {
    let inner = |schema: &Value, base: &Value| with_text(document, schema, base, text);
    if let Some(reference) = schema["$ref"].as_str() {
        return inner(document.pointer(&reference[1..]).unwrap(), base);
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        return choices.iter().flat_map(|choice| inner(choice, base)).collect();
    }
    match schema["type"].as_str() {
        Some("string") => vec![(String::new(), text.into())],
        Some("array") => {
            inner(&schema["items"], &base[0]).into_iter().map(|(f, v)| (f, json!([v]))).collect()
        }
        Some("object") => {
            let with = |name: &str, value: Value| {
                let mut object = base.as_object().cloned().unwrap_or_default();
                object.insert(name.into(), value);
                Value::Object(object)
            };
            let mut all = vec![(".KEY".to_string(), with(text, 1.into()))];
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                let found = inner(field, &base[name]).into_iter();
                all.extend(found.map(|(f, value)| (format!(".{name}{f}"), with(name, value))));
            }
            all
        }
        _ => Vec::new(),
    }
}

/// A valid body for the operations whose text is stored.
fn valid_body(path: &str) -> Value {
    match path.rsplit('/').next() {
        Some("heartbeat") => json!({
            "member_epoch": 0, "incarnation": "1".repeat(32), "subscribed_topics": ["t"],
        }),
        Some("offsets") => json!({"offsets": [{"topic": "many", "partition": 0, "offset": 1}]}),
        Some("pause") => json!({"for_ms": 60_000}),
        Some("{topic}") => json!({"partitions": 1}),
        _ => json!({}),
    }
}

/// Sends `text` in each text field, path parameter and query parameter of each operation.
fn send_everywhere(client: &Client, document: &Value, text: &str) {
    let (mut sent, in_url) = (0, escape(&text.chars().take(5_000).collect::<String>()));
    for (template, methods) in document["paths"].as_object().unwrap() {
        // The stream has no end, and a node that never starts would stay in the cluster.
        let is_left_out = |method: &str| {
            template == "/v1/events" || template == "/v1/nodes/{id}" && method == "put"
        };
        for (method, operation) in methods.as_object().unwrap().iter().filter(|m| !is_left_out(m.0))
        {
            let fill = |path: &str, sent: usize| {
                let group = if template.contains("{member}") { "busy" } else { "idle" };
                let path = path.replace("{group}", group).replace("{member}", &format!("m{sent}"));
                path.replace("{topic}", "u").replace("{id}", "9")
            };
            let valid = valid_body(template);
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let bodies = with_text(document, schema, &valid, text).into_iter();
            let mut requests: Vec<_> =
                bodies.map(|(f, body)| (f, template.clone(), body)).collect();
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let name = parameter["name"].as_str().unwrap();
                let path = match parameter["in"].as_str() {
                    Some("path") if method == "delete" && text == HOSTILE[1] => continue,
                    Some("path") => template.replace(&format!("{{{name}}}"), &in_url),
                    _ => format!("{template}?{name}={in_url}"),
                };
                requests.push((name.into(), path, valid.clone()));
            }
            for (field, path, mut body) in requests {
                sent += 1;
                // No commit replaces the metadata of another one.
                body.pointer_mut("/offsets/0/partition").into_iter().for_each(|p| *p = sent.into());
                let verb = method.to_uppercase().parse().unwrap();
                let error = client.send(verb, &fill(&path, sent), &body).err().unwrap_or_default();
                assert!(error.len() < 3_000, "{method} {template} {field}: {} bytes", error.len());
                assert!(!error.contains("INTERNAL"), "{method} {template} {field}: {error}");
            }
        }
    }
    assert!(sent > 60, "the document has changed its form");
}

/// The only member of a group gives its partition up.
fn give_up(client: &Client, reason: &str) {
    let path = "/v1/groups/gives-up/members/m/heartbeat";
    let mut request = valid_body("heartbeat");
    eventually("a partition", || {
        let response: Value = client.send(Method::POST, path, &request).ok()?.parse().ok()?;
        request["member_epoch"] = response["member_epoch"].clone();
        request["assignment_revision"] = response["assignment_revision"].clone();
        response["assignment"][0].is_object().then_some(())
    });
    request["obeys_taken"] = true.into();
    request["give_up"] = json!([{"topic": "t", "partition": 0, "reason": reason}]);
    client.send(Method::POST, path, &request).unwrap();
}

fn assert_harmless(place: &str, text: &str) {
    let is_harmful = |c: char| c.is_control() && c != '\n' || "\u{202e}\u{2028}".contains(c);
    assert!(!text.contains(is_harmful) && !text.contains("\nFORGED"), "{place}: {text:?}");
}

#[test]
fn text_from_users_is_harmless_in_commands_and_the_log() {
    let dir = Dir::new("text");
    let (mut node, http) = Node::single(&dir);
    let client = Client::plain(&http);
    let document: Value = client.call(Method::GET, "/openapi.json").unwrap().parse().unwrap();
    client.send(Method::PUT, "/v1/topics/t", &json!({"partitions": 1})).unwrap();
    client.send(Method::PUT, "/v1/topics/many", &json!({"partitions": 1_000})).unwrap();
    for group in ["busy", "gives-up", HOSTILE[1]] {
        client.extend_sessions(group);
    }
    give_up(&client, &HOSTILE.concat());
    for text in [&"x".repeat(100_000), HOSTILE[1], HOSTILE[0]] {
        send_everywhere(&client, &document, text);
    }
    let run = |words: &[&str]| {
        let (_, printed) = dir.run(words, &[("BATON_SERVERS", &http)]);
        assert_harmless(&words.join(" "), &printed);
        printed
    };
    for format in ["-otable", "-ojson"] {
        assert!(run(&["status", format]).contains("202e"));
        run(&["topic", "describe", "t", format]);
        for group in ["busy", "idle", "gives-up", HOSTILE[1]] {
            for command in ["describe", "why", "why --since=1h", "history", "plan", "rebalance"] {
                run(&[&["group"][..], &Vec::from_iter(command.split(' ')), &[group, format]]
                    .concat());
            }
            run(&["offsets", "list", group, format]);
        }
    }
    assert!(run(&["offsets", "list", "idle"]).contains(r"a\nFORGED"));
    let paused = run(&["group", "pause", HOSTILE[1], "--for=1m"]);
    assert!(paused.contains(r"`baton group resume $'it\'s \342\200\256$(x)"), "{paused}");

    node.0.stop();
    let log = dir.log();
    assert_harmless("the log", &log);
    assert!(log.contains(r"\u{202e}") && log.trim_end().ends_with("stopped"), "{log}");
}
