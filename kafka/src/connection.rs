//! One connection of a client.
//!
//! Two futures share it. [`Requests`] reads requests: it answers them, or passes them to the
//! upstream. [`respond`] sends the responses in the order of the requests.

mod anonymous;
mod buffered;
mod commits;
mod configs;
mod coordinators;
mod hidden;
mod internal_topics;
mod old_versions;
mod operations;
mod passed;
mod reads;
mod replicas;
mod responses;
mod rights;
mod shown_topics;
mod unenforced;
mod upstream_requests;
mod waiting;

pub use old_versions::WITH_OLD_VERSIONS;
use responses::{Pending, respond};
use rights::Rights;

use crate::{
    codec::{
        DecodeError, Message, RequestHeader, api, encode,
        messages::{
            ApiVersionsRequest, DescribeLogDirsResponse,
            DescribeLogDirsResponseDescribeLogDirsResult, ListTransactionsResponse,
            MetadataRequest, MetadataResponse, first_flexible,
        },
        write_response_header,
    },
    entry::Entry,
    frames::{BUFFERED_FRAME_MAX, ConnectionError, FRAME_MAX, FrameReader, with_length},
    gateway::Gateway,
    groups::{GroupRequest, Heartbeats},
    metadata,
    sasl::Authentication,
    splice,
    upstream::Access,
    versions,
};
use baton_security::{BoxStream, Claim};
use std::{
    any::Any,
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::IpAddr,
    os::fd::RawFd,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, WriteHalf},
    sync::mpsc::{Sender, channel},
    time::timeout,
};

/// Responses that a connection may owe.
const PENDING_MAX: usize = 64;
/// After this many bytes of Baton's own responses, the next request waits until they are written.
const UNFLUSHED_MAX: usize = 16 << 10;
/// Largest frame before authentication, as Kafka's default of `sasl.server.max.receive.size`.
const FIRST_FRAME_MAX: usize = 512 << 10;
/// Time limit for the first request and for authentication.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// As Kafka's default of `connections.max.idle.ms`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const NO_LIMIT: Duration = Duration::from_secs(1 << 32);

/// What both futures know.
struct Session<'a> {
    gateway: &'a Gateway,
    client_host: IpAddr,
    /// The upstream broker of this listener. `None`: the listener of the node.
    broker: Option<i32>,
    entry: Entry,
    opened: Instant,
    authentication: Mutex<Authentication>,
    heartbeats: Arc<Heartbeats>,
    /// The topics that the upstream has described to this client.
    shown_topics: Mutex<BTreeSet<String>>,
    /// The socket of a client without TLS.
    socket: Option<RawFd>,
    /// The upstream has closed the connection of this client.
    upstream_has_ended: AtomicBool,
    /// Then the connection of the client has to end too. At the listener of the node it goes on,
    /// because members use it.
    ends_with_upstream: AtomicBool,
}
impl Session<'_> {
    fn authentication(&self) -> MutexGuard<'_, Authentication> {
        self.authentication.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn is_authenticated(&self) -> bool {
        self.gateway.config.upstream.credentials.is_none() || self.authentication().is_complete
    }
}

/// Serves a connection until one side closes it.
pub async fn serve<S: AsyncRead + AsyncWrite + Unpin + Any>(
    gateway: &Gateway,
    stream: S,
    client_host: IpAddr,
    entry: impl Into<Entry>,
) -> Result<(), ConnectionError> {
    let (entry, socket) = (entry.into(), splice::socket(&stream));
    let broker = entry.broker;
    let authentication = Mutex::new(Authentication::with_account(entry.account.clone()));
    let session = Session {
        gateway,
        client_host,
        broker,
        entry,
        opened: Instant::now(),
        authentication,
        heartbeats: Arc::default(),
        shown_topics: Mutex::default(),
        socket,
        upstream_has_ended: AtomicBool::new(false),
        ends_with_upstream: AtomicBool::new(broker.is_some()),
    };
    let (reader, writer) = tokio::io::split(stream);
    let (pending, queue) = channel(PENDING_MAX);
    let client = FrameReader::new(reader);
    let mut requests = Requests {
        session: &session,
        client,
        pending,
        upstream: None,
        rights: Rights::new(),
        claim: None,
        unflushed: 0,
        is_sending_offsets: false,
    };
    let end = tokio::select! { biased;
        end = requests.run() => end,
        end = respond(&session, queue, writer) => end,
        () = gateway.close_connections.notified() => Ok(()),
    };
    if requests.client.has_ended {
        gateway.groups.connection_ended(&session.heartbeats, broker);
    }
    end
}

