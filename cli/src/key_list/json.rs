//! A JSON array of names or objects. Its fields mean the same as the cells of a table.

use super::{KeyList, cells::Cells};
use serde_json::{Map, Value};

const FIELDS: [&str; 4] = ["key", "value", "pool", "weight"];

/// True for a truncated array too, but not for lines such as `[eu] acme` or `["eu", 1]`.
pub fn is_array(text: &str) -> bool {
    let Some(items) = text.strip_prefix('[') else { return false };
    let is_json = |text| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
    let has_items = items.trim_start().starts_with(['"', '{']);
    is_json(text) || has_items && !text.lines().next().is_some_and(is_json)
}

pub fn read(text: &str, list: &mut KeyList) -> Result<(), String> {
    let items: Vec<Value> = serde_json::from_str(text)
        .map_err(|e| format!("line {}: not a JSON array of names or keys: {e}", e.line()))?;
    for (number, item) in (1..).zip(items) {
        let key = cells_of(&item).and_then(Cells::into_key);
        list.add(number, key.map_err(|problem| format!("item {number}: {problem}"))?)?;
    }
    Ok(())
}

fn cells_of(item: &Value) -> Result<Cells, String> {
    let Value::Object(fields) = item else {
        return Ok(Cells { key: name_of(item)?, ..Cells::default() });
    };
    check_fields(fields)?;
    let optional = |field| fields.get(field).map(|value| text_of(field, value)).transpose();
    Ok(Cells {
        key: name_of(fields.get("key").ok_or("the field \"key\" is missing")?)?,
        value: optional("value")?,
        pool: optional("pool")?,
        weight: optional("weight")?,
    })
}

fn check_fields(fields: &Map<String, Value>) -> Result<(), String> {
    match fields.keys().find(|field| !FIELDS.contains(&field.as_str())) {
        None => Ok(()),
        Some(field) => Err(format!(
            "the field {field:.40?} is unknown. An object has key, and any of value, pool and \
             weight. To select them, for example from the output of `baton keys list -o json`, use \
             jq 'map({{key, value, pool, weight}})'"
        )),
    }
}

fn name_of(value: &Value) -> Result<String, String> {
    if value.is_null() { Err("the key is null".into()) } else { text_of("key", value) }
}

/// Null is an empty cell. A name or a value cannot be a fraction, whose digits JSON does not keep.
fn text_of(field: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) if !number.is_f64() || field == "weight" => Ok(number.to_string()),
        other => {
            Err(format!("the {field} {:.40} is neither a string nor an integer", other.to_string()))
        }
    }
}
