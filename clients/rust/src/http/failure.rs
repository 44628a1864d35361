//! What a failed attempt means, and whether another one follows.

use super::{Method, Outgoing, Reply, nodes::Address, retry_after::retry_after};
use crate::{
    clock::{self, Nanos},
    error::Error,
    random::entropy,
};
use baton_api_types::{CLUSTER_HEADER, Problem, code};
use bytes::Bytes;
use hyper::{
    HeaderMap, StatusCode,
    header::{CONTENT_TYPE, LOCATION},
    http::response::Parts,
};
use std::{collections::BTreeSet, fmt::Display, time::Duration};

/// Time limit of the first attempt at a request that can be repeated, and usually of a new connection.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Attempts grow up to the longest time for which a node works on a request.
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The longest pause after a 503. The next attempt may reach another node.
const UNAVAILABLE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest pause that an overloaded node can ask for.
const OVERLOAD_PAUSE_MAX: Duration = Duration::from_secs(5);
/// An overloaded node can take this long to respond. A shorter attempt would time out, and lose its
/// connection.
const OVERLOAD_ATTEMPT_MIN: Duration = Duration::from_millis(750);
/// The longest usual pause. It doubles after each timeout or overload in a row, up to the limit.
const PAUSE: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// One address can lead to several nodes, so a rejected token gets at least this many attempts.
const TOKEN_ATTEMPTS: usize = 8;

/// Whether a request can be carried out twice without harm. `docs/reference/protocol.md` has the
/// same table.
pub(super) fn can_repeat(method: &Method, path: &str) -> bool {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match (method.as_str(), &segments[..]) {
        // Changes that state their result. A member's commit also has a number (`safety.md`
        // 17).
        ("GET" | "HEAD" | "PUT" | "PATCH", _) => true,
        // A copy confirms nothing that the first one did not (rule 8).
        ("POST", ["v1", "groups", _, "members", _, "heartbeat"]) => true,
        ("POST", ["v1", "tickets"] | ["v1", "groups", _, "tickets"]) => true,
        ("POST", ["v1", "groups", _, "plan" | "pause" | "resume" | "repair" | "drain"]) => true,
        ("POST" | "DELETE", ["v1", "groups", _, "members", _, "drain"]) => true,
        ("POST", ["v1", "nodes", _, "drain"]) | ("DELETE", ["v1", "nodes", _]) => true,
        // A member that leaves names its incarnation and revision (rule 8). One that is removed by
        // an administrator rejoins at once, and would be removed again.
        ("DELETE", ["v1", "groups", _, "members", _]) => query.contains("incarnation="),
        // Each `rebalance` starts another one. A second deletion would hit a topic, a group or
        // offsets that were created again meanwhile.
        _ => false,
    }
}

/// Why an attempt has no response of a node.
#[derive(Debug)]
pub(crate) struct Failure {
    pub error: Error,
    /// A node may have carried out the request.
    pub is_uncertain: bool,
    /// Every attempt at this address ends in the same way.
    pub is_lasting: bool,
    /// How long the sender of the response asks to wait.
    pub retry_after: Option<Duration>,
    /// The host that has not responded in time.
    pub silent_host: Option<String>,
}

impl Failure {
    /// No node has received the request.
    pub fn not_sent(address: &Address, e: impl Display) -> Failure {
        let error = Error::Unreachable(format!("{}: {e}", address.host));
        Failure {
            error,
            is_uncertain: false,
            is_lasting: false,
            retry_after: None,
            silent_host: None,
        }
    }
    /// The request was sent, and the response did not arrive.
    pub fn lost(address: &Address, e: impl Display) -> Failure {
        Failure { is_uncertain: true, ..Failure::not_sent(address, e) }
    }
    pub(super) fn what(&self) -> String {
        match &self.error {
            Error::Unreachable(what) => what.clone(),
            error => error.to_string(),
        }
    }
    pub fn lasting(error: Error) -> Failure {
        Failure {
            error,
            is_uncertain: false,
            is_lasting: true,
            retry_after: None,
            silent_host: None,
        }
    }

