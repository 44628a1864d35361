//! The HTTP API over real connections, with a fake node behind it. `essential` has real nodes.

mod access;
mod admin;
mod budget;
mod connections;
mod errors;
mod essential;
mod events;
mod fake;
mod identity;
mod keys;
mod lag;
mod load;
mod members;
#[path = "../../../node/tests/common/mod.rs"]
mod nodes;
mod openapi;
mod reads;
mod roles;
mod streams;
mod tickets;
