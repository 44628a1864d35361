//! Maps errors of the coordinator to problem documents with a code and an HTTP status.

use crate::{backend::BackendError, line::to_line};
use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use baton_api_types::{LEADER_HEADER, LOAD_LIMIT, OutOfRange, PROBLEM_JSON, Problem, code};
use baton_coordinator::{
    command::{GroupError as G, STATE_LIMIT},
    types::topics::MetaError as M,
};
use baton_node::{Admission, Overloaded};

/// Default time before a retry.
const RETRY_MS: u64 = 200;
/// Time before a retry where an operator must act first.
const LIMIT_RETRY_MS: u64 = 10_000;

/// Maximum length in bytes of a detail, of a field's name, and of the reason that repeats a part of
/// the detail. All can quote the request.
const DETAIL_MAX: usize = 2_000;
const FIELD_MAX: usize = 120;
const REASON_MAX: usize = 300;

/// Leaves out the middle of a long text: the end of an error says what was expected.
fn shorten(text: &str, max: usize) -> String {
    if text.len() <= max {
        return text.into();
    }
    let (head, tail) = (max / 2, text.len() - max / 2);
    format!(
        "{}…{}",
        &text[..text.floor_char_boundary(head)],
        &text[text.ceil_char_boundary(tail)..]
    )
}

/// The error for a request or a response that does not fit into the node's memory budgets.
pub(crate) fn out_of_memory(admission: Option<&Admission>, reason: impl ToString) -> ApiError {
    let Overloaded { retry_after_ms } = admission.cloned().unwrap_or_default().refuse_for_memory();
    BackendError::Overloaded { reason: reason.to_string(), leader_http: None, retry_after_ms }
        .into()
}

/// Converts an error into a problem document.
pub fn problem_of(error: &BackendError) -> Problem {
    match error {
        BackendError::Group(e) => group_problem(e),
        BackendError::Meta(e) => meta_problem(e),
        BackendError::Unavailable { reason, retry_after_ms, .. } => {
            Problem::new(code::UNAVAILABLE, reason).after(*retry_after_ms)
        }
        BackendError::Overloaded { reason, retry_after_ms, .. } => {
            Problem::new(code::UNAVAILABLE, reason).at_limit(LOAD_LIMIT).after(*retry_after_ms)
        }
    }
}

fn group_problem(e: &G) -> Problem {
    let problem = |c: &str| Problem::new(c, e.to_string());
    match e {
        G::UnknownGroup { .. } => problem(code::UNKNOWN_GROUP),
        G::UnknownMember { .. } => problem(code::UNKNOWN_MEMBER),
        G::FencedMemberEpoch { .. } => problem(code::FENCED_MEMBER_EPOCH),
        G::FencedIncarnation => problem(code::FENCED_INCARNATION),
        G::FencedRemoved { .. } => problem(code::FENCED_REMOVED),
        G::MemberIdInUse { remaining_ms } => problem(code::MEMBER_ID_IN_USE).after(*remaining_ms),
        G::UnreleasedInstanceId { .. } => problem(code::UNRELEASED_INSTANCE_ID),
        G::FencedInstanceId { .. } => problem(code::FENCED_INSTANCE_ID),
        G::StaleMemberEpoch { .. } => problem(code::STALE_MEMBER_EPOCH),
        G::GroupFull { .. } => {
            problem(code::LIMIT_REACHED).at_limit("members of the group").after(LIMIT_RETRY_MS)
        }
        G::InvalidRegex { .. } | G::UnsupportedVersion { .. } => problem(code::INVALID_FIELD),
        G::MayBeAlive { reason, remaining_ms, owns_removed_key: true } => {
            Problem::new(code::KEY_NOT_RELEASED, reason).after(*remaining_ms)
        }
        G::MayBeAlive { remaining_ms, .. } => {
            problem(code::MEMBER_MAY_BE_ALIVE).after(*remaining_ms)
        }
        G::StaleLeave => problem(code::STALE_LEAVE),
        G::NonEmptyGroup { blockers, .. } => {
            problem(code::NON_EMPTY_GROUP).after(blockers.remaining_ms.max(RETRY_MS))
        }
        G::GroupDraining { remaining_ms, .. } => problem(code::GROUP_DRAINING).after(*remaining_ms),
        G::SubscribedToTopic { blockers, .. } => {
            problem(code::GROUP_SUBSCRIBED_TO_TOPIC).after(blockers.remaining_ms.max(RETRY_MS))
        }
        G::UnsupportedAssignor { .. } => problem(code::UNSUPPORTED_ASSIGNOR),
        G::Invalid { field, detail } => Problem::invalid_field(field, detail),
        G::LimitReached { limit, max } if limit == STATE_LIMIT => over_budget(*max),
        G::LimitReached { limit, .. } => {
            problem(code::LIMIT_REACHED).at_limit(limit).after(LIMIT_RETRY_MS)
        }
        G::Classic { .. } | G::NotConvertible { .. } => problem(code::INCONSISTENT_GROUP_PROTOCOL),
        G::Quarantined { .. } => problem(code::GROUP_QUARANTINED).after(LIMIT_RETRY_MS),
        G::NotQuarantined => problem(code::NOT_QUARANTINED),
        G::EmptyGroup { .. } => problem(code::EMPTY_GROUP),
        G::ClassicGroup { .. } => problem(code::CLASSIC_GROUP),
        G::RebalancingPaused { remaining_ms } => {
            problem(code::REBALANCING_PAUSED).after(*remaining_ms)
        }
        G::UpgradeIncomplete => problem(code::UPGRADE_INCOMPLETE).after(LIMIT_RETRY_MS),
        G::UnknownKey { .. } => problem(code::UNKNOWN_KEY),
        G::GroupHasKeys { .. } => problem(code::GROUP_HAS_KEYS),
        G::TooManyKeysRemoved { .. } => problem(code::TOO_MANY_KEYS_REMOVED),
        G::ForceRequired { restores_other_value: true, .. } => problem(code::KEY_VALUE_DIFFERS),
        G::ForceRequired { .. } => problem(code::FORCE_REQUIRED),
        G::TicketExpired => problem(code::TICKET_EXPIRED),
        G::Loading { .. } | G::Unavailable { .. } => problem(code::UNAVAILABLE).after(RETRY_MS),
    }
}

