//! Records the requests of members, administrators and readers and the responses to them, to check
//! linearizability: offsets by partition, topics, the existence of groups, and their sessions.
//!
//! Every attempt and every copy of a request is a call of its own. Without a response, or with
//! status 5xx, it may take effect later or never. Therefore this module does not need to know about
//! retries, or which node answered.

use super::harness::Cluster;
use baton_api_types::{CommitRequest, CommitResponse, OffsetsResponse, Problem, code};
use baton_checkers::{
    CheckResult,
    linear::{
        Report,
        groups::{GroupOp, Groups},
        history::{CallHistory, CallId},
        monotone::{Floor, Monotone},
        offsets::{OffsetOp, Offsets, Value},
        settings::{SettingOp, Settings},
        topics::{TopicOp, Topics},
    },
    responses,
};
use baton_client::{
    http::Reply,
    sim_intercept::{RequestRecorder, Sent},
};
use baton_coordinator::command::CommitError;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
};

/// The history of all calls. Objects are identified by their names, partitions as
/// `group/topic:partition`.
#[derive(Default)]
pub struct ClientHistory {
    offsets: CallHistory<String, Offsets>,
    topics: CallHistory<String, Topics>,
    groups: CallHistory<String, Groups>,
    sessions: CallHistory<String, Settings>,
    /// (assignment revision, epoch) in heartbeat responses. It never goes back.
    heartbeats: Monotone<MemberProcess, (u64, i64)>,
    partitions: BTreeSet<String>,
    /// The greatest commit number sent so far, by partition and token.
    commit_numbers: BTreeMap<(String, u64), u64>,
    open: BTreeMap<u64, Vec<OpenCall>>,
    next: u64,
}

/// (group, member, incarnation)
type MemberProcess = (String, String, String);

/// One of the calls that a request consists of.
enum OpenCall {
    /// The partition, and for members (token, commit number).
    Commit(CallId, String, Option<(u64, u64)>),
    /// The partition.
    Fetch(CallId, String),
    /// A deletion of offsets, which succeeds or fails as a whole.
    Clear(CallId),
    ChangeTopic(CallId),
    ReadTopic(CallId),
    ChangeGroup(CallId),
    ReadGroup(CallId),
    SetSession(CallId),
    ReadSession(CallId),
    Heartbeat(MemberProcess, Floor<(u64, i64)>),
}

/// A response with a definite result.
struct Outcome<'a> {
    now: u64,
    ok: bool,
    /// The error code, or empty.
    code: String,
    body: &'a [u8],
}
impl Outcome<'_> {
    fn parse<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(self.body).ok()
    }
    fn json(&self) -> Json {
        self.parse().unwrap_or(Json::Null)
    }
}

fn partition_name(group: &str, topic: &str, partition: i32) -> String {
    format!("{group}/{topic}:{partition}")
}
fn json(body: Option<&[u8]>) -> Json {
    body.and_then(|b| serde_json::from_slice(b).ok()).unwrap_or(Json::Null)
}

impl ClientHistory {
    /// Records the start of a request. Returns `None` for requests that are not checked.
    pub fn start_request(&mut self, now: u64, sent: &Sent) -> Option<u64> {
        let (path, query) = sent.path.split_once('?').unwrap_or((sent.path, ""));
        let segments: Vec<&str> = path.trim_start_matches('/').split('/').skip(1).collect();
        let method = sent.method.as_str();
        let calls = match &segments[..] {
            ["groups", g, "offsets"] => {
                self.start_offset_calls(now, method, g, query, sent.body)?
            }
            ["groups", g, rest @ ..] => self.start_group_calls(now, method, g, rest, sent.body)?,
            ["topics", t] => self.start_topic_call(now, method, t, sent.body)?,
            _ => return None,
        };
        self.next += 1;
        self.open.insert(self.next, calls);
        Some(self.next)
    }

