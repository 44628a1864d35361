//! Baton's own requests to the upstream.

use super::{
    addresses::{Addresses, PATIENCE},
    warnings,
};
use crate::{
    codec::{
        Message, Reader, Request, RequestHeader, Value,
        messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
        response_has_tags,
    },
    error_codes::NONE,
    frames::{ConnectionError, FRAME_MAX, FrameReader, with_length},
    splice,
};
use baton_security::{BoxStream, ClientTls, Credentials, Mechanism, Patience, Resolver, Scram};
use futures_util::FutureExt;
use std::{
    io::{self, ErrorKind},
    os::fd::RawFd,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncWriteExt, ReadHalf, WriteHalf},
    net::TcpStream,
    time::timeout,
};

/// Time limit for a connection, and for the TLS handshake. As Kafka's default of
/// `socket.connection.setup.timeout.ms`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a lookup before the last known address is used. Without TLS, nothing would show that
/// this address belongs to another broker by now.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(1);
/// Time limit for authentication.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The client id of Baton's own requests.
pub const CLIENT_ID: &str = "baton";

/// How Baton reaches the upstream.
#[derive(Clone, Debug, Default)]
pub struct UpstreamConfig {
    /// Addresses of some brokers. The others are found through them.
    pub bootstrap: Vec<String>,
    /// `None`: connections are not encrypted.
    pub tls: Option<Arc<ClientTls>>,
    /// Needed if the upstream demands authentication. Clients must then authenticate too.
    pub credentials: Option<Credentials>,
    /// The brokers that were found. Shared by everything that uses the upstream.
    pub addresses: Arc<Addresses>,
    pub resolver: Resolver,
}

impl UpstreamConfig {
    /// Opens a connection to `address`, a host and port. With TLS, the certificate of the broker
    /// must be valid for this host.
    pub async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let connect = async {
            let stream = self.connect_host(address).await?;
            stream.set_nodelay(true)?;
            let Some(tls) = &self.tls else { return Ok(Box::new(stream) as BoxStream) };
            let connected = timeout(CONNECT_TIMEOUT, tls.connect(stream, address)).await??;
            Ok(Box::new(connected) as BoxStream)
        };
        connect.await.map_err(|e: io::Error| {
            self.addresses.note(address, false);
            let remedy = match e.kind() {
                ErrorKind::InvalidData => "; check --upstream-ca, and that the port uses TLS",
                _ => "",
            };
            io::Error::new(e.kind(), format!("{address}: {e}{remedy}"))
        })
    }

    async fn connect_host(&self, address: &str) -> io::Result<TcpStream> {
        let patience = Patience { lookup: LOOKUP_PATIENCE, address: PATIENCE };
        let connected = timeout(CONNECT_TIMEOUT, self.resolver.connect(address, patience)).await;
        connected.map_err(|elapsed| self.resolver.explain(address, elapsed.into()))?
    }
}

/// A connection that sends one request at a time.
pub struct Client {
    reader: FrameReader<ReadHalf<BoxStream>>,
    writer: WriteHalf<BoxStream>,
    /// The socket of a connection without TLS.
    socket: Option<RawFd>,
    correlation_id: i32,
}

/// A connection for the requests of a client: both directions, and the socket if it has no TLS.
pub type ForClient = (FrameReader<ReadHalf<BoxStream>>, WriteHalf<BoxStream>, Option<RawFd>);

impl Client {
    /// Connects and authenticates.
    pub async fn connect(address: &str, config: &UpstreamConfig) -> Result<Self, ConnectionError> {
        let mut client = Self::open(address, config).await?;
        client.log_in(address, config).await?;
        Ok(client)
    }

    /// Connects only. Then the broker answers nothing but ApiVersions, if it demands authentication.
    pub async fn open(address: &str, config: &UpstreamConfig) -> Result<Self, ConnectionError> {
        Ok(Self::over(config.connect(address).await?))
    }

    /// Uses a connection that has been opened.
    pub fn over(stream: BoxStream) -> Self {
        let socket = splice::socket(&*stream);
        let (reader, writer) = tokio::io::split(stream);
        Self { reader: FrameReader::new(reader), writer, socket, correlation_id: 0 }
    }

    /// Opens a connection for a client. If its certificate has an account, Baton logs in with it.
    pub async fn open_for_client(
        address: &str,
        config: &UpstreamConfig,
        account: Option<&Credentials>,
    ) -> Result<ForClient, ConnectionError> {
        let mut client = Self::open(address, config).await?;
        if let Some(account) = account {
            client.log_in_as(address, account).await?;
        }
        Ok((client.reader, client.writer, client.socket))
    }

    /// Authenticates if the configuration has an account. It fails with
    /// [`ConnectionError::Refused`] if the broker does not accept the account.
    pub async fn log_in(
        &mut self,
        address: &str,
        config: &UpstreamConfig,
    ) -> Result<(), ConnectionError> {
        match &config.credentials {
            Some(credentials) => self.log_in_as(address, credentials).await,
            None => Ok(()),
        }
    }

