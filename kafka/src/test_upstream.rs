//! The upstream of all tests in this crate: one broker with one group, in the process of the test.

mod create_topics;
mod group;

pub use create_topics::FORBIDDEN;
pub use group::FakeGroup;

use crate::{
    codec::{Message, RequestHeader, api, messages::*, write_response_header},
    error_codes::*,
    frames::{ConnectionError, FRAME_MAX, FrameReader, with_length},
};
use baton_security::{BoxStream, Credentials, Mechanism, NodeTls, scram_server_response};
use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncWriteExt, split},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::sleep,
};

/// Clients may read it. Its id is 7.
pub const TOPIC: &str = "orders";
/// Clients may only describe it. Its id is 8.
pub const SECRET_TOPIC: &str = "salaries";
/// Clients may not even describe it. Its id is 10.
pub const HIDDEN_TOPIC: &str = "bonuses";
/// Clients may not use this group, nor the transactional id of this name.
pub const SECRET_GROUP: &str = "secret";
/// The broker takes a second to authenticate this user.
pub const SLOW_USER: &str = "slow";
/// The password of every user.
pub const PASSWORD: &str = "right";

/// A broker with the id 1. Requests of other kinds than here end their connection.
#[derive(Default)]
pub struct FakeUpstream {
    pub port: u16,
    tls: Option<NodeTls>,
    group: Mutex<FakeGroup>,
    /// The frames of all Produce requests.
    pub produced: Mutex<Vec<Vec<u8>>>,
    /// How many connections were opened.
    pub connections: AtomicUsize,
    /// How many requests it has answered.
    pub requests: AtomicUsize,
    /// The APIs and versions of an older Kafka. Requests that are not in [`messages`] are answered
    /// with their own content. Empty: those of [`versions`].
    pub offered: Mutex<Vec<(i16, i16, i16)>>,
    /// How often all connections were closed.
    closed: watch::Sender<u32>,
    /// Answers nothing, and keeps its connections.
    pub is_hung: AtomicBool,
    /// Does not accept the password of this user any more.
    pub refused_user: Mutex<Option<String>>,
    /// Topics that were created later.
    pub created: Mutex<Vec<String>>,
    /// Another broker creates topics.
    pub is_not_controller: AtomicBool,
}