fn meta_problem(e: &M) -> Problem {
    let problem = |c: &str| Problem::new(c, e.to_string());
    match e {
        M::UnknownTopic { .. } => problem(code::UNKNOWN_TOPIC),
        M::TopicCannotShrink { .. } => problem(code::TOPIC_CANNOT_SHRINK),
        M::Invalid { field, detail } => Problem::invalid_field(field, detail),
        M::LimitReached { limit, max } if limit == STATE_LIMIT => over_budget(*max),
        M::LimitReached { limit, .. } => {
            problem(code::LIMIT_REACHED).at_limit(limit).after(LIMIT_RETRY_MS)
        }
        M::OtherDirectory { .. } => problem(code::NODE_ID_USED),
        M::ClusterExists => problem(code::CLUSTER_EXISTS),
        M::TicketExpired => problem(code::TICKET_EXPIRED),
    }
}

fn over_budget(bytes: u64) -> Problem {
    let detail = format!("the request would exceed the state budget of {} MiB", bytes >> 20);
    Problem::new(code::STATE_BUDGET_EXCEEDED, detail).at_limit(STATE_LIMIT).after(LIMIT_RETRY_MS)
}

/// A problem document as the error of a handler, with the address of the leader if it is known. The
/// box keeps the `Result` of the handlers small.
#[derive(Debug)]
pub(crate) struct ApiError(Box<(Problem, Option<String>)>);

impl ApiError {
    pub fn new(code: &str, detail: impl Into<String>) -> ApiError {
        Problem::new(code, detail).into()
    }
    /// A field of the request is invalid.
    pub fn invalid_field(name: &str, detail: impl std::fmt::Display) -> ApiError {
        Problem::invalid_field(shorten(name, FIELD_MAX), detail.to_string()).into()
    }
    /// Adds the range of a field, if the error rejects this field.
    pub fn with_range(mut self, field: &str, range: OutOfRange) -> ApiError {
        if let Some(invalid) = self.0.0.invalid.as_mut().filter(|i| i.field == field) {
            invalid.range = Some(range);
        }
        self
    }
    pub fn status(&self) -> u16 {
        self.0.0.status
    }
    pub fn has_code(&self, code: &str) -> bool {
        self.0.0.code == code
    }
    /// The response of the node does not match the request.
    pub fn unexpected_response() -> ApiError {
        ApiError::new(code::INTERNAL, "the node's response does not match the request")
    }
}
impl From<Problem> for ApiError {
    fn from(p: Problem) -> ApiError {
        ApiError(Box::new((p, None)))
    }
}
impl From<BackendError> for ApiError {
    fn from(r: BackendError) -> ApiError {
        let problem = problem_of(&r);
        let leader = match r {
            BackendError::Unavailable { leader_http, .. }
            | BackendError::Overloaded { leader_http, .. } => leader_http,
            BackendError::Group(_) | BackendError::Meta(_) => None,
        };
        ApiError(Box::new((problem, leader)))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (mut problem, leader) = *self.0;
        problem.detail = shorten(&problem.detail, DETAIL_MAX);
        if let Some(invalid) = &mut problem.invalid {
            invalid.reason = shorten(&invalid.reason, REASON_MAX);
        }
        let status =
            StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, to_line(&problem).unwrap_or_default()).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(ms) = problem.retry_after_ms {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1_000).max(1)));
        }
        if let Some(value) = leader.and_then(|l| HeaderValue::try_from(l).ok()) {
            headers.insert(LEADER_HEADER, value);
        }
        response
    }
}
