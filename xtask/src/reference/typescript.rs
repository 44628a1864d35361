//! The dashboard's types, from the schemas in the OpenAPI document.

use super::program::Node;
use anyhow::{Context, Result, bail};
use serde_json::Value;

pub fn module() -> Result<String> {
    let document = Node::start().get("/openapi.json")?;
    let schemas = document["components"]["schemas"].as_object().context("no schemas")?;
    let mut text = String::from("// A node of an earlier version omits the fields added since.\n");
    for (name, schema) in schemas {
        let definition = type_of(schema).with_context(|| format!("schema {name}"))?;
        text += &format!("\nexport type {name} = {definition};\n");
    }
    Ok(text)
}

fn type_of(schema: &Value) -> Result<String> {
    if let Some(path) = schema["$ref"].as_str() {
        return Ok(path.trim_start_matches("#/components/schemas/").into());
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        return Ok(choices.iter().map(type_of).collect::<Result<Vec<_>>>()?.join(" | "));
    }
    if let Some(values) = schema["enum"].as_array() {
        return Ok(values.iter().map(Value::to_string).collect::<Vec<_>>().join(" | "));
    }
    let name = match schema["type"].as_str() {
        Some(name @ ("string" | "number" | "boolean" | "null")) => name.into(),
        Some("integer") => "number".into(),
        Some("array") => format!("Array<{}>", type_of(&schema["items"])?),
        Some("object") => object_type(schema)?,
        _ => bail!("{schema} has no TypeScript type"),
    };
    Ok(if schema["nullable"] == true { name + " | null" } else { name })
}

fn object_type(schema: &Value) -> Result<String> {
    let Some(properties) = schema["properties"].as_object() else {
        let values = schema.get("additionalProperties").map(type_of).transpose()?;
        return Ok(format!("Record<string, {}>", values.as_deref().unwrap_or("unknown")));
    };
    let mut text = String::from("{\n");
    for (name, property) in properties {
        let is_required = schema["required"].as_array().into_iter().flatten().any(|n| n == name);
        let value = type_of(property)?;
        // A response omits an optional field instead of sending null.
        let (mark, value) =
            if is_required { ("", &*value) } else { ("?", value.trim_end_matches(" | null")) };
        let key = if name.contains('.') { format!("{name:?}") } else { name.clone() };
        text += &format!("  {key}{mark}: {value};\n");
    }
    Ok(text + "}")
}