impl FakeUpstream {
    /// Starts a broker, with a certificate or without TLS. It ends with the task.
    pub async fn start(tls: Option<NodeTls>) -> (Arc<Self>, JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let upstream = Arc::new(Self { port, tls, ..Default::default() });
        let served = upstream.clone();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let upstream = served.clone();
                connections.spawn(async move { drop(upstream.accept(stream).await) });
            }
        });
        (upstream, task)
    }

    pub fn group(&self) -> MutexGuard<'_, FakeGroup> {
        self.group.lock().expect("no panic")
    }

    /// Closes the connections that wait for a request, like Kafka after some time.
    pub fn close_connections(&self) {
        self.closed.send_modify(|n| *n += 1);
    }

    async fn accept(&self, stream: TcpStream) -> Result<(), ConnectionError> {
        self.connections.fetch_add(1, Relaxed);
        match &self.tls {
            None => self.serve(Box::new(stream)).await,
            Some(tls) => self.serve(Box::new(tls.accept(stream).await?.0)).await,
        }
    }

    async fn serve(&self, stream: BoxStream) -> Result<(), ConnectionError> {
        let (reader, mut writer) = split(stream);
        let mut reader = FrameReader::new(reader);
        let mut closed = self.closed.subscribe();
        let refused_user = self.refused_user.lock().expect("no panic").clone();
        let mut login = Login { refused_user, ..Default::default() };
        loop {
            let frame = tokio::select! {
                frame = reader.frame(FRAME_MAX) => frame?,
                _ = closed.changed() => return Ok(()),
            };
            while self.is_hung.load(Relaxed) {
                sleep(Duration::from_millis(10)).await;
            }
            if login.sends_tokens {
                let Some(token) = login.accept(frame) else { return Ok(()) };
                login.sends_tokens = !(token.is_empty() || token.starts_with(b"v="));
                writer.write_all(&with_length(|out| out.extend(token))).await?;
                writer.flush().await?;
                continue;
            }
            let key = i16::from_be_bytes([frame[0], frame[1]]);
            let (header, body) = RequestHeader::read(&frame, first_flexible(key))?;
            let version = header.version;
            let response = match key {
                _ if is_old(key, version) => {
                    self.produced.lock().expect("no panic").push(frame.clone());
                    if key == api::PRODUCE && body.starts_with(&[0, 0]) {
                        continue;
                    }
                    body.to_vec()
                }
                api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE => {
                    if String::from_utf8_lossy(body).contains(&format!("\0{SLOW_USER}\0")) {
                        sleep(Duration::from_secs(1)).await;
                    }
                    login.respond(key, version, body)?
                }
                api::PRODUCE => {
                    self.produced.lock().expect("no panic").push(frame.clone());
                    let acks = ProduceRequest::decode(body, version)?.acks;
                    if acks == 0 {
                        continue;
                    }
                    sleep(Duration::from_millis(20)).await;
                    encode(
                        ProduceResponse { throttle_time_ms: acks.into(), ..Default::default() },
                        version,
                    )
                }
                _ => match self.respond(key, version, body)? {
                    Some(response) => response,
                    None => return Ok(()),
                },
            };
            while self.group().delays(key) {
                sleep(Duration::from_millis(10)).await;
            }
            let response = with_length(|out| {
                let flexible = first_flexible(key);
                write_response_header(key, version, flexible, header.correlation_id, out);
                out.extend(response);
            });
            writer.write_all(&response).await?;
            writer.flush().await?;
        }
    }

    /// This broker coordinates every group.
    fn find(&self, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
        let (host, port) = (String::from("127.0.0.1"), self.port.into());
        let found = |key| FindCoordinatorResponseCoordinator {
            key,
            node_id: 1,
            host: host.clone(),
            port,
            ..Default::default()
        };
        let coordinators = request.coordinator_keys.into_iter().map(found).collect();
        FindCoordinatorResponse { node_id: 1, host, port, coordinators, ..Default::default() }
    }

    /// The response, or `None` to close the connection.
    fn respond(
        &self,
        key: i16,
        version: i16,
        body: &[u8],
    ) -> Result<Option<Vec<u8>>, ConnectionError> {
        let mut group = self.group();
        // The answer to a member that is not in the group, or to a user without the right.
        let code = |name: &str| {
            if name == SECRET_GROUP { GROUP_AUTHORIZATION_FAILED } else { UNKNOWN_MEMBER_ID }
        };
        self.requests.fetch_add(1, Relaxed);
        Ok(Some(match key {
            api::API_VERSIONS => encode(versions(&self.offered.lock().expect("no panic")), version),
            api::METADATA => encode(self.metadata(&Message::decode(body, version)?), version),
            api::FETCH => encode(records(FetchRequest::decode(body, version)?.max_bytes), version),
            api::FIND_COORDINATOR => encode(self.find(Message::decode(body, version)?), version),
            api::JOIN_GROUP => encode(group.join(&Message::decode(body, version)?), version),
            api::SYNC_GROUP => encode(SyncGroupResponse::default(), version),
            api::LEAVE_GROUP => {
                let members = LeaveGroupRequest::decode(body, version)?.members;
                group.consumers.retain(|id| members.iter().all(|m| m.member_id != *id));
                group.lock_owner.take_if(|id| members.iter().any(|m| m.member_id == *id));
                encode(LeaveGroupResponse::default(), version)
            }
            api::HEARTBEAT => {
                let request = HeartbeatRequest::decode(body, version)?;
                let is_member = group.consumers.contains(&request.member_id)
                    || group.lock_owner.as_ref() == Some(&request.member_id);
                let error_code = if is_member { NONE } else { code(&request.group_id) };
                encode(HeartbeatResponse { error_code, ..Default::default() }, version)
            }
            api::OFFSET_DELETE => {
                encode(group.delete_offsets(Message::decode(body, version)?), version)
            }
            api::DELETE_GROUPS => encode(group::refuse_deletion(), version),
            api::LIST_GROUPS => encode(ListGroupsResponse::default(), version),
            api::END_TXN => encode(EndTxnResponse::default(), version),
            api::DESCRIBE_GROUPS => {
                let asked = DescribeGroupsRequest::decode(body, version)?.groups;
                encode(group.describe(&asked), version)
            }
            api::OFFSET_COMMIT => {
                let request = OffsetCommitRequest::decode(body, version)?;
                if std::mem::take(&mut group.delays_next_commit) {
                    group.delayed = Some(request);
                    return Ok(None);
                }
                encode(group.commit(&request), version)
            }
            api::OFFSET_FETCH => encode(group.fetch(Message::decode(body, version)?), version),
            api::DESCRIBE_CONFIGS if !group.settings.is_empty() => {
                encode(group.describe_settings(), version)
            }
            api::SHARE_GROUP_HEARTBEAT => encode(share(Message::decode(body, version)?), version),
            api::CREATE_TOPICS if self.offered.lock().expect("no panic").is_empty() => {
                encode(self.create_topics(Message::decode(body, version)?), version)
            }
            api::DESCRIBE_CLUSTER => {
                DescribeClusterRequest::decode(body, version)?;
                encode(DescribeClusterResponse::default(), version)
            }
            _ if !self.offered.lock().expect("no panic").is_empty() => body.to_vec(),
            _ => return Ok(None),
        }))
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let topic = |name: &str, topic_id, operations| MetadataResponseTopic {
            name: Some(name.into()),
            topic_id,
            topic_authorized_operations: operations,
            ..Default::default()
        };
        let hidden = topic(HIDDEN_TOPIC, 10, 0);
        let mut topics = vec![topic(TOPIC, 7, 1 << 3), topic(SECRET_TOPIC, 8, 1 << 8), hidden];
        topics.extend(self.created.lock().expect("no panic").iter().map(|t| topic(t, 11, 1 << 3)));
        if let Some(asked) = &request.topics {
            // Only Baton asks for all topics, and sees the hidden one.
            topics[2].error_code = TOPIC_AUTHORIZATION_FAILED;
            let all = std::mem::take(&mut topics);
            topics.extend(asked.iter().map(|a| {
                let unknown = MetadataResponseTopic {
                    error_code: UNKNOWN_TOPIC_OR_PARTITION,
                    name: a.name.clone(),
                    ..Default::default()
                };
                let is_asked = |t: &&MetadataResponseTopic| match a.name {
                    Some(_) => t.name == a.name,
                    None => t.topic_id == a.topic_id,
                };
                all.iter().find(is_asked).cloned().unwrap_or(unknown)
            }));
        }
        let (host, port) = ("127.0.0.1".into(), self.port.into());
        MetadataResponse {
            brokers: vec![MetadataResponseBroker { node_id: 1, host, port, rack: None }],
            cluster_id: Some("upstream".into()),
            topics,
            ..Default::default()
        }
    }
}

