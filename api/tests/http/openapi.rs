//! The OpenAPI document: its descriptions, its query parameters, and what it has promised.

use crate::fake::*;
use baton_api::openapi_document;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Method, path and description of each operation.
fn operations(document: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    entries(&document["paths"]).flat_map(|(path, all)| entries(all).map(move |(m, o)| (m, path, o)))
}

fn parameters(operation: &Value) -> impl Iterator<Item = &Value> {
    operation["parameters"].as_array().into_iter().flatten()
}

#[test]
fn every_schema_field_and_parameter_has_a_description() {
    let document = openapi_document();
    let mut all = Vec::new();
    for (name, schema) in entries(&document["components"]["schemas"]) {
        all.push((name.clone(), schema));
        all.extend(entries(&schema["properties"]).map(|(f, field)| (format!("{name}.{f}"), field)));
    }
    for (method, path, operation) in operations(&document) {
        all.extend(parameters(operation).map(|p| (format!("{method} {path} {}", p["name"]), p)));
    }
    assert!(all.len() > 300, "{}", all.len());
    all.retain(|(_, item)| item["description"].as_str().is_none_or(str::is_empty));
    let missing: Vec<_> = all.into_iter().map(|(name, _)| name).collect();
    assert!(missing.is_empty(), "these need a doc comment or a description: {missing:#?}");
}

/// The table of operations lists the parameters by hand. The type of a query lists its fields when
/// it rejects an unknown one.
#[tokio::test]
async fn query_parameters_are_the_fields_of_the_query_types() {
    let (at, document) = (start(&Fake::default()).await, openapi_document());
    let (mut found, mut described) = (BTreeMap::new(), BTreeMap::new());
    for (method, path, operation) in operations(&document) {
        let in_query = parameters(operation).filter(|p| p["in"] == "query");
        let names: BTreeSet<_> = in_query.map(|p| p["name"].as_str().unwrap().to_owned()).collect();
        let target = format!("{}?unknown=1", path.replace("{id}", "1").replace(['{', '}'], ""));
        let reply = call(at, &method.to_uppercase(), &target, "").await;
        let listed = reply.body.split_once("unknown field `unknown`").map_or("", |(_, rest)| rest);
        let listed = listed.split('"').next().unwrap().split('`').skip(1).step_by(2);
        let mut fields: BTreeSet<_> = listed.map(String::from).collect();
        // Topics share their query with groups. The handler rejects these fields.
        fields.retain(|field| path != "/v1/topics" || !["state", "type"].contains(&&**field));
        // Changes without parameters tolerate this one.
        fields.retain(|field| field != "min_meta_revision" || !names.is_empty());
        found.insert(format!("{method} {path}"), fields);
        described.insert(format!("{method} {path}"), names);
    }
    found.retain(|operation, fields| described[operation] != *fields);
    assert!(found.is_empty(), "the table of operations lists other parameters than {found:#?}");
}

/// One line for each schema and each field, without descriptions.
fn outline(schemas: &Value) -> String {
    let bare = |schema: &Value| {
        let is_kept = |k: &str| !["description", "properties", "required"].contains(&k);
        let kept = entries(schema).filter(|(keyword, _)| is_kept(keyword));
        let kept: Map<_, _> = kept.map(|(k, v)| (k.clone(), v.clone())).collect();
        Value::Object(kept).to_string().replace("#/components/schemas/", "")
    };
    let mut text = String::new();
    for (name, schema) in entries(schemas) {
        text += &format!("{name} {}\n", bare(schema));
        for (f, field) in entries(&schema["properties"]) {
            let is_required = schema["required"].as_array().unwrap().iter().any(|r| r == f);
            let presence = if is_required { "required" } else { "optional" };
            text += &format!("{name}.{f} {presence} {}\n", bare(field));
        }
    }
    text
}

/// Users generate clients from the schemas, so a renamed Rust type or a new version of schemars
/// must not change them unnoticed.
#[test]
fn schemas_keep_their_names_and_constraints() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/schemas.txt");
    let current = outline(&openapi_document()["components"]["schemas"]);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, &current).unwrap();
    }
    let pinned = std::fs::read_to_string(path).unwrap();
    let [current, pinned] = [&current, &pinned].map(|text| text.lines().collect::<BTreeSet<_>>());
    let changed: Vec<_> = current.symmetric_difference(&pinned).collect();
    assert!(
        changed.is_empty(),
        "if existing clients keep working, run `BLESS=1 cargo test -p baton-api schemas`: \
         {changed:#?}"
    );
}
