//! A fake node behind the real HTTP server, and a client that sends raw requests.

use baton_api::*;
use baton_api_types::{ClusterProblem, ClusterView, NodeView, Problem, hex128};
use baton_coordinator::{
    command::*,
    routes::{Routes, Selection},
    types::change_tickets::{ChangeTicket, TicketOrder},
    types::encoding::FeatureLevel,
    types::ids::*,
    types::state::*,
    types::topics::*,
};
use baton_node::{
    FoundKeys, GroupLag, GroupPage, GroupRead, GroupTotal, GroupTotals, KeySearch, Line,
    NodeChange, NodeChangeStatus, Permit, ReadBudget, RoutesQuery, TopicOffsets, Work,
};
use baton_security::Stream as Connection;
use baton_testkit::PATIENCE;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use prometheus_client::{metrics::gauge::ConstGauge, registry::Registry};
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// A long poll for the routes since this revision stays parked.
pub const NO_NEWS: u64 = 999_999;
pub const CLUSTER: u128 = 0xc1;
/// Less than the 5 s after which a stopping server gives up on its connections.
pub const PROMPT_SHUTDOWN: Duration = Duration::from_millis(4_500);

/// Raises the limit of open files, which is 1,024 for most users.
pub fn allow_many_connections() {
    #[cfg(target_os = "linux")]
    // SAFETY: both calls get a pointer to a live struct.
    unsafe {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        assert_eq!(libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit), 0);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
    }
}

/// Records each request and returns the prepared responses in order.
#[derive(Clone)]
pub struct Fake(pub Arc<Mutex<Inner>>);

impl Default for Fake {
    fn default() -> Fake {
        Fake::at_level(FeatureLevel::NEWEST)
    }
}