/// Three partitions with this number of bytes each.
pub fn records(bytes: i32) -> FetchResponse {
    let partition = |partition_index| FetchResponsePartitionData {
        partition_index,
        records: Some((0..bytes).map(|n| (n % 251) as u8).collect()),
        ..Default::default()
    };
    let partitions = [1, 2, 3].map(partition).into();
    let topic = FetchResponseFetchableTopicResponse { partitions, ..Default::default() };
    FetchResponse { responses: vec![topic], ..Default::default() }
}

/// Whether the table of messages lacks this version of Produce or Fetch.
fn is_old(key: i16, version: i16) -> bool {
    (key == api::PRODUCE && !ProduceRequest::VERSIONS.contains(&version))
        || (key == api::FETCH && !FetchRequest::VERSIONS.contains(&version))
}

fn share(request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
    let member_id = Some(request.member_id);
    ShareGroupHeartbeatResponse { member_id, member_epoch: 7, ..Default::default() }
}

fn versions(offered: &[(i16, i16, i16)]) -> ApiVersionsResponse {
    let key = |(api_key, min_version, max_version)| ApiVersionsResponseApiVersion {
        api_key,
        min_version,
        max_version,
    };
    let keys = [(0, 3, 11), (1, 4, 16), (3, 0, 12), (10, 0, 4), (11, 0, 9), (18, 0, 3), (67, 0, 0)];
    let keys = if offered.is_empty() { &keys } else { offered };
    ApiVersionsResponse { api_keys: keys.iter().copied().map(key).collect(), ..Default::default() }
}

fn encode<M: Message>(message: M, version: i16) -> Vec<u8> {
    let mut out = Vec::new();
    message.encode(version, &mut out);
    out
}

/// The authentication on one connection, with PLAIN or SCRAM-SHA-256.
#[derive(Default)]
struct Login {
    /// The next message has no header.
    sends_tokens: bool,
    refused_user: Option<String>,
    mechanism: String,
    /// The first message of SCRAM and its response.
    scram: Option<(Vec<u8>, Vec<u8>)>,
}

impl Login {
    fn respond(&mut self, key: i16, version: i16, body: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        if key == api::SASL_HANDSHAKE {
            self.mechanism = SaslHandshakeRequest::decode(body, version)?.mechanism;
            let mechanisms = ["PLAIN", "SCRAM-SHA-256"].map(String::from);
            let error_code = if mechanisms.contains(&self.mechanism) { 0 } else { 33 };
            self.sends_tokens = version == 0;
            let response = SaslHandshakeResponse { error_code, mechanisms: mechanisms.into() };
            return Ok(encode(response, version));
        }
        let accepted = self.accept(SaslAuthenticateRequest::decode(body, version)?.auth_bytes);
        let response = SaslAuthenticateResponse {
            error_code: if accepted.is_some() { 0 } else { 58 },
            error_message: accepted.is_none().then(|| "Authentication failed".into()),
            auth_bytes: accepted.unwrap_or_default(),
            ..Default::default()
        };
        Ok(encode(response, version))
    }

    /// The answer to a message. `None`: the password is wrong.
    fn accept(&mut self, message: Vec<u8>) -> Option<Vec<u8>> {
        match (&*self.mechanism, self.scram.take()) {
            ("PLAIN", _) => {
                let text = String::from_utf8_lossy(&message);
                let user = text.split('\0').nth(1).map(String::from);
                let is_refused =
                    user == self.refused_user || !text.ends_with(&format!("\0{PASSWORD}"));
                (!is_refused).then(Vec::new)
            }
            (_, None) => {
                let first = String::from_utf8_lossy(&message).into_owned();
                let nonce = first.split_once(",r=")?.1;
                let response = format!("r={nonce}x,s=c2FsdA==,i=4096").into_bytes();
                self.scram = Some((message, response.clone()));
                Some(response)
            }
            (_, Some((first, response))) => {
                let text = String::from_utf8_lossy(&first).into_owned();
                let user = text.split(',').find_map(|f| f.strip_prefix("n="))?;
                let account = Credentials {
                    mechanism: Mechanism::ScramSha256,
                    user: user.replace("=2C", ","),
                    password: PASSWORD.into(),
                };
                scram_server_response(&account, (&first, &response, &message))
            }
        }
    }
}
