//! The problem document (RFC 9457), which is the body of every error response.

use crate::code;
use serde::{Deserialize, Serialize};

/// The content type of a problem.
pub const PROBLEM_JSON: &str = "application/problem+json";

/// The `limit` of an UNAVAILABLE problem with which an overloaded node refuses a request.
pub const LOAD_LIMIT: &str = "load";

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// urn:baton:problem: and the code in lower case.
    #[serde(rename = "type")]
    pub kind: String,
    /// Short name of the error.
    pub title: String,
    /// HTTP status.
    pub status: u16,
    /// Machine-readable error code. Its meaning never changes.
    pub code: String,
    /// What happened in this case.
    pub detail: String,
    /// What the caller can do.
    pub action: String,
    /// Whether the same request, unchanged, may succeed later.
    pub retriable: bool,
    /// Minimum time before a retry. The `Retry-After` header gives the same delay in seconds.
    #[serde(default)]
    pub retry_after_ms: Option<u64>,
    /// The limit that was reached. `load` with UNAVAILABLE: the node is overloaded, so keep the
    /// connection and back off.
    #[serde(default)]
    pub limit: Option<String>,
    /// The parts of `detail`, if the code is INVALID_FIELD and the node can identify the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invalid: Option<Box<InvalidField>>,
}

/// A field of a request that the node has rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InvalidField {
    /// Name or path of the field, for example `offsets[0].topic`.
    pub field: String,
    /// What is wrong with its value.
    pub reason: String,
    /// Set if the length of a pause is out of range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<OutOfRange>,
}

/// A number that is not in its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OutOfRange {
    /// The number in the request.
    pub value: u64,
    /// The smallest valid number.
    pub min: u64,
    /// The largest valid number.
    pub max: u64,
}

impl Problem {
    /// Creates a problem with the status and texts that the table defines for `code`. A code that
    /// is not in the table becomes INTERNAL.
    pub fn new(code: &str, detail: impl Into<String>) -> Problem {
        let row = code::row(code)
            .or_else(|| code::row(code::INTERNAL))
            .expect("the table contains INTERNAL");
        Problem {
            kind: format!("urn:baton:problem:{}", row.code.to_ascii_lowercase().replace('_', "-")),
            title: row.title.into(),
            status: row.status,
            code: row.code.into(),
            detail: detail.into(),
            action: row.action.into(),
            retriable: row.retriable,
            retry_after_ms: None,
            limit: None,
            invalid: None,
        }
    }
    /// Creates a problem with the code INVALID_FIELD.
    pub fn invalid_field(field: impl Into<String>, reason: impl Into<String>) -> Problem {
        let invalid = InvalidField { field: field.into(), reason: reason.into(), range: None };
        let detail = format!("{}: {}", invalid.field, invalid.reason);
        Problem { invalid: Some(Box::new(invalid)), ..Problem::new(code::INVALID_FIELD, detail) }
    }
    /// Sets the minimum time before a retry.
    pub fn after(mut self, ms: u64) -> Problem {
        self.retry_after_ms = Some(ms);
        self
    }
    /// Whether the node is shedding load. The client should keep its connection, and back off.
    pub fn is_overload(&self) -> bool {
        self.limit.as_deref() == Some(LOAD_LIMIT)
    }
    /// Sets the name of the limit that was reached.
    pub fn at_limit(mut self, limit: impl Into<String>) -> Problem {
        self.limit = Some(limit.into());
        self
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}. {}", self.code, self.detail.trim_end_matches('.'), self.action)
    }
}
impl std::error::Error for Problem {}
