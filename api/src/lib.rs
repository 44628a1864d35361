//! Baton's HTTP server. It translates JSON requests into commands, and their results into JSON. It
//! makes no decisions about groups, and stores none of their state.
//!
//! `router` builds the routes on top of a `Backend`, which is a node, or a fake in tests. `serve`
//! accepts connections. Start reading at `operations`, which names the handler for each route.
//!
//! | purpose | modules |
//! |---|---|
//! | the table of operations, and what is built from it | `operations`, `routes`, `openapi` |
//! | connections and shutdown | `serve`, `stopping`, `flush_on_write` |
//! | access control | `access`, `caller`, `revocation`, `origin`, `identity` |
//! | parsing requests | `extract`, `json`, `limits`, `ticket_header` |
//! | the handlers, one file for each resource | `handlers/` |
//! | calling the node | `backend`, `node`, `group_request`, `metadata` |
//! | building responses | `convert`, `error`, `page`, `line`, `reader`, `payload` |
//! | metrics | `requests`, `readings` |
//!
//! Every error is a problem document. The response headers `x-baton-leader` and `x-baton-cluster`
//! name the leader and the cluster, if they are known.
mod access;
mod admission;
pub mod backend;
mod caller;
mod convert;
mod error;
mod extract;
#[cfg(madsim)]
mod flush_on_write;
mod group_request;
mod handlers;
mod identity;
mod json;
mod limits;
mod line;
mod metadata;
mod node;
mod openapi;
mod operations;
mod origin;
mod outdated;
mod page;
mod payload;
mod reader;
mod readings;
mod requests;
mod revocation;
mod routes;
mod serve;
mod stopping;
mod ticket_header;

pub use backend::{Backend, BackendError, Event, GroupItem, GroupList};
pub use baton_api_types::META_REVISION_HEADER;
pub use error::problem_of;
pub use handlers::backup::{metadata_records, shard_records};
pub use limits::{BODY_MAX, HEADERS_MAX, LARGE_BODY_MAX, PAGE_MAX, TIMEOUT_MS, TIMEOUT_MS_MAX};
pub use openapi::document as openapi_document;
pub use readings::{Readings, TakeReadings};
pub use routes::{authenticated_router, node_router, probe_router, router, starting_router};
pub use serve::{CONNECTIONS_MAX, SharedLimits, serve, serve_limited, serve_until};