    /// If a response does not come from a node, but from a proxy or another server: what it says
    /// about the request.
    pub fn of_response(
        address: &Address,
        path: &str,
        head: &Parts,
        body: &[u8],
    ) -> Option<Failure> {
        let status = head.status;
        if status.is_success() {
            // A proxy can answer with its login page. Only the dashboard has pages of its own.
            let is_page =
                text(&head.headers, CONTENT_TYPE).is_some_and(|t| t.starts_with("text/html"));
            if is_page && (path.starts_with("/v1/") || path == "/readyz") {
                return Some(Failure::lasting(not_baton(address, "a web page", "")));
            }
            if is_cut(body) {
                return Some(Failure::lost(address, "the response was truncated"));
            }
            let is_foreign = !head.headers.contains_key(CLUSTER_HEADER) && lacks_result(path, body);
            return is_foreign.then(|| Failure::lasting(not_baton(address, "unexpected data", "")));
        }
        if serde_json::from_slice::<Problem>(body).is_ok() {
            return None;
        }
        let retry_after = retry_after(&head.headers);
        let wait = retry_after.map_or(String::new(), |r| format!(" and asked to wait {r:?}"));
        let e = format!("a proxy responded with status {status}{wait}");
        let failure = match status {
            // The request did not arrive as a whole, or is not passed on.
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => {
                Failure::not_sent(address, e)
            }
            _ if status.is_server_error() => {
                let retry_after = retry_after.map(|r| r.min(UNAVAILABLE_PAUSE_MAX));
                return Some(Failure { retry_after, ..Failure::lost(address, e) });
            }
            _ => {
                let advice = match (status.as_u16(), text(&head.headers, LOCATION)) {
                    (300..400, Some(place)) => format!("; it redirects to {place}"),
                    (400, _) if !address.tls => "; if it expects TLS, write https://".into(),
                    (413, _) => "; a proxy limits the size of requests".into(),
                    _ => String::new(),
                };
                Failure::lasting(not_baton(address, &format!("status {status}"), &advice))
            }
        };
        Some(Failure { retry_after, ..failure })
    }
}

/// Whether the end of a JSON body is missing. Not every proxy states the length.
fn is_cut(body: &[u8]) -> bool {
    let body = body.trim_ascii();
    matches!(body.first(), Some(b'{' | b'[')) && !matches!(body.last(), Some(b'}' | b']'))
}

/// Whether a poll has got something other than its result. The next one must go elsewhere.
fn lacks_result(path: &str, body: &[u8]) -> bool {
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    let field = match path.split('/').collect::<Vec<_>>()[..] {
        ["", "v1", "groups", _, "members", _, "heartbeat"] => "lease_ms",
        ["", "v1", "groups", _, "routes"] => "routes",
        _ => return false,
    };
    !serde_json::from_slice::<serde_json::Value>(body).is_ok_and(|json| json.get(field).is_some())
}

fn not_baton(address: &Address, found: &str, advice: &str) -> Error {
    let host = &address.host;
    Error::Unreadable(format!(
        "{host} responded with {found}, which did not come from Baton{advice}. Check the address, \
         and the proxy if there is one"
    ))
}

