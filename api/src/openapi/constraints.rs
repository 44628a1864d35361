//! What the Rust types do not say about their fields: ranges, lengths and patterns.

use baton_coordinator::types::{
    config::Setting, keys::VALUE_MAX, names::NAME_MAX, pause::PAUSE_MAX_MS, topics::WEIGHT_MAX,
};
use serde_json::{Map, Value, json};

/// 128 bits as 32 hexadecimal digits.
pub const ID_PATTERN: &str = "^[0-9a-fA-F]{32}$";

pub fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Adds the constraints to the derived schemas.
///
/// # Panics
/// If a constraint names a field that does not exist. Every test of the document shows that.
pub fn add(schemas: &mut Map<String, Value>) {
    let objects = schemas.values_mut().filter_map(|s| s.get_mut("properties")?.as_object_mut());
    for (name, field) in objects.flatten() {
        match name.as_str() {
            "partition" => field["minimum"] = 0.into(),
            "incarnation" | "topic_id" | "cluster_id" => field["pattern"] = ID_PATTERN.into(),
            _ => {}
        }
    }
    for (schema, path, keywords) in of_single_fields() {
        merge(field(schemas, schema, path), keywords);
    }
    // This server sends every setting, though older ones do not. A patch has the same fields.
    for setting in Setting::all() {
        let limits = match setting.choices() {
            [] => range(*setting.range().start(), *setting.range().end()),
            names => json!({"enum": names}),
        };
        let current = field(schemas, "GroupConfig", setting.name());
        merge(current, limits);
        merge(current, json!({"nullable": null}));
        let current = current.clone();
        *field(schemas, "GroupConfigPatch", setting.name()) = current;
    }
    let numbers = Setting::all().filter(|setting| setting.choices().is_empty());
    schemas["GroupConfig"]["required"] = numbers.map(Setting::name).collect();
}

/// Schema, path of the field, and the keywords to add. Null removes a keyword.
fn of_single_fields() -> Vec<(&'static str, &'static str, Value)> {
    let name = || json!({"minLength": 1, "maxLength": NAME_MAX});
    let from_zero = || json!({"minimum": 0});
    let code = |schema| json!({"type": null, "$ref": reference(schema)["$ref"]});
    vec![
        ("CommitOffset", "key", name()),
        ("CommitOffset", "offset", from_zero()),
        ("CommitOffset", "topic", name()),
        ("CommitRequest", "member_id", name()),
        ("CommitResult", "code", code("CommitErrorCode")),
        ("CommittedOffset", "offset", from_zero()),
        ("GiveUp", "reason", json!({"maxLength": 1_024})),
        ("GiveUp", "topic", name()),
        ("HeartbeatRequest", "address", name()),
        ("HeartbeatRequest", "instance_id", name()),
        ("HeartbeatRequest", "rack", name()),
        ("HeartbeatRequest", "subscribed_regex", json!({"maxLength": 16_384})),
        ("HeartbeatRequest", "subscribed_topics/items", name()),
        ("KeysPatch", "reason", json!({"maxLength": NAME_MAX})),
        ("KeysPatch", "remove/items", name()),
        ("KeysPatch", "resume/items", name()),
        ("KeysPatch", "suspend/items", name()),
        ("KeysRequest", "keys/items/anyOf/0", name()),
        ("NewKey", "key", name()),
        ("NewKey", "pool", name()),
        ("NewKey", "value", json!({"maxLength": VALUE_MAX})),
        ("NewKey", "weight", range(1, WEIGHT_MAX.into())),
        ("NodeView", "clock_offset_ms", json!({"format": null})),
        ("PauseRequest", "for_ms", range(1, PAUSE_MAX_MS)),
        ("PlanRequest", "partitions/additionalProperties", from_zero()),
        ("Problem", "code", code("ErrorCode")),
        ("TopicLayout", "weights/items", range(1, WEIGHT_MAX.into())),
        ("TopicPartitions", "partitions/items", from_zero()),
        ("TopicRequest", "partitions", from_zero()),
        ("TopicView", "partitions", from_zero()),
        ("Whoami", "role", json!({"enum": ["read", "member", "admin"]})),
    ]
}

fn range(min: u64, max: u64) -> Value {
    json!({"minimum": min, "maximum": max, "format": null})
}

fn field<'a>(schemas: &'a mut Map<String, Value>, schema: &str, path: &str) -> &'a mut Value {
    let found = schemas.get_mut(schema).and_then(|s| s.pointer_mut(&format!("/properties/{path}")));
    found.unwrap_or_else(|| panic!("the schema {schema} has no field {path}"))
}

fn merge(field: &mut Value, keywords: Value) {
    let (Value::Object(field), Value::Object(keywords)) = (field, keywords) else { return };
    field.extend(keywords);
    field.retain(|_, value| !value.is_null());
}