    fn start_offset_calls(
        &mut self,
        now: u64,
        method: &str,
        group: &str,
        query: &str,
        body: Option<&[u8]>,
    ) -> Option<Vec<OpenCall>> {
        let parameter =
            |name: &str| query.split('&').find_map(|q| q.strip_prefix(name)?.strip_prefix('='));
        match method {
            "PUT" => {
                let request: CommitRequest = serde_json::from_slice(body?).ok()?;
                let mut calls = Vec::new();
                if request.member_id.is_none() {
                    let op = GroupOp::Create;
                    calls.push(OpenCall::ChangeGroup(self.groups.begin_call(
                        now,
                        group.into(),
                        op,
                    )));
                }
                for o in request.offsets {
                    let number = o.token.zip(request.commit_seq);
                    let value =
                        Value { offset: o.offset, metadata: o.metadata.unwrap_or_default() };
                    let partition = partition_name(group, o.topic.as_ref()?, o.partition?);
                    let op = match number {
                        Some((token, seq)) => {
                            let key = (partition.clone(), token);
                            let greatest = self.commit_numbers.entry(key).or_default();
                            *greatest = (*greatest).max(seq);
                            OffsetOp::Commit { token, seq, value }
                        }
                        None => OffsetOp::Set { value },
                    };
                    self.partitions.insert(partition.clone());
                    let id = self.offsets.begin_call(now, partition.clone(), op);
                    calls.push(OpenCall::Commit(id, partition, number));
                }
                Some(calls)
            }
            "GET" => {
                let partition = parameter("topic")
                    .zip(parameter("partition"))
                    .and_then(|(t, p)| Some(partition_name(group, t, p.parse().ok()?)));
                let prefix = format!("{group}/");
                let all = || self.partitions.iter().filter(|p| p.starts_with(&prefix)).cloned();
                let partitions = partition.map_or_else(|| all().collect(), |p| vec![p]);
                let start = |p: String| {
                    let op = OffsetOp::Fetch { found: None };
                    OpenCall::Fetch(self.offsets.begin_call(now, p.clone(), op), p)
                };
                Some(partitions.into_iter().map(start).collect())
            }
            "DELETE" => Some(vec![self.clear(now, format!("{group}/{}:", parameter("topic")?))]),
            _ => None,
        }
    }

    /// Starts a deletion of the offsets of all partitions with this prefix.
    fn clear(&mut self, now: u64, prefix: String) -> OpenCall {
        let matches = move |p: &String| p.starts_with(&prefix);
        OpenCall::Clear(self.offsets.begin_call_for_all(now, matches, OffsetOp::Clear))
    }

    fn start_group_calls(
        &mut self,
        now: u64,
        method: &str,
        group: &str,
        rest: &[&str],
        body: Option<&[u8]>,
    ) -> Option<Vec<OpenCall>> {
        let name = group.to_string();
        Some(match (method, rest) {
            ("DELETE", []) => vec![
                self.clear(now, format!("{group}/")),
                OpenCall::ChangeGroup(self.groups.begin_call(now, name, GroupOp::Delete)),
            ],
            ("GET", []) => {
                let op = GroupOp::Get { found: true };
                vec![OpenCall::ReadGroup(self.groups.begin_call(now, name, op))]
            }
            ("POST", ["members", member, "heartbeat"]) => {
                let body = json(body);
                let incarnation = body["incarnation"].as_str()?.to_string();
                let process = (name.clone(), member.to_string(), incarnation);
                let last = self.heartbeats.ask(&process);
                let mut calls = vec![OpenCall::Heartbeat(process, last)];
                if body["member_epoch"] == 0 {
                    let id = self.groups.begin_call(now, name, GroupOp::Create);
                    calls.push(OpenCall::ChangeGroup(id));
                }
                calls
            }
            ("PATCH", ["config"]) => {
                let op = SettingOp::Set(json(body)["consumer.session.timeout.ms"].as_u64()?);
                vec![OpenCall::SetSession(self.sessions.begin_call(now, name, op))]
            }
            ("GET", ["config"]) => {
                let op = SettingOp::Get { found: 0 };
                vec![OpenCall::ReadSession(self.sessions.begin_call(now, name, op))]
            }
            _ => return None,
        })
    }

