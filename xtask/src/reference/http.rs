//! `http.md`: the OpenAPI document, with an example for each operation.

use super::{
    examples::{self, Example},
    program::Node,
    table, wrap,
};
use crate::style::links::anchor_of;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;

const INTRODUCTION: &str = "\
# HTTP API

Every node serves this API on its HTTP port, 7600 by default. Any node accepts any request and
forwards it to the group's leader if necessary. Bodies are JSON; in a request, an absent field is
equivalent to null.

`GET /openapi.json` returns the API as an OpenAPI 3.1 document, from which you can generate a
client. To implement a group member, also read the [protocol](protocol.md).

The examples are real requests to a one-node cluster (`baton dev --nodes 1`). Ids, times and tokens
are replaced by fixed values, and lists of objects are cut to two items.

## Authentication

If the nodes run with `--principals`, send an API token from `baton token create`, or present a
client certificate:

```sh
curl --cacert ca.pem -H \"authorization: Bearer $BATON_TOKEN\" https://localhost:7600/v1/whoami
```

Each operation names the role it requires: read, member or admin. Each role includes the previous
ones. Removing another member, or committing offsets without being a member, requires the admin
role. See [Security](../operations/security.md) for the setup.

## Errors

A failed request returns a [`Problem`](#problem) with a machine-readable `code`.
[Errors](errors.md) lists all codes. After status 503, the request may or may not have taken effect.

## Headers

| Header | Meaning |
|---|---|
| `x-baton-leader` | In a response: the address of the node that leads the group. Requests sent there need no forwarding. |
| `x-baton-cluster` | The cluster id. Send it in a request, and any other cluster rejects the request. |
| `x-baton-meta-revision` | In the response to a change of topics or settings, and to `GET /v1/topics/{topic}`: the revision to pass as `min_meta_revision`. |
| `x-baton-outdated` | In a response: `true` if the node has no quorum, and has read from its own replica. See [Reads that can lag](protocol.md#reads-that-can-lag). |
| `x-baton-ticket` | In an administrative change: its [ticket](protocol.md#tickets). |
| `Retry-After` | In an error response: the seconds to wait before retrying. |
";

/// An operation belongs to the first section with a word in its path. The last one takes the rest.
const SECTIONS: &[(&str, &[&str])] = &[
    ("Members", &["members"]),
    ("Keys and routes", &["keys", "routes"]),
    ("Offsets and lag", &["offsets", "lag"]),
    ("Tickets", &["tickets"]),
    ("Groups", &["groups"]),
    ("Topics", &["topics"]),
    ("Cluster", &["v1"]),
    ("Monitoring and discovery", &[""]),
];

/// Types that no field refers to.
const OTHER_TYPES: &[&str] = &["ChangeEvent", "GroupDeletedEvent", "KeyHash", "Problem"];

struct Operation<'a> {
    method: String,
    path: &'a str,
    description: &'a Value,
}

pub fn page() -> Result<String> {
    let node = Node::start();
    let (document, examples) = (node.get("/openapi.json")?, examples::run(&node)?);
    let schemas = &document["components"]["schemas"];
    let mut operations = Vec::new();
    for (path, methods) in entries(&document["paths"]) {
        operations.extend(entries(methods).map(|(method, description)| Operation {
            method: method.to_uppercase(),
            path,
            description,
        }));
    }
    operations.sort_by_key(|o| {
        let method = ["GET", "POST", "PUT", "PATCH", "DELETE"].iter().position(|m| *m == o.method);
        (!o.path.ends_with("/heartbeat"), o.path, method)
    });
    let (mut index, mut parts) = (Vec::new(), Vec::new());
    for (title, words) in SECTIONS {
        parts.push(format!("## {title}\n"));
        let belongs = |o: &mut Operation| o.path.split('/').any(|word| words.contains(&word));
        for operation in operations.extract_if(.., belongs) {
            let name = format!("{} {}", operation.method, operation.path);
            let summary = text(&operation.description["summary"]).split(". ").next();
            let link = format!("[`{name}`](#{})", anchor_of(&name));
            index.push(vec![link, summary.unwrap_or_default().into()]);
            let example = examples.iter().find(|example| operation.matches(example));
            let example = example.with_context(|| format!("add {name} to examples.txt"))?;
            parts.push(format!("### `{name}`\n"));
            parts.extend(operation.describe(schemas));
            parts.push(example.markdown.clone());
        }
    }
    parts.push("## Types\n".into());
    for name in nested_types(schemas) {
        let summary = text(&schemas[name]["description"]).split("\n\n- ").next();
        parts.extend([format!("### {name}\n"), wrap(summary.unwrap_or_default())]);
        parts.push(describe_type(&schemas[name])?);
    }
    let index = table(&["Operation", "Description"], index);
    Ok([vec![INTRODUCTION.into(), "## Operations\n".into(), index], parts].concat().join("\n"))
}

impl Operation<'_> {
    fn matches(&self, example: &Example) -> bool {
        let [pattern, path] = [self.path, example.path].map(|p| p.split('/').collect::<Vec<_>>());
        let fits = |(wanted, word): (&&str, &&str)| wanted == word || wanted.starts_with('{');
        self.method == example.method
            && pattern.len() == path.len()
            && pattern.iter().zip(&path).all(fits)
    }

    fn describe(&self, schemas: &Value) -> Vec<String> {
        let operation = self.description;
        let role = operation["description"].as_str().unwrap_or("Requires no authentication.");
        let mut parts = vec![wrap(&format!("{}. {role}", text(&operation["summary"])))];
        let parameters = items(&operation["parameters"]).map(|p| {
            let required = if p["required"] == true { ", required" } else { "" };
            let (name, place) = (format!("`{}`", text(&p["name"])), text(&p["in"]));
            let description = text(&p["description"]).into();
            vec![name, format!("{place}{required}"), type_name(&p["schema"]), description]
        });
        if items(&operation["parameters"]).next().is_some() {
            parts.push(table(&["Parameter", "In", "Type", "Description"], parameters));
        }
        let success = &operation["responses"]["200"];
        for (title, body) in [("Request", &operation["requestBody"]), ("Response", success)] {
            let name = referenced(&body["content"]["application/json"]["schema"]);
            if let Some(name) = name.filter(|name| schemas[name]["properties"].is_object()) {
                parts.push(format!("**{title} body** (`{name}`)\n"));
                parts.push(fields(&schemas[name], title == "Request"));
            }
        }
        let remark = text(&success["description"]).trim_start_matches("Success.").trim_start();
        parts.extend((!remark.is_empty()).then(|| wrap(remark)));
        parts
    }
}

/// A table of an object's fields, or of an enum's values.
pub fn describe_type(schema: &Value) -> Result<String> {
    if schema["properties"].is_object() {
        return Ok(fields(schema, false));
    }
    ensure!(schema["enum"].is_array(), "expected an object or an enum, found {schema}");
    let description = text(&schema["description"]);
    let values = || items(&schema["enum"]).map(|value| format!("`{}`", text(value)));
    if !description.contains("\n- `") {
        return Ok(wrap(&format!("One of: {}.", values().collect::<Vec<_>>().join(", "))));
    }
    let row = |value: String| {
        let meaning = description.lines().find_map(|l| l.strip_prefix(&format!("- {value}: ")));
        vec![value, meaning.unwrap_or_default().into()]
    };
    Ok(table(&["Value", "Meaning"], values().map(row)))
}

fn fields(schema: &Value, is_request: bool) -> String {
    let rows = entries(&schema["properties"]).map(|(name, field)| {
        let is_required = items(&schema["required"]).any(|required| required == name);
        let remark = match (is_required, field["anyOf"].is_array()) {
            (false, _) => ", optional",
            (true, true) => " or null",
            (true, false) if is_request => ", required",
            (true, false) => "",
        };
        let description = text(&field["description"]).replace("\n\n-", "\n-");
        vec![format!("`{name}`"), type_name(field) + remark, description.replace("\n- ", "<br>")]
    });
    table(&["Field", "Type", "Description"], rows)
}

fn type_name(schema: &Value) -> String {
    if schema["anyOf"].is_array() {
        let choices = items(&schema["anyOf"]).filter(|choice| choice["type"] != "null");
        return choices.map(type_name).collect::<Vec<_>>().join(" or ");
    }
    match (referenced(schema), text(&schema["type"])) {
        (Some("ErrorCode"), _) => "[error code](errors.md#error-codes)".into(),
        (Some("CommitErrorCode"), _) => "[error code](errors.md#offset-commit-errors)".into(),
        (Some(name), _) => format!("[{name}](#{})", anchor_of(name)),
        (None, "array") => format!("array of {}", type_name(&schema["items"])),
        (None, "object") => format!("map of {}", type_name(&schema["additionalProperties"])),
        (None, name) => name.into(),
    }
}

/// The types that occur inside other types.
fn nested_types(schemas: &Value) -> BTreeSet<&str> {
    let json = schemas.to_string();
    let names = entries(schemas).map(|(name, _)| name.as_str());
    let is_nested = |name: &&str| json.contains(&format!("/schemas/{name}\""));
    let nested = names.filter(is_nested).filter(|name| !name.ends_with("ErrorCode"));
    nested.chain(OTHER_TYPES.iter().copied()).collect()
}

fn referenced(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