    async fn log_in_as(
        &mut self,
        address: &str,
        credentials: &Credentials,
    ) -> Result<(), ConnectionError> {
        let result = timeout(LOGIN_TIMEOUT, self.authenticate(credentials)).await;
        result.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())).map_err(|e| match e {
            ConnectionError::Refused(reason) => {
                let user = &credentials.user;
                ConnectionError::Refused(format!("{address} refuses the user {user}: {reason}"))
            }
            e => e,
        })
    }

    /// Whether the broker has neither closed the connection nor sent anything unasked.
    pub fn is_open(&mut self) -> bool {
        self.reader.peek(1).now_or_never().is_none()
    }

    async fn authenticate(&mut self, credentials: &Credentials) -> Result<(), ConnectionError> {
        let refused = |reason: &str| ConnectionError::Refused(reason.into());
        let mechanism = credentials.mechanism;
        let handshake = SaslHandshakeRequest { mechanism: mechanism.name().into() };
        let offered = self.request(&handshake, 1).await?;
        if offered.error_code != NONE {
            let (name, offered) = (mechanism.name(), offered.mechanisms.join(", "));
            return Err(refused(&format!("it does not accept SASL {name}, only {offered}")));
        }
        if mechanism == Mechanism::Plain {
            return self.send_sasl(credentials.plain()).await.map(drop);
        }
        let scram = Scram::new(credentials).map_err(|e| {
            refused(&format!("cannot get random bytes from the operating system: {e}"))
        })?;
        let response = self.send_sasl(scram.first()).await?;
        let (last, proof) =
            scram.last(&response).ok_or_else(|| refused("its SCRAM response is not valid"))?;
        match proof.is(&self.send_sasl(last).await?) {
            true => Ok(()),
            false => Err(refused("it does not know the password, so it may be another server")),
        }
    }

    async fn send_sasl(&mut self, auth_bytes: Vec<u8>) -> Result<Vec<u8>, ConnectionError> {
        let response = self.request(&SaslAuthenticateRequest { auth_bytes }, 1).await?;
        match response.error_code {
            NONE => Ok(response.auth_bytes),
            _ => Err(ConnectionError::Refused(response.error_message.unwrap_or_default())),
        }
    }

    /// Sends a request and waits for its response. After an error the connection is unusable.
    pub async fn request<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ConnectionError> {
        self.request_as(CLIENT_ID, request, version).await
    }

    /// Sends all requests at once, as a client that allows several in flight.
    pub async fn pipeline<R: Request>(
        &mut self,
        requests: &[R],
        version: i16,
    ) -> Result<Vec<R::Response>, ConnectionError> {
        let mut correlation_id = self.correlation_id;
        let frames = requests.iter().flat_map(|r| self.next_frame(CLIENT_ID, r, version));
        let frames: Vec<u8> = frames.collect();
        self.writer.write_all(&frames).await?;
        self.writer.flush().await?;
        let mut responses = Vec::new();
        for _ in requests {
            correlation_id = correlation_id.wrapping_add(1);
            let frame = self.reader.frame(FRAME_MAX).await?;
            responses.push(decode_response::<R>(&frame, version, correlation_id)?);
        }
        Ok(responses)
    }

    fn next_frame<R: Request>(&mut self, client_id: &str, request: &R, version: i16) -> Vec<u8> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = RequestHeader {
            key: R::KEY,
            version,
            correlation_id: self.correlation_id,
            client_id: Some(client_id.into()),
        };
        with_length(|out| {
            header.write(R::FIRST_FLEXIBLE, out);
            request.encode(version, out);
        })
    }

    /// Like [`request`](Self::request), with another client id.
    pub async fn request_as<R: Request>(
        &mut self,
        client_id: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ConnectionError> {
        let frame = self.next_frame(client_id, request, version);
        self.writer.write_all(&frame).await?;
        self.writer.flush().await?; // the simulated network sends only now
        let frame = self.reader.frame(FRAME_MAX).await?;
        let response = decode_response::<R>(&frame, version, self.correlation_id)?;
        if client_id == CLIENT_ID && response.throttle_ms() > 0 && warnings::is_due("quotas") {
            let text = "the upstream's quotas are throttling Baton, which slows commits for all \
                        groups: exempt its account, or the client id baton";
            warnings::show("quotas", None, text);
            tracing::warn!(
                throttle_ms = response.throttle_ms(),
                "the upstream's quotas are throttling Baton, which slows commits for all groups: \
                 raise them for its account, or for the client id {CLIENT_ID}"
            );
        }
        Ok(response)
    }
}

/// Reads the response to a request of Baton.
pub fn decode_response<R: Request>(
    frame: &[u8],
    version: i16,
    correlation_id: i32,
) -> Result<R::Response, ConnectionError> {
    let has_tags = response_has_tags(R::KEY, version, R::FIRST_FLEXIBLE);
    let mut r = Reader::new(frame, version, has_tags);
    if i32::read(&mut r)? != correlation_id {
        return Err(ConnectionError::Refused("a response belongs to another request".into()));
    }
    r.skip_tagged_fields()?;
    Ok(R::Response::decode(r.rest(), version)?)
}
