//! Records that contradict the state they are applied to.

use crate::types::{
    ids::*,
    state::{Group, Member},
};
use thiserror::Error;

/// A record contradicts the state. This is always a bug of the coordinator, never of a member. The
/// text is stored as the reason of the quarantine.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum Violation {
    #[error("I1 one-owner: {partition} is {owner}'s and was granted to {member}")]
    SecondOwner { partition: Partition, owner: MemberId, member: MemberId },
    #[error("I3 fencing: token {token} is not above {last}")]
    TokenNotAbove { token: u64, last: u64 },
    #[error("I4 epochs: {what}")]
    Epochs { what: String },
    #[error("the record names {what}, which the state does not have")]
    Missing { what: String },
    #[error("{what}")]
    Broken { what: String },
}

pub fn missing(what: impl Into<String>) -> Violation {
    Violation::Missing { what: what.into() }
}

pub fn broken(what: impl Into<String>) -> Violation {
    Violation::Broken { what: what.into() }
}

/// Takes a fencing token or an assignment revision from the shard's counter, which only grows.
pub fn advance_token(token: u64, last: &mut u64) -> Result<(), Violation> {
    if token <= *last {
        return Err(Violation::TokenNotAbove { token, last: *last });
    }
    *last = token;
    Ok(())
}

pub fn member_mut<'a>(
    group: &'a mut Group,
    member: &MemberId,
) -> Result<&'a mut Member, Violation> {
    group
        .members
        .get_mut(member)
        .map(|m| &mut **m)
        .ok_or_else(|| missing(format!("member {member}")))
}
