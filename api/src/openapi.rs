//! The OpenAPI document of the HTTP API. A test compares it with the routes that the server has.

mod constraints;
mod schemas;

use crate::operations::{
    self,
    Content::{Empty, Events, Json, JsonLines, Text},
    Operation, Type,
};
use constraints::{ID_PATTERN, reference};
use serde_json::{Map, Value, json};

const EVENTS: &str = "An open-ended event stream. Each event has a name, JSON data and an id.\n\n\
    - `change`: a new entry in a group's history (`ChangeEvent`), in order and exactly once.\n\
    - `group`: the state of a group after it changed (`GroupSummary`), or that it was deleted \
    (`GroupDeletedEvent`). Comes before the `change` events of the same change.\n\
    - `cluster`: the cluster after it changed (`ClusterView`).\n\
    - `reset`: events were missed because the position is no longer retained. Reload the groups.";

/// The document that `/openapi.json` serves (OpenAPI 3.1).
pub fn document() -> Value {
    let mut paths = Map::new();
    for operation in operations::all() {
        let path = paths.entry(operation.path).or_insert_with(|| json!({}));
        path[operation.method] = describe(operation);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Baton",
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            "description": "Consumer groups over HTTP. Any node accepts any request. The \
                            x-baton-leader header names the node that leads the group; requests \
                            sent there need no forwarding. The x-baton-cluster header identifies \
                            the cluster; any other cluster rejects a request that carries it. In a \
                            request, an absent field is equivalent to null."
        },
        "security": [{"token": []}, {"certificate": []}],
        "paths": paths,
        "components": {
            "schemas": schemas::all(),
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "An API token from `baton token create`. Not needed if the \
                                    cluster has no authentication."
                },
                "certificate": {
                    "type": "mutualTLS",
                    "description": "A client certificate that has the principal's name as a DNS \
                                    name."
                }
            },
            "headers": {"Leader": {
                "description": "Address (host:port) of the node that leads the group, if known.",
                "schema": string()
            }},
            "responses": {"Problem": {
                "description": "The request failed. With status 503 its outcome is unknown. `code` \
                                and `detail` give the reason, `action` what to do.",
                "headers": {
                    "x-baton-leader": {"$ref": "#/components/headers/Leader"},
                    "Retry-After": {
                        "description": "Seconds to wait before retrying; set together with \
                                        retry_after_ms.",
                        "schema": count()
                    }
                },
                "content": {"application/problem+json": {"schema": reference("Problem")}}
            }}
        }
    })
}

fn describe<B>(o: &Operation<B>) -> Value {
    let in_path = o.path.split('/').filter_map(|p| p.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters: Vec<Value> = in_path.map(path_parameter).collect();
    parameters.extend(o.query.iter().map(|q| {
        json!({
            "name": q.name,
            "in": "query",
            "required": q.required,
            "description": q.description,
            "schema": type_of(&q.schema)
        })
    }));
    let (status, mut success) = match o.response {
        Empty => ("204", json!({"description": "Success."})),
        Text => (
            "200",
            json!({
                "description": "Success.",
                "content": {"text/plain": {"schema": string()}}
            }),
        ),
        Events => (
            "200",
            json!({
                "description": EVENTS,
                "content": {"text/event-stream": {"schema": string()}}
            }),
        ),
        JsonLines => (
            "200",
            json!({
                "description": "Success. Each line is a JSON object.",
                "content": {"application/x-ndjson": {"schema": string()}}
            }),
        ),
        Json(schema) => (
            "200",
            json!({
                "description": "Success.",
                "content": {"application/json": {"schema": reference(schema)}}
            }),
        ),
    };
    success["headers"] = json!({"x-baton-leader": {"$ref": "#/components/headers/Leader"}});
    let mut operation = json!({
        "summary": o.summary,
        "operationId": id(o),
        "parameters": parameters,
        "responses": {status: success, "default": {"$ref": "#/components/responses/Problem"}}
    });
    match o.role {
        Some(role) => operation["description"] = json!(format!("Requires the {role} role.")),
        None => operation["security"] = json!([]),
    }
    if let Some(schema) = o.body {
        operation["requestBody"] = json!({
            "required": true,
            "content": {"application/json": {"schema": reference(schema)}}
        });
    }
    operation
}

fn path_parameter(name: &str) -> Value {
    let description = match name {
        "group" => "Group id.",
        "member" => "Member id.",
        "key" => "Key name, percent-encoded.",
        "topic" => "Topic name.",
        "id" => "Node id.",
        _ => "",
    };
    json!({
        "name": name,
        "in": "path",
        "required": true,
        "description": description,
        "schema": string()
    })
}

/// For example `get_groups_group`.
fn id<B>(o: &Operation<B>) -> String {
    let words: Vec<&str> =
        o.path.split(['/', '{', '}', '.']).filter(|w| !w.is_empty() && *w != "v1").collect();
    format!("{}_{}", o.method, words.join("_"))
}

fn type_of(parameter: &Type) -> Value {
    match parameter {
        Type::Text => string(),
        Type::Count => count(),
        Type::Number => json!({"type": "number", "exclusiveMinimum": 0}),
        Type::Boolean => json!({"type": "boolean"}),
        Type::Id => json!({"type": "string", "pattern": ID_PATTERN}),
        Type::Schema(name) => reference(name),
    }
}

fn string() -> Value {
    json!({"type": "string"})
}

fn count() -> Value {
    json!({"type": "integer", "format": "int64", "minimum": 0})
}