/// The first fields of a request, which has at least four bytes.
fn key_and_version(frame: &[u8]) -> (i16, i16) {
    (i16::from_be_bytes([frame[0], frame[1]]), i16::from_be_bytes([frame[2], frame[3]]))
}

/// A node's log directories. Clients would take an empty list for a lack of rights.
fn empty_log_dirs() -> DescribeLogDirsResponse {
    let none = DescribeLogDirsResponseDescribeLogDirsResult {
        log_dir: "none".into(),
        ..Default::default()
    };
    DescribeLogDirsResponse { results: vec![none], ..Default::default() }
}

struct Requests<'a, R> {
    session: &'a Session<'a>,
    client: FrameReader<R>,
    pending: Sender<Pending>,
    /// Opened by the first request that is passed.
    upstream: Option<WriteHalf<BoxStream>>,
    rights: Rights,
    /// The current request's part of the request budget.
    claim: Option<Claim>,
    /// Bytes of Baton's own responses since the last `flush_responses`.
    unflushed: usize,
    /// The client may be librdkafka, between AddOffsetsToTxn and EndTxn.
    is_sending_offsets: bool,
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    async fn run(&mut self) -> Result<(), ConnectionError> {
        let login_end = Instant::now() + LOGIN_TIMEOUT;
        let mut is_first = true;
        loop {
            let was_authenticated = self.session.is_authenticated() && !is_first;
            let limit = match was_authenticated {
                // The broker ends the connection.
                true if self.session.broker.is_some() && self.upstream.is_some() => NO_LIMIT,
                true => IDLE_TIMEOUT,
                false => login_end.saturating_duration_since(Instant::now()),
            };
            match timeout(limit, self.next_request()).await {
                Ok(next) => {
                    let _busy = self.session.entry.busy();
                    match next? {
                        Some((length, key, version)) => self.handle(length, key, version).await?,
                        None => self.sasl_token().await?,
                    }
                    self.claim = None;
                    is_first = false;
                }
                // The upstream has accepted the client meanwhile.
                Err(_) if !was_authenticated && !is_first && self.session.is_authenticated() => {}
                Err(_) => return Err(ErrorKind::TimedOut.into()),
            }
        }
    }

    /// Length, API and version of the next request. Before authentication it has arrived as a
    /// whole. `None`: the next frame is a message of the authentication without a header.
    async fn next_request(&mut self) -> Result<Option<(usize, i16, i16)>, ConnectionError> {
        if self.unflushed > UNFLUSHED_MAX {
            self.flush_responses().await?;
        }
        self.client.peek(4).await?;
        if self.session.authentication().sends_tokens {
            return Ok(None);
        }
        // The upstream may have accepted the client only now.
        let is_authenticated = self.session.is_authenticated();
        let max = if is_authenticated { FRAME_MAX } else { FIRST_FRAME_MAX };
        let length = self.client.frame_length(max).await?;
        if length < 8 {
            return Err(ConnectionError::Refused("a request is shorter than its header".into()));
        }
        let known = if is_authenticated { 8 } else { length };
        let frame = self.peek_frame(known).await?;
        let (key, version) = key_and_version(frame);
        let may_come_first =
            matches!(key, api::API_VERSIONS | api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE);
        if !is_authenticated && !may_come_first {
            return Err(ConnectionError::Refused(format!(
                "API {key} was called before authentication"
            )));
        }
        Ok(Some((length, key, version)))
    }

    async fn handle(
        &mut self,
        length: usize,
        key: i16,
        version: i16,
    ) -> Result<(), ConnectionError> {
        let gateway = self.session.gateway;
        if self.session.hides_nodes(key, version) {
            self.note_client_id(length).await?;
        }
        if !gateway.coordinates_groups() && self.refuse_if_limited(length, key, version).await? {
            return Ok(());
        }
        if let Some(versions) = gateway.answered(key) {
            if old_versions::is_for_upstream(key, version) {
                return self.pass(length, key, version, true).await;
            }
            if !versions.contains(&version) && (key, version) != (api::OFFSET_COMMIT, 1) {
                return Err(DecodeError::Version(version).into());
            }
            let is_commit = key == api::OFFSET_COMMIT && versions.contains(&version);
            if is_commit && self.session.broker.is_none() {
                return self.commits(version).await;
            }
            return self.group_request().await;
        }
        if key == api::METADATA && self.session.broker.is_none() {
            self.probe_pipelining(length).await;
        }
        match key {
            api::API_VERSIONS => self.api_versions().await,
            api::FIND_COORDINATOR
                if gateway.coordinates_groups() || self.session.may_miss_move(version) =>
            {
                self.find_coordinator().await
            }
            api::METADATA if !self.reaches_upstream() => self.known_metadata().await,
            // Tools ask all brokers and add up the results.
            api::DESCRIBE_LOG_DIRS if self.session.broker.is_none() => {
                self.answer_fixed(empty_log_dirs()).await
            }
            api::LIST_TRANSACTIONS if self.session.broker.is_none() => {
                self.answer_fixed(ListTransactionsResponse::default()).await
            }
            api::DESCRIBE_CONFIGS | api::ALTER_CONFIGS | api::INCREMENTAL_ALTER_CONFIGS
                if self.session.broker.is_none() =>
            {
                self.group_request().await
            }
            api::ADD_OFFSETS_TO_TXN | api::ADD_PARTITIONS_TO_TXN | api::END_TXN => {
                self.pass(length, key, version, true).await?;
                self.wake_stuck_producer(key, version).await
            }
            api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE => self.sasl(length, key, version).await,
            api::PRODUCE => {
                let expects_response = self.expects_response(length, version).await?;
                self.pass(length, key, version, expects_response).await
            }
            api::CREATE_TOPICS | api::CREATE_PARTITIONS | api::ALTER_PARTITION_REASSIGNMENTS => {
                self.pass_replicas(length, key, version).await
            }
            _ if versions::is_passed(key) => self.pass(length, key, version, true).await,
            _ => Err(ConnectionError::Refused(format!("API {key} is not supported"))),
        }
    }

    async fn push(&mut self, pending: Pending) -> Result<(), ConnectionError> {
        let closed = |_| io::Error::from(ErrorKind::BrokenPipe).into();
        self.pending.send(pending).await.map_err(closed)
    }
    async fn answer<M: Message>(
        &mut self,
        header: &RequestHeader,
        response: &M,
    ) -> Result<(), ConnectionError> {
        if !M::VERSIONS.contains(&header.version) {
            return Err(DecodeError::Version(header.version).into());
        }
        let mut body = Vec::new();
        response.encode(header.version, &mut body);
        self.answer_with(header, M::FIRST_FLEXIBLE, &body).await
    }
    async fn answer_with(
        &mut self,
        header: &RequestHeader,
        first_flexible: i16,
        body: &[u8],
    ) -> Result<(), ConnectionError> {
        self.unflushed += body.len();
        self.push(Pending::Ready(with_length(|out| {
            let RequestHeader { key, version, correlation_id, .. } = *header;
            write_response_header(key, version, first_flexible, correlation_id, out);
            out.extend_from_slice(body);
        })))
        .await
    }

    /// Answers a request whose content does not matter.
    async fn answer_fixed<M: Message>(&mut self, response: M) -> Result<(), ConnectionError> {
        let frame = self.read_frame(BUFFERED_FRAME_MAX).await?;
        let (header, _) = RequestHeader::read(&frame, M::FIRST_FLEXIBLE)?;
        // The table lacks the first version of DescribeLogDirs. It has the form of the second one.
        let header = RequestHeader { version: header.version.max(*M::VERSIONS.start()), ..header };
        self.answer(&header, &response).await
    }

    /// Whether the upstream answers this client, even if it does not answer Baton.
    fn reaches_upstream(&self) -> bool {
        match self.session.gateway.upstream().access {
            Access::Away => false,
            Access::Closed => {
                self.upstream.is_some() && !self.session.upstream_has_ended.load(Relaxed)
            }
            Access::Refused | Access::Granted => true,
        }
    }

    /// Answers a Metadata request without the upstream.
    async fn known_metadata(&mut self) -> Result<(), ConnectionError> {
        let frame = self.read_frame(BUFFERED_FRAME_MAX).await?;
        let (header, body) = RequestHeader::read(&frame, MetadataRequest::FIRST_FLEXIBLE)?;
        let (gateway, version, body) = (self.session.gateway, header.version, body.to_vec());
        let answers = self.remembered_topics();
        let upstream = gateway.upstream();
        let brokers = self.session.brokers(header.key, version, &upstream).into_owned();
        let size = metadata::estimate_size(&body, version, &upstream)?;
        let respond = move || {
            let request = metadata::decode_request(&body, version)?;
            let response = metadata::respond(&request, &upstream, answers.as_ref())
                .ok_or_else(|| io::Error::other("the upstream is unreachable"))?;
            Ok(encode(&MetadataResponse { brokers, ..response }, version))
        };
        let (body, claim) = self.build_read(size, respond).await?;
        self.answer_read(&header, MetadataRequest::FIRST_FLEXIBLE, body, claim).await
    }

    async fn group_request(&mut self) -> Result<(), ConnectionError> {
        let mut frame = self.read_frame(BUFFERED_FRAME_MAX).await?;
        if key_and_version(&frame) == (api::OFFSET_COMMIT, 1) {
            frame = old_versions::upgrade_commit(&frame)?;
        }
        let (key, version) = key_and_version(&frame);
        let first_flexible = first_flexible(key);
        let (header, body) = RequestHeader::read(&frame, first_flexible)?;
        if self.session.broker.is_none()
            && let Some(response) =
                configs::of_node(key, version, body, &self.session.gateway.upstream())
        {
            return self.answer_with(&header, first_flexible, &response).await;
        }
        let gateway = self.session.gateway;
        if gateway.answered(key).is_none() || !configs::is_for_groups(key, version, body)? {
            if let Some(reason) = self.session.unenforced_limit()
                && configs::includes_groups(key, version, body)?
            {
                return Err(ConnectionError::Refused(reason));
            }
            return self.pass_buffered(&frame, Pending::Passed(key, version)).await;
        }
        let upstream_groups = match self.session.broker {
            Some(_) if key == api::LIST_GROUPS => self.upstream_groups(version, body).await?,
            _ => Vec::new(),
        };
        let request = GroupRequest { upstream_groups, ..self.authorize(&header, body).await? };
        let (response, claim) = self.build_response(request).await?;
        let response = self.add_upstream_configs(&header, body, response).await?;
        let response = self.list_at_brokers(&header, response).await?;
        let response = self.hide(&header, body, response).await?;
        let response = self.add_operations(&header, body, response).await?;
        let response = match key {
            api::STREAMS_GROUP_HEARTBEAT => {
                self.find_streams_topics(version, body, response).await?
            }
            _ => response,
        };
        self.answer_read(&header, first_flexible, response, claim).await
    }

    /// Finds out what the sender of a group request may not use.
    async fn authorize(
        &mut self,
        header: &RequestHeader,
        body: &[u8],
    ) -> Result<GroupRequest, ConnectionError> {
        let denied = self.denied(header.key, header.version, body).await?;
        self.session.heartbeats.note_backlog(self.client.buffered() > 0);
        Ok(GroupRequest {
            header: header.clone(),
            body: body.to_vec(),
            client_host: self.session.client_host,
            principal: self.session.authentication().principal.clone(),
            broker: self.session.broker,
            upstream_groups: Vec::new(),
            denied,
            heartbeats: self.session.heartbeats.clone(),
        })
    }

    async fn api_versions(&mut self) -> Result<(), ConnectionError> {
        let frame = self.read_frame(BUFFERED_FRAME_MAX).await?;
        let first_flexible = ApiVersionsRequest::FIRST_FLEXIBLE;
        // A future version may have another header, but the client must learn that it is not
        // supported.
        let (header, body) = match RequestHeader::read(&frame, first_flexible) {
            Ok((header, body)) => (header, body),
            Err(_) => (RequestHeader::read(&frame, i16::MAX)?.0, &[][..]),
        };
        if ApiVersionsRequest::VERSIONS.contains(&header.version)
            && let Ok(request) = ApiVersionsRequest::decode(body, header.version)
        {
            let client_id = header.client_id.as_deref().unwrap_or_default();
            self.session.heartbeats.set_client(&request.client_software_name, client_id);
        }
        let (gateway, broker) = (self.session.gateway, self.session.broker);
        let upstream = gateway.upstream();
        let offered = versions::response(upstream.versions(broker), gateway.groups.as_ref());
        let id = self.session.entry.id(&upstream, gateway.config.node, body, header.version);
        let cluster = upstream.metadata.cluster_id.as_deref();
        let (body, version) = versions::answer(offered, header.version, body, cluster, id);
        self.answer_with(&RequestHeader { version, ..header }, first_flexible, &body).await
    }

    /// Passes a message of the authentication that has no header.
    async fn sasl_token(&mut self) -> Result<(), ConnectionError> {
        let token = self.read_frame(FIRST_FRAME_MAX).await?;
        self.session.authentication().token(&token);
        self.pass_buffered(&token, Pending::SaslToken).await
    }

    async fn sasl(&mut self, length: usize, key: i16, version: i16) -> Result<(), ConnectionError> {
        if length > FIRST_FRAME_MAX {
            return Err(ConnectionError::Refused("a SASL request is too long".into()));
        }
        let frame = self.read_frame(FIRST_FRAME_MAX).await?;
        let (_, body) = RequestHeader::read(&frame, first_flexible(key))?;
        match key {
            api::SASL_HANDSHAKE => self.session.authentication().handshake(body, version),
            _ => self.session.authentication().request(body, version),
        }
        self.pass_buffered(&frame, Pending::Passed(key, version)).await
    }
}
