//! A connection that closes when the secret that has authenticated it is removed.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use baton_security::{BoxStream, ClusterSecret, Secret};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::runtime::BoxFuture;

/// Both sides of a connection read at all times, so only reads fail.
pub(super) struct Revocable {
    stream: BoxStream,
    /// `None` after the removal.
    removal: Option<BoxFuture<'static, ()>>,
}

impl Revocable {
    pub(super) fn wrap(stream: BoxStream, secrets: &ClusterSecret, used: Secret) -> BoxStream {
        Box::new(Revocable { stream, removal: Some(Box::pin(secrets.clone().removal_of(used))) })
    }
}

impl AsyncRead for Revocable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.removal.take_if(|removal| removal.as_mut().poll(context).is_ready());
        if self.removal.is_none() {
            return Poll::Ready(Err(io::Error::other("the connection's secret was removed")));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
