//! Requests to a shard and its responses. Plain data; no rule lives here.

mod class;
pub mod classic;
mod error;
mod health;
pub mod kafka_errors;
mod keys;
mod load;
mod offsets;
mod plan;
mod request;
mod response;
mod streams;
mod wire;

pub use crate::types::{
    history::{HistoryRecord, Moved},
    state::{GroupState, MemberState, OwnerState},
};
pub use class::Class;
pub use error::{Blockers, GroupError, NAMED_MAX, STATE_LIMIT, describe_missing, list_names};
pub use health::*;
pub use keys::*;
pub use load::*;
pub use offsets::*;
pub use plan::*;
pub use request::*;
pub use response::*;
pub use streams::*;

/// Names one waiting caller; chosen by the shell, unique while it waits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket(pub u64);
