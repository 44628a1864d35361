//! The HTTP API over real connections, with a fake node behind it.

mod access;
mod admin;
mod budget;
mod connections;
mod errors;
mod events;
mod fake;
mod identity;
mod keys;
mod lag;
mod load;
mod members;
mod openapi;
mod reads;
mod streams;