#[derive(Default)]
pub struct Inner {
    pub requests: Vec<(Request, Duration)>,
    responses: VecDeque<Result<Response, BackendError>>,
    metadata: Metadata,
    /// The cluster does not exist yet, as during a restore.
    pub is_forming: bool,
    /// Delays each response.
    pub delay: Option<Duration>,
    pub not_ready: bool,
    /// No read gets a turn.
    pub is_shedding: bool,
    pub turns: Vec<Work>,
    /// Groups that every list and stream names.
    pub shown: &'static [&'static str],
    /// The lag of every group.
    pub lag: Option<GroupLag>,
    /// The routes of every group, and the queries for them.
    pub routes: Routes,
    pub routes_queries: Vec<RoutesQuery>,
    pub read_budget: ReadBudget,
    /// The estimated size of every read of a group, except of the group "small".
    pub read_size: usize,
}
impl Fake {
    /// Only a test of an old feature level or of an upgrade needs this.
    pub fn at_level(feature_level: FeatureLevel) -> Fake {
        let metadata = Metadata { feature_level, ..Metadata::default() };
        Fake(Arc::new(Mutex::new(Inner { metadata, ..Inner::default() })))
    }
    /// Adds a response.
    pub fn respond(self, response: Result<Response, BackendError>) -> Fake {
        self.0.lock().unwrap().responses.push_back(response);
        self
    }
    /// The last request and its time limit.
    pub fn last_request(&self) -> (Request, Duration) {
        self.0.lock().unwrap().requests.last().expect("a request").clone()
    }
}
impl Backend for Fake {
    async fn admit(&self, work: Work, _: Line) -> Result<Permit, BackendError> {
        self.0.lock().unwrap().turns.push(work);
        let reason = "no turn".into();
        let refusal = BackendError::Overloaded { reason, leader_http: None, retry_after_ms: 1 };
        if self.0.lock().unwrap().is_shedding { Err(refusal) } else { Ok(Permit::default()) }
    }
    async fn request(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, BackendError> {
        self.0.lock().unwrap().requests.push((request, deadline));
        let delay = self.0.lock().unwrap().delay;
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let mut i = self.0.lock().unwrap();
        i.responses.pop_front().unwrap_or_else(|| {
            Err(BackendError::Group(GroupError::Unavailable {
                reason: "the fake has no response".into(),
            }))
        })
    }
    fn watch_poll(&self, _: &GroupId, _: &MemberId) -> Option<(PollId, baton_node::OnAbort)> {
        None
    }
    async fn change_metadata(
        &self,
        command: MetaCommand,
        _: Option<ChangeTicket>,
    ) -> Result<u64, BackendError> {
        self.0.lock().unwrap().metadata.apply(&command).map_err(BackendError::Meta)
    }
    async fn metadata_ticket(&self, _: TicketOrder) -> Result<ChangeTicket, BackendError> {
        Ok(ChangeTicket { term: 1, number: 2 })
    }
    fn metadata(&self) -> Arc<Metadata> {
        let i = self.0.lock().unwrap();
        let (cluster_id, shards) = if i.is_forming { (0, 0) } else { (CLUSTER, 8) };
        Arc::new(Metadata { cluster_id, shards, ..i.metadata.clone() })
    }
    async fn fresh_metadata(&self) -> Result<Arc<Metadata>, BackendError> {
        Ok(self.metadata())
    }
    async fn shard_state(&self, shard: u16) -> Result<ShardState, BackendError> {
        let mut state = ShardState { last_token: 70, ..ShardState::default() };
        let mut g = Group::new();
        g.epoch = 9;
        let offset = |partition: i32| CommittedOffset {
            offset: partition.into(),
            metadata: "".into(),
            leader_epoch: None,
            committed_at_ms: 0,
            time_ms: 0,
            topic_id: 1,
            token: FencingToken(3),
            seq: 0,
        };
        (0..1_500).for_each(|p| {
            g.offsets.insert(Partition::new("t", p), offset(p));
        });
        state.groups.insert(format!("g{shard}").as_str().into(), Arc::new(g));
        Ok(state)
    }
    fn lacks_quorum(&self, _: &baton_node::Replicas) -> bool {
        false
    }
    fn read_budget(&self) -> ReadBudget {
        self.0.lock().unwrap().read_budget.clone()
    }
    async fn read_size(&self, group: &str, _: GroupRead) -> usize {
        if group == "small" { 0 } else { self.0.lock().unwrap().read_size }
    }
    fn estimated_groups(&self) -> usize {
        self.0.lock().unwrap().read_size
    }
    fn state_bytes(&self) -> usize {
        self.0.lock().unwrap().read_size
    }
    async fn list_groups(&self, page: GroupPage) -> Result<GroupList, BackendError> {
        let g = |name: &str, state| GroupItem {
            group: name.into(),
            classic: false,
            clients: None,
            protocol_type: (name == "c1").then(|| "streams".into()),
            state,
            members: 2,
            revision: 9,
            partitions: Some(6),
            unowned: Some(1),
            problem: Some(("no member gets 1 partition".into(), None)),
            lacks_quorum: name == "a",
            state_bytes: None,
        };
        let shown = self.0.lock().unwrap().shown;
        let mut groups = vec![
            g("b", GroupState::Stable),
            g("a", GroupState::Empty),
            g("c1", GroupState::Stable),
        ];
        groups.extend(shown.iter().map(|name| g(name, GroupState::Stable)));
        groups.retain(|g| page.includes(&g.group, g.state, g.classic));
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(GroupList { groups, as_of_index: Some(4) })
    }
    async fn search_keys(&self, search: KeySearch) -> FoundKeys {
        let (shown, prefixes) = (self.0.lock().unwrap().shown, search.group_prefixes);
        let groups = shown
            .iter()
            .filter(|g| prefixes.is_empty() || prefixes.iter().any(|p| g.starts_with(p)));
        FoundKeys { keys: groups.map(|g| ("acme".into(), (*g).into())).collect(), has_more: false }
    }
    async fn routes(&self, query: RoutesQuery) -> Result<Option<Routes>, BackendError> {
        if query.since == Some(NO_NEWS) {
            self.0.lock().unwrap().routes_queries.push(query);
            return std::future::pending().await;
        }
        let mut i = self.0.lock().unwrap();
        let is_large = i.read_size > 0 && matches!(query.selection, Selection::Topic(_));
        let found = (!is_large || !query.only_if_small).then(|| i.routes.clone());
        i.routes_queries.push(query);
        Ok(found)
    }
    async fn group_lag(&self, _: GroupId) -> Result<Option<GroupLag>, BackendError> {
        Ok(self.0.lock().unwrap().lag.clone())
    }
    async fn lag_totals(&self, _: Option<TopicName>) -> GroupTotals {
        let total = |group: &&str| GroupTotal {
            group: (*group).into(),
            members: 1,
            is_kafka: true,
            total: Default::default(),
            age_ms: None,
            problem: None,
        };
        let groups = self.0.lock().unwrap().shown.iter().map(total).collect();
        GroupTotals { groups, ..GroupTotals::default() }
    }
    async fn upstream_has_group(&self, group: GroupId) -> bool {
        group.as_str() == "only-in-kafka"
    }
    async fn end_offsets(&self, _: TopicName) -> Option<TopicOffsets> {
        None
    }
    fn events(
        &self,
        group: Option<GroupId>,
        since: Option<String>,
    ) -> impl Stream<Item = (Event, String)> + Send + use<> {
        let record = HistoryRecord {
            is_shortened: false,
            revision: 3,
            at_ms: 4,
            kind: baton_coordinator::types::history_kind::HistoryKind::Joined,
            cause: "m joined".into(),
            member: Some("m".into()),
            moved: vec![],
            took_ms: None,
            keys: vec![],
            planned: Default::default(),
        };
        // Only the stream of a single group is endless.
        let rest = stream::pending().take(usize::from(group.is_some()));
        let group = group.unwrap_or("a".into());
        let mut events = vec![
            Event::Change(group.clone(), record.clone()),
            Event::GroupDeleted(group),
            Event::Reset,
            Event::Idle,
        ];
        let shown = self.0.lock().unwrap().shown;
        for group in shown.iter().copied().map(GroupId::from) {
            let prefixes = vec![group.to_string()];
            let page = GroupPage { after: None, prefixes, state: None, classic: None, limit: 9 };
            let all = self.list_groups(page).now_or_never().unwrap().unwrap().groups;
            events.extend(all.into_iter().filter(|item| item.group == group).map(Event::Group));
            events.push(Event::Change(group.clone(), record.clone()));
            events.extend([Event::GroupDeleted(group), Event::Cluster(self.cluster().into())]);
        }
        let after = since.unwrap_or("start".into());
        let numbered = (1..).zip(events).map(move |(n, event)| (event, format!("{after}+{n}")));
        stream::iter(numbered.collect::<Vec<_>>()).chain(rest)
    }
    async fn change_nodes(
        &self,
        change: NodeChange,
    ) -> Result<Result<NodeChangeStatus, String>, BackendError> {
        Ok(match change {
            NodeChange { add: None, remove: Some(1) } => Err("the last node".into()),
            _ => Ok(NodeChangeStatus { done: true, detail: format!("{change:?}") }),
        })
    }
    async fn set_draining(&self, node: u64, _: bool) -> Result<Result<(), String>, BackendError> {
        Ok(if node == 1 { Ok(()) } else { Err(format!("node {node} is not in the cluster")) })
    }
    fn outages(&self, _: &GroupId) -> Vec<baton_api_types::Outage> {
        vec![baton_api_types::Outage { from_ms: 1_000, until_ms: Some(9_000) }]
    }
    fn cluster(&self) -> ClusterView {
        let node =
            NodeView { node_id: 1, http: Some("127.0.0.1:7001".into()), ..Default::default() };
        let problem = |g: &&str| ClusterProblem {
            group: Some(g.to_string()),
            text: "stuck".into(),
            topics: vec![],
        };
        let problems = self.0.lock().unwrap().shown.iter().map(problem).collect();
        ClusterView { node_id: 1, nodes: vec![node], problems, ..Default::default() }
    }
    fn leader_http(&self, group: Option<&GroupId>) -> Option<String> {
        Some(group.map_or("meta:1".into(), |g| format!("{g}:2")))
    }
    fn ready(&self) -> Result<(), String> {
        if self.0.lock().unwrap().not_ready { Err("no leader yet".into()) } else { Ok(()) }
    }
    fn register_metrics(&self, registry: &mut Registry) {
        registry.register("baton_fake", "A metric of the node", ConstGauge::new(3));
    }
}

/// Serves the API of `fake` on a free port.
pub async fn start(fake: &Fake) -> SocketAddr {
    start_router(router(fake.clone())).await
}
pub async fn start_router(router: axum::Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, router, std::future::pending()));
    at
}