fn text(headers: &HeaderMap, name: hyper::header::HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// The attempts of one call.
pub(super) struct Attempts {
    end: Nanos,
    /// Time limit of the next attempt at a request that can be repeated.
    pub attempt_timeout: Duration,
    /// When the current attempt began.
    began: Nanos,
    can_repeat: bool,
    /// The request deletes a topic, a group or a member.
    is_deletion: bool,
    /// An earlier attempt may have succeeded.
    is_uncertain: bool,
    /// The user's addresses without those at which every attempt fails.
    useful: BTreeSet<Address>,
    /// How often a rejected token is still tried at another node.
    pub token_retries: usize,
    /// The longest pause after the next attempt.
    backoff: Duration,
}

impl Attempts {
    pub fn new(given: Vec<Address>, request: &Outgoing, limit: Duration) -> Attempts {
        let Outgoing { method, path, .. } = request;
        Attempts {
            end: clock::now().saturating_add(limit.as_nanos() as u64),
            attempt_timeout: ATTEMPT_TIMEOUT,
            began: clock::now(),
            can_repeat: can_repeat(method, path),
            is_deletion: method == Method::DELETE && !path.contains("/offsets"),
            is_uncertain: false,
            token_retries: given.len().max(TOKEN_ATTEMPTS) - 1,
            backoff: PAUSE,
            useful: given.into_iter().collect(),
        }
    }

    /// Time limit of the next attempt. Nothing follows the only attempt, so it has all the time.
    pub fn time_limit(&self) -> Duration {
        let left = self.time_left();
        if self.can_repeat { left.min(self.attempt_timeout) } else { left }
    }
    /// The time until the limit of the call.
    pub fn time_left(&self) -> Duration {
        Duration::from_nanos(self.end.saturating_sub(clock::now()))
    }

    /// Returns the result of the call, or None once the next attempt is due. `is_sent` is false if
    /// the attempt has ended with the request for its ticket, which changes nothing.
    pub async fn next(
        &mut self,
        address: &Address,
        result: Result<Reply, Failure>,
        is_sent: bool,
    ) -> Result<Option<Reply>, Error> {
        let is_overload = result.as_ref().is_ok_and(Reply::is_overload);
        let is_strained = is_overload || result.as_ref().is_err_and(|f| f.silent_host.is_some());
        let (error, asked) = match result {
            Ok(reply) if reply.is_success() => return Ok(Some(reply)),
            Ok(reply) if self.has_deleted(&reply) => {
                return Ok(Some(Reply { status: 204, body: Bytes::new(), ..reply }));
            }
            Ok(reply) => self.refused(reply, is_sent)?,
            Err(f) if is_sent && f.is_uncertain && !self.can_repeat => {
                return Err(Error::Unreachable(format!(
                    "{}. The outcome is unknown: check whether the request took effect before you \
                     retry it",
                    f.what()
                )));
            }
            Err(f) => {
                self.is_uncertain |= is_sent && f.is_uncertain;
                if f.is_lasting {
                    self.useful.remove(address);
                    if self.useful.is_empty() {
                        return Err(f.error);
                    }
                }
                (f.error, f.retry_after)
            }
        };
        self.lengthen_after_timeout();
        let pause = self.next_pause(is_strained).max(asked.unwrap_or_default());
        let left = self.time_left();
        if is_overload && pause + OVERLOAD_ATTEMPT_MIN >= left {
            // Pause anyway: the caller's next call would be a retry.
            tokio::time::sleep(pause.min(left)).await;
            return Err(error);
        }
        if pause >= left {
            return Err(error);
        }
        tokio::time::sleep(pause).await;
        self.began = clock::now();
        Ok(None)
    }

    /// A failed attempt has timed out if it took nine tenths of its limit, as its ticket then has.
    fn lengthen_after_timeout(&mut self) {
        let took = Duration::from_nanos(clock::now().saturating_sub(self.began));
        let limit = self.attempt_timeout;
        if took >= limit * 9 / 10 {
            self.attempt_timeout = ATTEMPT_TIMEOUT_MAX.min(2 * limit).max(limit);
        }
    }

    /// `is_strained`: the attempt has timed out, or an overloaded node has refused it.
    fn next_pause(&mut self, is_strained: bool) -> Duration {
        let longest = if is_strained { self.backoff } else { PAUSE };
        self.backoff = if is_strained { BACKOFF_MAX.min(2 * longest) } else { PAUSE };
        // Backing off leaves time for another attempt.
        let half = longest.min(PAUSE.max(self.time_left() / 2)) / 2;
        half + Duration::from_millis((entropy() % half.as_millis()) as u64)
    }

    /// Whether there is nothing to delete because an earlier attempt has succeeded.
    fn has_deleted(&self, reply: &Reply) -> bool {
        let unknown = [code::UNKNOWN_TOPIC, code::UNKNOWN_GROUP, code::UNKNOWN_MEMBER];
        self.is_deletion && self.is_uncertain && unknown.contains(&reply.problem().code.as_str())
    }

    /// The error and the pause after a problem document, if another attempt makes sense.
    fn refused(&mut self, reply: Reply, is_sent: bool) -> Result<(Error, Option<Duration>), Error> {
        let problem = reply.problem();
        let asked = problem.retry_after_ms.map(Duration::from_millis);
        let error = |problem| Error::Refused(Box::new(problem));
        match reply.status {
            503 if problem.is_overload() => {
                Ok((error(problem), asked.map(|a| a.min(OVERLOAD_PAUSE_MAX))))
            }
            503 => {
                self.is_uncertain |= is_sent && problem.code == code::UNAVAILABLE;
                Ok((error(problem), asked.map(|a| a.min(UNAVAILABLE_PAUSE_MAX))))
            }
            401 if self.token_retries > 0 => {
                self.token_retries -= 1;
                Ok((error(problem), None))
            }
            408 | 428 | 429 if problem.retriable => Ok((error(problem), asked)),
            // Other retriable errors, such as a member id in use, can last long. The caller decides
            // how long to retry.
            _ => Err(error(problem)),
        }
    }
}
