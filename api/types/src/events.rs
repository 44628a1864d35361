//! The events of `GET /v1/events`.

use crate::HistoryRecord;
use serde::{Deserialize, Serialize};

/// Query of `GET /v1/events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventsQuery {
    /// Only events of this group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The id of the last event, as in the header `Last-Event-ID`. The header takes precedence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
}

/// Data of the event `change`: a new entry in a group's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeEvent {
    /// Group id.
    pub group: String,
    /// The new entry in the group's history.
    pub record: HistoryRecord,
}

/// Data of the event `group` after a group was deleted. Otherwise the data is a `GroupSummary`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupDeletedEvent {
    /// Group id.
    pub group: String,
    /// Always true.
    pub deleted: bool,
}
