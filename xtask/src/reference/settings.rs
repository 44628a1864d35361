//! `settings.md`. Options come from `--help`, and their ranges from the errors for values that are
//! too large or too small. Group and topic settings come from the OpenAPI document.

use super::{help::Help, program::Node};
use anyhow::{Context, Result, bail};
use baton_process_tests::launcher::{baton, output};
use serde_json::Value;

const INTRODUCTION: &str = "\
# Settings

A node takes each option from the command line, the environment or the TOML file given with
`--config`, in that order of precedence. In the file, `--node-id 1` is `node-id = 1`. Changing an
option requires a restart; certificates and principals are reloaded without one. See
[Configuration](../operations/configuration.md) for details and for the logging variables.

Give the `--group-*` options the same values on all nodes, because they are applied by whichever
node leads a group. `baton config check` finds mistakes before a node starts.

Workers are configured through their [client library](README.md#client-libraries).
";

const COMMANDS: &str = "\
## Operator commands

`baton cluster`, `baton group` and the other [commands](commands.md) that connect to a running
cluster accept these options.
";

const GROUPS: &str = "\
## Groups

`baton group config GROUP` shows a group's settings, and
`baton group config GROUP --set NAME=VALUE` changes a setting while the group is running. The
`streams.*` settings apply to Kafka Streams applications.
";

const TOPICS: &str = "\
## Topics

`baton topic declare TOPIC --partitions N` sets the partition count. Set weights and zones, which
some [assignors](../workers/assignors.md) use, with
[`PUT /v1/topics/{topic}/layout`](http.md#put-v1topicstopiclayout).
";

/// The numbers that an option accepts, according to its errors.
fn range(command: &str, option: &str) -> Result<String> {
    for probe in [u64::MAX, 0, u16::MAX.into()] {
        // The unknown option prevents a start if the value is accepted.
        let out = output(&mut baton(&[command, &format!("--{option}={probe}"), "--unknown"]));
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
    let Help { usage, options, .. } = Help::of(&[command])?;
    let mut rows = String::from(
        "| Option | Variable | Default | Range | Description |\n|---|---|---|---|---|\n",
    );
    for mut option in options.into_iter().filter(|option| option.form.starts_with("--")) {
        let name = &option.name().to_string();
        option.take("env");
        let default = option.take("default");
        let is_text = |value: &String| value.contains(' ');
        let default = match default {
            Some(text) if is_text(&text) => text,
            Some(value) => format!("`{value}`"),
            None if usage.contains(&format!("--{name} ")) => "required".into(),
            None if option.value().is_empty() => "off".into(),
            None => "none".into(),
        };
        let range = match (option.take("possible values"), option.value()) {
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

/// The limits of a number in the OpenAPI document, also of one in a list.
fn limits(schema: &Value) -> Option<String> {
    let schema = schema["anyOf"].get(0).unwrap_or(schema);
    let schema = schema.get("items").unwrap_or(schema);
    Some(format!("{} to {}", schema["minimum"].as_u64()?, schema["maximum"].as_u64()?))
}

/// The fields of types in the OpenAPI document, with their defaults.
fn field_rows(schemas: &Value, names: &[&str], defaults: &Value) -> Result<String> {
    let mut rows = String::from("| Name | Default | Range | Description |\n|---|---|---|---|\n");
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

pub fn page() -> Result<String> {
    let node = Node::start();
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
