//! The HTTP server: translates JSON requests into commands and their results into JSON. It makes no
//! decisions and has no state.
//!
//! `router` builds the routes over a `Backend`, which is a node or a fake in tests. `serve` accepts
//! connections. Every error is a problem document. Responses name the leader in the header
//! `x-baton-leader` and the cluster in `x-baton-cluster`, if they are known.
mod access;
pub mod backend;
mod backup;
mod caller;
mod convert;
mod dashboard;
mod error;
mod events;
mod extract;
#[cfg(madsim)]
mod flush_on_write;
mod group_request;
mod groups;
mod history;
mod identity;
mod json;
mod key_routes;
mod keys;
mod lag;
mod limits;
mod line;
mod load;
mod member;
mod metadata;
mod metrics;
mod node;
mod nodes;
mod offsets;
mod openapi;
mod operations;
mod ops;
mod origin;
mod page;
mod payload;
mod reader;
mod readings;
mod requests;
mod revocation;
mod routes;
mod serve;
mod stopping;
mod topics;
mod upgrade;

pub use backend::{Backend, BackendError, Event, GroupItem, GroupList};
pub use backup::{metadata_records, shard_records};
pub use error::problem_of;
pub use limits::{BODY_MAX, HEADERS_MAX, LARGE_BODY_MAX, PAGE_MAX, TIMEOUT_MS, TIMEOUT_MS_MAX};
pub use metadata::META_REVISION_HEADER;
pub use openapi::document as openapi_document;
pub use readings::{Readings, TakeReadings};
pub use routes::{authenticated_router, node_router, router, starting_router};
pub use serve::{CONNECTIONS_MAX, serve, serve_limited, serve_until};
