//! A topic as an object.

use super::Model;

/// A call, with the response of a read.
#[derive(Clone, Debug, PartialEq)]
pub enum TopicOp {
    Declare { partitions: i32 },
    Delete,
    Get { found: Option<i32> },
}

/// The state is the number of partitions.
pub struct Topics;
impl Model for Topics {
    type State = Option<i32>;
    type Op = TopicOp;
    fn initial() -> Option<i32> {
        None
    }
    fn step(s: &Option<i32>, op: &TopicOp) -> Option<Option<i32>> {
        match op {
            // A topic never shrinks: a declaration with fewer partitions is refused.
            TopicOp::Declare { partitions } if s.is_some_and(|have| have > *partitions) => None,
            TopicOp::Declare { partitions } => Some(Some(*partitions)),
            TopicOp::Delete => Some(None),
            TopicOp::Get { found } => (found == s).then_some(*s),
        }
    }
    fn is_read(op: &TopicOp) -> bool {
        matches!(op, TopicOp::Get { .. })
    }
    fn explains(write: &TopicOp, call: &TopicOp) -> bool {
        match (call, write) {
            (TopicOp::Get { found: Some(n) }, TopicOp::Declare { partitions }) => n == partitions,
            (TopicOp::Get { found: None } | TopicOp::Declare { .. }, write) => {
                *write == TopicOp::Delete
            }
            (TopicOp::Get { found: Some(_) } | TopicOp::Delete, _) => false,
        }
    }
}
