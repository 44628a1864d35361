//! The table of all operations of the API. The routes, the check of roles, the admission, the
//! OpenAPI document and the metrics read it.

mod cluster;
mod groups;
mod keys;

use crate::{backend::Backend, extract::InQuery, handlers::ops::Document};
use axum::{
    extract::Request,
    http::Method,
    middleware,
    routing::{MethodFilter, MethodRouter},
};
use baton_api_types::MetaQuery;
use baton_node::Node;
use baton_security::Role;
use prometheus_client::registry::Registry;
use std::sync::Arc;

/// An operation of the API over a node.
pub struct Operation<B> {
    /// In lower case.
    pub method: &'static str,
    pub path: &'static str,
    /// The role that a request needs. None: no authentication.
    pub role: Option<Role>,
    pub waits: Waits,
    handler: fn(MethodFilter, &Shared) -> MethodRouter<B>,
    pub summary: &'static str,
    /// Schema of the request body.
    pub body: Option<&'static str>,
    pub response: Content,
    pub query: &'static [Parameter],
}

/// How a request waits for its turn on a busy node.
#[derive(Clone, Copy, PartialEq)]
pub enum Waits {
    /// In the line of its group.
    AsRead,
    /// In a line of its own, and for longer, because it shows an operator the overload.
    AsStatus,
    /// Only if its connection keeps repeating it.
    IfRepeated,
    /// The node decides, because that depends on the request's body.
    InNode,
}

/// The body of a successful response.
pub enum Content {
    /// Status 204.
    Empty,
    Text,
    /// JSON with this schema.
    Json(&'static str),
    /// Server-sent events.
    Events,
    /// One JSON object in each line.
    JsonLines,
}

/// What handlers need besides the node.
pub struct Shared {
    pub registry: Arc<Registry>,
    pub document: Document,
}

/// A parameter in the query.
pub struct Parameter {
    pub name: &'static str,
    pub schema: Type,
    pub required: bool,
    pub description: &'static str,
}

/// The type of a parameter.
pub enum Type {
    Text,
    Count,
    Number,
    Boolean,
    /// 128 bits in hexadecimal digits.
    Id,
    /// A schema of the OpenAPI document.
    Schema(&'static str),
}

const fn optional(name: &'static str, schema: Type, description: &'static str) -> Parameter {
    Parameter { name, schema, required: false, description }
}

const PREFIX: Parameter = optional("prefix", Type::Text, "Only names with this prefix.");
const PAGE: Parameter = optional("page", Type::Text, "The `next` value from the previous page.");
const MIN_META_REVISION: Parameter = optional(
    "min_meta_revision",
    Type::Count,
    "Wait until the leader has this revision of topics and settings. Take it from the \
     x-baton-meta-revision header of an earlier response.",
);

impl<B: Backend> Operation<B> {
    pub fn all() -> impl Iterator<Item = &'static Operation<B>> {
        Self::GROUPS.iter().chain(Self::KEYS).chain(Self::CLUSTER)
    }

    /// The route of this method. Routes with the same path add up.
    pub fn route(&self, shared: &Shared) -> MethodRouter<B> {
        let method = Method::from_bytes(self.method.to_uppercase().as_bytes()).ok();
        let filter = method.and_then(|method| MethodFilter::try_from(method).ok());
        let route = (self.handler)(filter.expect("the table has methods of HTTP only"), shared);
        // The handlers of operations with parameters refuse unknown ones themselves.
        if self.method == "get" || !self.query.is_empty() {
            return route;
        }
        route.route_layer(middleware::map_request(refuse_parameters))
    }
}

/// Refuses a change with a parameter such as `dry_run`, which its sender expects to have an effect.
/// `min_meta_revision` is harmless, and some clients add it to every request.
async fn refuse_parameters(_: InQuery<MetaQuery>, request: Request) -> Request {
    request
}

/// The heartbeat of a member, the most frequent operation.
pub const HEARTBEAT: &Operation<Node> = &Operation::<Node>::GROUPS[0];

/// All operations, for readers that need no handler.
pub fn all() -> impl Iterator<Item = &'static Operation<Node>> {
    Operation::<Node>::all()
}

/// The operation with this path, which has parameters, and this method in any case.
pub fn find(method: &str, path: &str) -> Option<&'static Operation<Node>> {
    all().find(|o| o.path == path && o.method.eq_ignore_ascii_case(method))
}
