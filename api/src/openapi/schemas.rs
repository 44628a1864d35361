//! The schemas of the OpenAPI document, derived from the types in `baton-api-types`.
//!
//! Clients are generated from the document, so its form is a promise: a field that may be null is
//! `anyOf` its type and null, an enum is a list of strings, and a count is an `int64` from 0.

use super::constraints;
use baton_api_types::*;
use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

type Schemas = Map<String, Value>;

/// All schemas by name.
pub fn all() -> Value {
    let settings = SchemaSettings::draft2020_12();
    let settings = settings.with(|s| s.definitions_path = "/components/schemas".into());
    let mut all = responses(settings.clone().for_serialize().into_generator());
    all.extend(requests(settings.for_deserialize().into_generator()));
    all.values_mut().for_each(simplify);
    constraints::add(&mut all);
    all.values_mut().for_each(write_nulls);
    Value::Object(all)
}

/// The bodies of requests, and the types that they contain.
fn requests(mut generator: SchemaGenerator) -> Schemas {
    generator.subschema_for::<CommitRequest>();
    generator.subschema_for::<DrainRequest>();
    generator.subschema_for::<GroupConfigPatch>();
    generator.subschema_for::<HeartbeatRequest>();
    generator.subschema_for::<KeyHash>();
    generator.subschema_for::<KeysPatch>();
    generator.subschema_for::<KeysRequest>();
    generator.subschema_for::<NodeRequest>();
    generator.subschema_for::<PauseRequest>();
    generator.subschema_for::<PlanRequest>();
    generator.subschema_for::<TicketRequest>();
    generator.subschema_for::<TopicLayout>();
    generator.subschema_for::<TopicRequest>();
    generator.take_definitions(false)
}

/// The bodies of responses and the data of events, and the types that they contain.
fn responses(mut generator: SchemaGenerator) -> Schemas {
    generator.subschema_for::<AssignmentResponse>();
    generator.subschema_for::<ChangeEvent>();
    generator.subschema_for::<ClusterView>();
    generator.subschema_for::<CommitResponse>();
    generator.subschema_for::<DeleteOffsetsResponse>();
    generator.subschema_for::<DrainResponse>();
    generator.subschema_for::<FinishUpgradeResponse>();
    generator.subschema_for::<GroupConfig>();
    generator.subschema_for::<GroupDeletedEvent>();
    generator.subschema_for::<GroupLagView>();
    generator.subschema_for::<GroupLoad>();
    generator.subschema_for::<GroupView>();
    generator.subschema_for::<HeartbeatResponse>();
    generator.subschema_for::<HistoryResponse>();
    generator.subschema_for::<KeysChangeDetails>();
    generator.subschema_for::<KeySearchResponse>();
    generator.subschema_for::<LagList>();
    generator.subschema_for::<NodeChangeResponse>();
    generator.subschema_for::<OffsetsResponse>();
    generator.subschema_for::<PauseResponse>();
    generator.subschema_for::<PlanResponse>();
    generator.subschema_for::<Problem>();
    generator.subschema_for::<RebalanceResponse>();
    generator.subschema_for::<RoutesResponse>();
    generator.subschema_for::<SettingList>();
    generator.subschema_for::<TicketResponse>();
    generator.subschema_for::<TopicStatus>();
    generator.subschema_for::<Whoami>();
    let codes: Vec<&str> = code::TABLE.iter().map(|row| row.code).collect();
    let named = [
        ("GroupPage", Page::<GroupSummary>::json_schema(&mut generator).to_value()),
        ("KeyPage", Page::<KeyDetails>::json_schema(&mut generator).to_value()),
        ("RemovedKeyPage", Page::<RemovedKey>::json_schema(&mut generator).to_value()),
        ("TopicPage", Page::<TopicView>::json_schema(&mut generator).to_value()),
        ("ErrorCode", one_of(&codes, "Why a request failed.")),
        ("CommitErrorCode", one_of(code::COMMIT, "Why an offset in a commit was rejected.")),
        ("OpenApi", json!({"type": "object", "description": "This document."})),
    ];
    let mut all = generator.take_definitions(false);
    all.extend(named.map(|(name, schema)| (name.into(), schema)));
    all
}

fn one_of(words: &[&str], description: &str) -> Value {
    json!({"type": "string", "enum": words, "description": description})
}

/// Marks a schema that also accepts null, from [`simplify`] until [`write_nulls`].
const NULLABLE: &str = "nullable";

/// Gives a derived schema and its parts the form of the document.
fn simplify(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    schema.remove("default");
    let is_option = |choices: &Value| choices[1] == json!({"type": "null"});
    if schema.get("anyOf").is_some_and(is_option)
        && let Some(Value::Array(mut options)) = schema.remove("anyOf")
    {
        schema.append(options[0].as_object_mut().expect("a schema is an object"));
        schema.insert(NULLABLE.into(), true.into());
    }
    if let Some(Value::Array(types)) = schema.get("type") {
        schema["type"] = types[0].clone();
        schema.insert(NULLABLE.into(), true.into());
    }
    if schema.get("format").and_then(Value::as_str).is_some_and(|f| f.starts_with("uint")) {
        schema["format"] = "int64".into();
        schema.remove("maximum");
    }
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = description_of(text);
    }
    list_variants(schema);
    for (keyword, part) in schema {
        match (keyword.as_str(), part) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(simplify),
            ("items" | "additionalProperties", part) => simplify(part),
            _ => {}
        }
    }
}

/// A doc comment without its line wrapping and its links.
fn description_of(comment: &str) -> String {
    let paragraphs: Vec<String> = comment.split("\n\n").map(|p| p.replace('\n', " ")).collect();
    paragraphs.join("\n\n").replace("[`", "`").replace("`]", "`")
}

/// Turns an enum whose variants have doc comments into a list of strings. The comments become part
/// of its description.
fn list_variants(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.remove("oneOf") else { return };
    let (mut words, mut explained) = (Vec::new(), String::new());
    for variant in &variants {
        assert_eq!(variant["type"], "string", "no enum of the API has content");
        words.extend(variant["enum"].as_array().into_iter().flatten().chain(variant.get("const")));
        if let Some((word, text)) = variant["const"].as_str().zip(variant["description"].as_str()) {
            explained += &format!("\n- `{word}`: {}", description_of(text));
        }
    }
    schema.insert("type".into(), "string".into());
    schema.insert("enum".into(), json!(words));
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text += &format!("\n{explained}");
    }
}

/// Writes the fields that may be null as `anyOf`. Null is valid wherever a field may be absent.
fn write_nulls(schema: &mut Value) {
    let required = schema.get("required").cloned().unwrap_or_else(|| json!([]));
    let Some(Value::Object(fields)) = schema.get_mut("properties") else { return };
    for (name, field) in fields {
        let Some(keywords) = field.as_object_mut() else { continue };
        let is_required = required.as_array().is_some_and(|all| all.contains(&json!(name)));
        if keywords.remove(NULLABLE).is_some() || !is_required {
            let description = keywords.remove("description");
            *field = json!({"anyOf": [field.take(), {"type": "null"}], "description": description});
        }
    }
    schema["required"] = required;
}
