//! The existence of a group as an object. A join or a commit from outside creates it.

use super::Model;

/// A call, with the response of a read.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupOp {
    Create,
    Delete,
    Get { found: bool },
}

/// The state is whether the group exists.
pub struct Groups;
impl Model for Groups {
    type State = bool;
    type Op = GroupOp;
    fn initial() -> bool {
        false
    }
    fn step(s: &bool, op: &GroupOp) -> Option<bool> {
        match op {
            GroupOp::Create => Some(true),
            // Deleting a group that does not exist returns an error.
            GroupOp::Delete => s.then_some(false),
            GroupOp::Get { found } => (found == s).then_some(*s),
        }
    }
    fn is_read(op: &GroupOp) -> bool {
        matches!(op, GroupOp::Get { .. })
    }
    fn explains(write: &GroupOp, call: &GroupOp) -> bool {
        match call {
            GroupOp::Get { found: false } => *write == GroupOp::Delete,
            GroupOp::Get { found: true } | GroupOp::Delete => *write == GroupOp::Create,
            GroupOp::Create => false,
        }
    }
}