pub struct Reply {
    pub status: u16,
    head: String,
    pub body: String,
}
impl Reply {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.body))
    }
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(": "))
    }
    /// Reads a problem document and checks what all of them have in common.
    pub fn problem(&self, code: &str) -> Problem {
        let p: Problem = serde_json::from_str(&self.body)
            .unwrap_or_else(|e| panic!("{e}: {} {}", self.status, self.body));
        assert_eq!((p.code.as_str(), p.status), (code, self.status), "{p:?}");
        assert_eq!(self.header("content-type"), Some("application/problem+json"));
        assert!(self.status == 503 || self.header("x-baton-leader").is_some(), "{}", self.head);
        assert!(!p.detail.is_empty() && !p.action.is_empty());
        assert_eq!(self.header("retry-after").is_some(), p.retry_after_ms.is_some());
        p
    }
}

/// Sends raw bytes. The write may fail: the server can respond and close the connection before it
/// has read all headers.
pub async fn raw(at: SocketAddr, text: &[u8]) -> Reply {
    send(TcpStream::connect(at).await.unwrap(), text, false).await
}
async fn send(mut s: impl Connection, text: &[u8], must_send_all: bool) -> Reply {
    let sent = s.write_all(text).await.and(s.flush().await);
    if must_send_all {
        sent.expect("the server reads the whole body");
    }
    let mut all = vec![];
    let _ = tokio::time::timeout(PATIENCE, s.read_to_end(&mut all)).await.expect("a response");
    let all = String::from_utf8(all).unwrap();
    let (head, body) =
        all.split_once("\r\n\r\n").unwrap_or_else(|| panic!("incomplete response: {all:?}"));
    Reply { status: head[9..12].parse().unwrap(), head: head.into(), body: body.into() }
}
pub async fn call(at: SocketAddr, method: &str, path: &str, body: &str) -> Reply {
    call_with(at, method, path, "", body).await
}
/// Sends a request with additional headers, each followed by a line break.
pub async fn call_with(
    at: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Reply {
    call_over(TcpStream::connect(at).await.unwrap(), method, path, headers, body).await
}
pub async fn call_over(
    connection: impl Connection,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Reply {
    send(
        connection,
        format!(
            "{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\
             content-length: {}\r\n\r\n{body}",
            body.len()
        )
        .as_bytes(),
        true,
    )
    .await
}

pub const HEARTBEAT: &str = "/v1/groups/g/members/m/heartbeat";
/// The body of a join.
pub fn heartbeat() -> Value {
    json!({
        "member_epoch":0,
        "incarnation":hex128(7),
        "subscribed_topics":["t"],
        "owned":[{"topic":"t","partitions":[3,0]}],
        "assignment_revision":17,
        "wait_ms":400,
        "timeout_ms":3000
    })
}
/// The response of the node to a heartbeat.
pub fn heartbeat_view() -> HeartbeatView {
    HeartbeatView {
        member: "m".into(),
        values: Default::default(),
        accepts_differences: false,
        granted: None,
        assignment_count: None,
        member_epoch: 7,
        group_epoch: 8,
        member_state: MemberState::UnreleasedPartitions,
        heartbeat_interval_ms: 1000,
        session_timeout_ms: 15000,
        lease_ms: 12750,
        assignment_revision: AssignmentRevision(18),
        pending_revocation: [Partition::new("t", 3)].into(),
        taken: Default::default(),
        assignment: Some(
            [
                (Partition::new("t", 0), FencingToken(5)),
                (Partition::new("t", 1), FencingToken(6)),
                (Partition::new("u", 0), FencingToken(7)),
            ]
            .into(),
        ),
        topic_ids: [("t".into(), 1), ("u".into(), 2)].into(),
        waited_at_most_ms: 400,
        notices: vec![Notice::RevocationUnconfirmed {
            partitions: 1,
            revision: AssignmentRevision(18),
        }],
        accepts_statements: false,
        keys: Default::default(),
        upcoming: Default::default(),
        accepts_load: Default::default(),
        accepts_stalled: false,
        withheld: None,
    }
}