    fn start_topic_call(
        &mut self,
        now: u64,
        method: &str,
        topic: &str,
        body: Option<&[u8]>,
    ) -> Option<Vec<OpenCall>> {
        let op = match method {
            "PUT" => TopicOp::Declare { partitions: json(body)["partitions"].as_i64()? as i32 },
            "DELETE" => TopicOp::Delete,
            "GET" => TopicOp::Get { found: None },
            _ => return None,
        };
        if method == "DELETE" {
            // The offsets are removed some time later, including those committed in the meantime.
            let name = format!("/{topic}:");
            let matches = move |p: &String| p.contains(&name);
            let removal = self.offsets.begin_call_for_all(now, matches, OffsetOp::Clear);
            self.offsets.repeats(removal);
        }
        let id = self.topics.begin_call(now, topic.into(), op);
        Some(vec![if method == "GET" {
            OpenCall::ReadTopic(id)
        } else {
            OpenCall::ChangeTopic(id)
        }])
    }

    /// Records and checks a response.
    pub fn finish_request(&mut self, now: u64, number: u64, response: &Reply) -> CheckResult {
        let Some(calls) = self.open.remove(&number) else { return Ok(()) };
        // The outcome is unknown: the request may still take effect.
        if response.status >= 500 {
            return Ok(());
        }
        let mut o =
            Outcome { now, ok: response.is_success(), code: String::new(), body: &response.body };
        if !o.ok {
            o.code = o.parse::<Problem>().map(|p| p.code).unwrap_or_default();
        }
        // The results of a commit have the order of its offsets.
        let is_commit = o.ok && calls.iter().any(|c| matches!(c, OpenCall::Commit(..)));
        let results = is_commit.then(|| o.parse::<CommitResponse>()).flatten();
        let results = results.map(|r| r.results).unwrap_or_default();
        let is_all_refused = is_commit && results.iter().all(|r| r.code.is_some());
        let mut results = results.into_iter();
        let is_fetch = o.ok && calls.iter().any(|c| matches!(c, OpenCall::Fetch(..)));
        let offsets = is_fetch.then(|| o.parse::<OffsetsResponse>()).flatten();
        let offsets = offsets.map(|r| r.offsets).unwrap_or_default();
        for call in calls {
            match call {
                OpenCall::Commit(id, partition, number) => match results.next() {
                    Some(result) if result.code.is_none() => self.offsets.complete_call(id, now),
                    result => {
                        self.offsets.discard_call(id);
                        let code = result.and_then(|r| r.code);
                        if code.is_some_and(|c| c == code::STALE_COMMIT) {
                            self.check_stale_commit(partition, number)?;
                        }
                    }
                },
                // A commit creates the group only if it stores an offset.
                OpenCall::ChangeGroup(id) if is_all_refused => self.groups.discard_call(id),
                OpenCall::Fetch(id, p) if o.ok || o.code == code::UNKNOWN_GROUP => {
                    let group = p.split('/').next().unwrap_or_default();
                    let found = offsets
                        .iter()
                        .find(|o| partition_name(group, &o.topic, o.partition) == p)
                        .map(|o| Value { offset: o.offset, metadata: o.metadata.clone() });
                    self.offsets.complete_call_with(id, now, OffsetOp::Fetch { found });
                }
                OpenCall::Clear(id) if o.ok => self.offsets.complete_call(id, now),
                OpenCall::Fetch(id, _) | OpenCall::Clear(id) => self.offsets.discard_call(id),
                OpenCall::Heartbeat(process, last) if o.ok => {
                    let view = o.json();
                    let revision = view["assignment_revision"].as_u64().unwrap_or(0);
                    let epoch = view["member_epoch"].as_i64().unwrap_or(0);
                    self.heartbeats.answered(&process, &last, (revision, epoch))?;
                }
                OpenCall::Heartbeat(..) => {}
                call => self.finish_admin_call(call, &o),
            }
        }
        Ok(())
    }

