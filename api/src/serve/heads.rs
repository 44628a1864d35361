//! Bounds the memory of hyper's read buffers, which hold the heads of requests.

use baton_security::RequestBudget;
use std::{
    future::{pending, poll_fn},
    io::{self, IoSlice},
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Buffer of hyper for the headers of a request. It is larger than `HEADERS_MAX`, so that `routes`
/// rejects most requests with too large headers and the client gets a problem document.
pub const HEAD_BUFFER: usize = 64 << 10;
/// hyper starts with a buffer of 8 KiB, and doubles it whenever a read fills it.
const READ_MAX: usize = (8 << 10) - 1;
/// In place of a size while a handler runs.
const COMPLETE: usize = usize::MAX;

/// How many bytes of the next request's head have arrived.
#[derive(Default)]
pub struct HeadSize(AtomicUsize);

impl HeadSize {
    pub fn stop_counting(&self) {
        self.0.store(COMPLETE, Relaxed);
    }

    pub fn start_counting(&self) {
        self.0.store(0, Relaxed);
    }

    /// Charges the budget while a long head is incomplete, and returns if the budget refuses it.
    /// Poll this after the connection, in the same task: a change of the size wakes no task.
    pub async fn charge_until_refused(&self, budget: Option<&RequestBudget>) {
        let Some(budget) = budget else { return pending().await };
        let charge = || async {
            let mut claim = budget.open_unknown_claim(HEAD_BUFFER);
            claim.grow_to(HEAD_BUFFER).await?;
            claim.read_from_client(pending::<()>()).await
        };
        let mut charged = None;
        poll_fn(|cx| {
            if !(READ_MAX + 1..COMPLETE).contains(&self.0.load(Relaxed)) {
                charged = None;
                return Poll::Pending;
            }
            charged.get_or_insert_with(|| Box::pin(charge())).as_mut().poll(cx).map(drop)
        })
        .await
    }
}

/// A stream that reads in small steps, and counts the bytes of heads.
pub struct MeteredStream<'a, S> {
    pub stream: S,
    pub head: &'a HeadSize,
}

impl<S: AsyncRead + Unpin> AsyncRead for MeteredStream<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut (&mut self.stream).take(READ_MAX as u64)).poll_read(cx, buf))?;
        let size = &self.head.0;
        size.store(size.load(Relaxed).saturating_add(buf.filled().len() - before), Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MeteredStream<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
