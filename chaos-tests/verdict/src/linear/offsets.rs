//! The committed offset of one partition of one group as an object.
//!
//! Commits of members have a token and a sequence number, those of administrators have neither.
//! Deleting offsets, a group or a topic is one call for each affected partition; the checker does
//! not require that all of them disappear at the same time.

use super::Model;

/// A committed offset.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    pub offset: i64,
    pub metadata: String,
}
impl Value {
    pub fn of(offset: i64) -> Value {
        Value { offset, metadata: String::new() }
    }
}
impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.metadata.is_empty() {
            write!(f, "{}", self.offset)
        } else {
            write!(f, "{} {:?}", self.offset, self.metadata)
        }
    }
}

/// A call, with the response of a fetch.
#[derive(Clone, Debug, PartialEq)]
pub enum OffsetOp {
    /// A commit by a member.
    Commit {
        token: u64,
        seq: u64,
        value: Value,
    },
    /// A commit without a token, by an administrator or a Kafka member.
    Set {
        value: Value,
    },
    Clear,
    Fetch {
        found: Option<Value>,
    },
}

/// The committed offset, and the token and sequence number of the newest member commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetState {
    value: Option<Value>,
    token: u64,
    seq: u64,
}

pub struct Offsets;
impl Model for Offsets {
    type State = OffsetState;
    type Op = OffsetOp;
    fn initial() -> OffsetState {
        OffsetState::default()
    }
    fn step(s: &OffsetState, op: &OffsetOp) -> Option<OffsetState> {
        match op {
            // A commit with an older token, or with the same token and an older number, is always
            // refused.
            OffsetOp::Commit { token, seq, .. } if (*token, *seq) < (s.token, s.seq) => None,
            OffsetOp::Commit { token, seq, value } => {
                Some(OffsetState { value: Some(value.clone()), token: *token, seq: *seq })
            }
            OffsetOp::Set { value } => {
                Some(OffsetState { value: Some(value.clone()), token: s.token, seq: 0 })
            }
            // A deletion resets the sequence number but not the token.
            OffsetOp::Clear => Some(OffsetState { value: None, token: s.token, seq: 0 }),
            OffsetOp::Fetch { found } => (*found == s.value).then(|| s.clone()),
        }
    }
    fn is_read(op: &OffsetOp) -> bool {
        matches!(op, OffsetOp::Fetch { .. })
    }
    fn explains(write: &OffsetOp, call: &OffsetOp) -> bool {
        match (call, write) {
            (
                OffsetOp::Fetch { found: Some(found) },
                OffsetOp::Commit { value, .. } | OffsetOp::Set { value },
            ) => found == value,
            (OffsetOp::Fetch { found: Some(_) }, OffsetOp::Clear | OffsetOp::Fetch { .. }) => false,
            (OffsetOp::Fetch { found: None }, write) => *write == OffsetOp::Clear,
            // A `Set` or `Clear` resets the sequence number, which makes an older commit possible.
            (OffsetOp::Commit { .. } | OffsetOp::Set { .. } | OffsetOp::Clear, write) => {
                matches!(write, OffsetOp::Set { .. } | OffsetOp::Clear)
            }
        }
    }
}
