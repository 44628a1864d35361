//! The responses of a connection.

use super::{FIRST_FRAME_MAX, Session, reads::ChargedResponse};
use crate::{
    codec::{Reader, Value, api, messages::first_flexible},
    frames::{BUFFERED_FRAME_MAX, ConnectionError, FrameReader, KEPT_BUFFER_MAX, with_length},
    rewrite::pass_response,
};
use baton_security::BoxStream;
use std::{future::pending, io::ErrorKind, sync::atomic::Ordering::Relaxed};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt, ReadHalf},
    sync::{
        mpsc::{Receiver, error::TryRecvError},
        oneshot,
    },
};

/// A response that the client waits for.
pub enum Pending {
    /// A complete frame.
    Ready(Vec<u8>),
    Charged(Box<ChargedResponse>),
    /// The next response of the upstream, to a request of this API and version.
    Passed(i16, i16),
    /// The next message of the upstream in an authentication without headers.
    SaslToken,
    /// The next response of the upstream, to a request of Baton itself.
    Own(oneshot::Sender<Vec<u8>>),
    /// Reports that all earlier responses are written.
    Flush(oneshot::Sender<()>),
    /// The connection to the upstream, before its first response.
    Upstream(FrameReader<ReadHalf<BoxStream>>),
}

/// Sends the responses in the order of the requests. Writes as many as are ready at once.
pub async fn respond<W: AsyncWrite + Unpin>(
    session: &Session<'_>,
    mut queue: Receiver<Pending>,
    mut client: W,
) -> Result<(), ConnectionError> {
    let (mut ready, mut upstream) = (Vec::new(), None);
    loop {
        let pending = match queue.try_recv() {
            Ok(pending) => pending,
            Err(TryRecvError::Disconnected) => return Ok(()),
            Err(TryRecvError::Empty) => {
                write_ready(&mut ready, &mut client).await?;
                let next = tokio::select! { biased;
                    next = queue.recv() => next,
                    () = end_of(&mut upstream) => {
                        if session.ends_with_upstream.load(Relaxed) {
                            return Err(ErrorKind::UnexpectedEof.into());
                        }
                        upstream = None;
                        session.upstream_has_ended.store(true, Relaxed);
                        continue;
                    }
                };
                let Some(pending) = next else { return Ok(()) };
                pending
            }
        };
        let _busy = session.entry.busy();
        match pending {
            Pending::Ready(frame) => ready.extend_from_slice(&frame),
            Pending::Charged(response) => {
                write_ready(&mut ready, &mut client).await?;
                response.write(&mut client).await?;
            }
            Pending::Flush(flushed) => {
                write_ready(&mut ready, &mut client).await?;
                let _ = flushed.send(());
            }
            Pending::Upstream(reader) => upstream = Some(reader),
            Pending::Own(receiver) => {
                let from = upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
                // The receiver is gone if the connection ends.
                let _ = receiver.send(from.frame(BUFFERED_FRAME_MAX).await?);
            }
            Pending::SaslToken => {
                let from = upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
                let token = from.frame(FIRST_FRAME_MAX).await?;
                session.authentication().token_response(&token);
                ready.extend(with_length(|out| out.extend_from_slice(&token)));
            }
            Pending::Passed(key, version) => {
                write_ready(&mut ready, &mut client).await?;
                let from = upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
                if matches!(key, api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE) {
                    let frame = from.frame(FIRST_FRAME_MAX).await?;
                    session.watch_authentication(key, &frame, version)?;
                    ready = with_length(|out| out.extend_from_slice(&frame));
                    continue;
                }
                session.pass_on(key, version, from, &mut client).await?;
            }
        }
    }
}

async fn write_ready(
    ready: &mut Vec<u8>,
    client: &mut (impl AsyncWrite + Unpin),
) -> std::io::Result<()> {
    client.write_all(ready).await?;
    ready.clear();
    if ready.capacity() > KEPT_BUFFER_MAX {
        *ready = Vec::new();
    }
    client.flush().await
}

/// Returns when the upstream has closed the connection while no response is due.
async fn end_of(upstream: &mut Option<FrameReader<ReadHalf<BoxStream>>>) {
    if let Some(reader) = upstream
        && reader.peek(1).await.is_err()
    {
        return;
    }
    pending().await
}

impl Session<'_> {
    /// Passes the upstream's next response to the client.
    async fn pass_on(
        &self,
        key: i16,
        version: i16,
        from: &mut FrameReader<ReadHalf<BoxStream>>,
        client: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), ConnectionError> {
        if key == api::METADATA {
            self.note_shown_topics(version, from).await?;
        }
        let known = self.gateway.upstream();
        let brokers = self.brokers(key, version, &known);
        pass_response((key, version), &brokers, from, client).await?;
        if matches!(key, api::CREATE_TOPICS | api::DELETE_TOPICS | api::CREATE_PARTITIONS) {
            self.gateway.topics_changed.notify_one();
        }
        Ok(())
    }

    fn watch_authentication(
        &self,
        key: i16,
        frame: &[u8],
        version: i16,
    ) -> Result<(), ConnectionError> {
        let is_flexible = version >= first_flexible(key);
        let mut r = Reader::new(frame, version, is_flexible);
        i32::read(&mut r)?; // correlation id
        r.skip_tagged_fields()?;
        match key {
            api::SASL_HANDSHAKE => self.authentication().handshake_response(r.rest(), version),
            _ => self.authentication().response(r.rest(), version),
        }
        Ok(())
    }
}