    fn check_stale_commit(&self, partition: String, number: Option<(u64, u64)>) -> CheckResult {
        let Some((token, seq)) = number else { return Ok(()) };
        let greatest = self.commit_numbers.get(&(partition.clone(), token)).copied();
        let overtaken = greatest.unwrap_or_default() > seq;
        responses::check_refused_commit(&partition, CommitError::StaleCommit, true, overtaken)
    }

    /// Records the response to a call for a topic, a group or a session.
    fn finish_admin_call(&mut self, call: OpenCall, o: &Outcome) {
        match call {
            OpenCall::ChangeTopic(id) if o.ok => self.topics.complete_call(id, o.now),
            OpenCall::ReadTopic(id) if o.ok => {
                let found = o.json()["partitions"].as_i64().map(|n| n as i32);
                self.topics.complete_call_with(id, o.now, TopicOp::Get { found })
            }
            OpenCall::ChangeTopic(id) | OpenCall::ReadTopic(id)
                if o.code == code::UNKNOWN_TOPIC =>
            {
                self.topics.complete_call_with(id, o.now, TopicOp::Get { found: None })
            }
            OpenCall::ChangeTopic(id) | OpenCall::ReadTopic(id) => self.topics.discard_call(id),
            OpenCall::ChangeGroup(id) | OpenCall::ReadGroup(id) if o.ok => {
                self.groups.complete_call(id, o.now)
            }
            OpenCall::ChangeGroup(id) | OpenCall::ReadGroup(id)
                if o.code == code::UNKNOWN_GROUP =>
            {
                self.groups.complete_call_with(id, o.now, GroupOp::Get { found: false })
            }
            OpenCall::ChangeGroup(id) | OpenCall::ReadGroup(id) => self.groups.discard_call(id),
            OpenCall::SetSession(id) if o.ok => self.sessions.complete_call(id, o.now),
            OpenCall::ReadSession(id) if o.ok => {
                let found = o.json()["consumer.session.timeout.ms"].as_u64().unwrap_or(0);
                self.sessions.complete_call_with(id, o.now, SettingOp::Get { found })
            }
            OpenCall::SetSession(id) | OpenCall::ReadSession(id) => self.sessions.discard_call(id),
            OpenCall::Commit(..)
            | OpenCall::Fetch(..)
            | OpenCall::Clear(_)
            | OpenCall::Heartbeat(..) => {}
        }
    }

    /// Checks that all calls have an order that explains every response.
    pub fn check(&self) -> (Report, CheckResult) {
        let parts =
            [self.offsets.check(), self.topics.check(), self.groups.check(), self.sessions.check()];
        let (mut report, mut first) = (Report::default(), (u64::MAX, Ok(())));
        for (r, verdict) in parts {
            let at = r.broke.unwrap_or(u64::MAX);
            report += r;
            if at < first.0 {
                first = (at, verdict);
            }
        }
        (report, first.1)
    }
}

/// Records the requests of all clients in a cluster.
pub struct HistoryRecorder(pub Weak<Cluster>);
impl RequestRecorder for HistoryRecorder {
    fn record_request(&self, sent: &Sent) -> Option<u64> {
        let cluster = self.0.upgrade()?;
        let now = cluster.now_ns();
        cluster.observed().history.start_request(now, sent)
    }
    fn record_response(&self, number: u64, response: &Reply) {
        let Some(cluster) = self.0.upgrade() else { return };
        let now = cluster.now_ns();
        let verdict = cluster.observed().history.finish_request(now, number, response);
        cluster.record_result(verdict);
    }
}
