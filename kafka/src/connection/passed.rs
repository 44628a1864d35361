//! Requests that are passed to the upstream as they are.

use super::{FIRST_FRAME_MAX, Pending, Requests, Session, replicas};
use crate::{
    codec::{
        DecodeError, Message, Reader, RequestHeader, Value,
        messages::{ProduceRequest, first_flexible},
    },
    frames::{BUFFERED_FRAME_MAX, ConnectionError, KEPT_BUFFER_MAX, with_length},
    splice::Route,
    upstream::{Client, ForClient, first_success},
};
use std::{
    io::{self, ErrorKind},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWriteExt},
    time::timeout,
};

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// A Produce request with `acks=0` has no response.
    pub(super) async fn expects_response(
        &mut self,
        length: usize,
        version: i16,
    ) -> Result<bool, ConnectionError> {
        let mut known = length.min(1 << 10);
        loop {
            let frame = self.peek_frame(known).await?;
            match read_acks(frame, version) {
                Ok(acks) => return Ok(acks != 0),
                Err(e) if known == length || known > 2 * FIRST_FRAME_MAX => return Err(e.into()),
                Err(_) => known = length.min(2 * known),
            }
        }
    }

    /// Waits briefly for a request behind the next one. librdkafka opens the connection to its
    /// coordinator with Metadata, and its heartbeat follows unless it allows one request in flight.
    pub(super) async fn probe_pipelining(&mut self, length: usize) {
        const WAIT: Duration = Duration::from_millis(30);
        if length < KEPT_BUFFER_MAX
            && self.session.heartbeats.take_probe()
            && matches!(timeout(WAIT, self.client.peek(4 + length + 1)).await, Ok(Ok(_)))
        {
            self.session.heartbeats.note_overlap();
        }
    }

    /// Passes the next request to the upstream as it is.
    pub(super) async fn pass(
        &mut self,
        length: usize,
        key: i16,
        version: i16,
        expects_response: bool,
    ) -> Result<(), ConnectionError> {
        self.open_upstream().await?;
        match expects_response {
            true => self.push(Pending::Passed(key, version)).await?,
            // The end of the connection is the only sign of an error.
            false => self.session.ends_with_upstream.store(true, Relaxed),
        }
        let upstream = self.upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
        // The rest of the frame is not buffered, and may take any time.
        self.claim = None;
        self.client.copy(4 + length, upstream).await?;
        Ok(upstream.flush().await?)
    }

    /// Passes a request that may name nodes of Baton as replicas.
    pub(super) async fn pass_replicas(
        &mut self,
        length: usize,
        key: i16,
        version: i16,
    ) -> Result<(), ConnectionError> {
        if length > BUFFERED_FRAME_MAX {
            return self.pass(length, key, version, true).await;
        }
        let mut frame = self.read_frame(BUFFERED_FRAME_MAX).await?;
        let changed =
            RequestHeader::read(&frame, first_flexible(key)).ok().and_then(|(_, body)| {
                let upstream = self.session.gateway.upstream();
                let changed = replicas::without_nodes(key, version, body, &upstream)?;
                Some((frame.len() - body.len(), changed))
            });
        if let Some((header, body)) = changed {
            frame.truncate(header);
            frame.extend(body);
        }
        self.pass_buffered(&frame, Pending::Passed(key, version)).await
    }

    /// Passes a request that was read, and its response as `pending` says.
    pub(super) async fn pass_buffered(
        &mut self,
        frame: &[u8],
        pending: Pending,
    ) -> Result<(), ConnectionError> {
        self.open_upstream().await?;
        self.push(pending).await?;
        let upstream = self.upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
        upstream.write_all(&with_length(|out| out.extend_from_slice(frame))).await?;
        Ok(upstream.flush().await?)
    }

    pub(super) async fn open_upstream(&mut self) -> Result<(), ConnectionError> {
        if self.upstream.is_some() && !self.session.upstream_has_ended.load(Relaxed) {
            return Ok(());
        }
        if self.upstream.is_some() && self.session.authentication().needs_client() {
            return Err(ErrorKind::NotConnected.into());
        }
        let (mut reader, writer, socket) = self.session.connect_upstream().await?;
        if let Some((client, upstream)) = self.session.socket.zip(socket) {
            self.client.route = Some(Route { from: client, to: upstream });
            reader.route = Some(Route { from: upstream, to: client });
        }
        self.upstream = Some(writer);
        self.session.upstream_has_ended.store(false, Relaxed);
        self.push(Pending::Upstream(reader)).await
    }
}

impl Session<'_> {
    /// Connects to the broker of this listener, or to any broker.
    async fn connect_upstream(&self) -> Result<ForClient, ConnectionError> {
        let addresses = match self.broker {
            Some(broker) => self.gateway.upstream().address(broker).into_iter().collect(),
            None => self.gateway.next_brokers(),
        };
        let (config, account) =
            (&self.gateway.config.upstream, self.authentication().take_account());
        let account = account.as_ref();
        let connect = |address: String| async move {
            Client::open_for_client(&address, config, account).await
        };
        let connected = first_success(addresses, connect).await;
        connected.ok_or_else(|| io::Error::other("no upstream broker is known"))?
    }
}

fn read_acks(frame: &[u8], version: i16) -> Result<i16, DecodeError> {
    let first_flexible = ProduceRequest::FIRST_FLEXIBLE;
    let (_, body) = RequestHeader::read(frame, first_flexible)?;
    let mut r = Reader::new(body, version, version >= first_flexible);
    if version >= 3 {
        r.skip_string()?; // transactional id
    }
    i16::read(&mut r)
}
