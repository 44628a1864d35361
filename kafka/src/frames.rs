//! Reading frames from a connection. A frame is a length of four bytes and that many bytes.

use crate::{
    codec::DecodeError,
    splice::{Route, SPLICE_MIN},
};
use baton_security::{BudgetError, Claim, grow_buffer};
use futures_util::FutureExt;
use std::io::{self, ErrorKind};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Largest frame: Java keeps one in an array. The upstream has its own limits.
pub const FRAME_MAX: usize = i32::MAX as usize - 8;
/// Largest frame that is buffered as a whole, as Kafka's default of
/// `socket.request.max.bytes`.
pub const BUFFERED_FRAME_MAX: usize = 100 << 20;
/// Memory of an idle connection for each direction.
const BUFFER: usize = 4 << 10;
/// A buffer that has grown beyond this is freed after use.
pub(crate) const KEPT_BUFFER_MAX: usize = 4 * BUFFER;
/// Memory while a long frame is copied.
const COPY_BUFFER: usize = 128 << 10;

/// Why a connection ends.
#[derive(Debug, Error)]
pub enum ConnectionError {
    /// The peer has closed the connection, or the network failed. This is normal.
    #[error(transparent)]
    Closed(#[from] io::Error),
    /// The peer has sent something that is not allowed.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    OverBudget(#[from] BudgetError),
}
impl From<ErrorKind> for ConnectionError {
    fn from(kind: ErrorKind) -> Self {
        Self::Closed(kind.into())
    }
}
impl From<DecodeError> for ConnectionError {
    fn from(e: DecodeError) -> Self {
        match e {
            DecodeError::Unanswered => io::Error::other(e).into(),
            e => Self::Refused(format!("invalid message: {e}")),
        }
    }
}

/// Reads one direction of a connection.
#[derive(Debug)]
pub struct FrameReader<R> {
    stream: R,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that are consumed.
    start: usize,
    /// The peer has closed the connection, or the network failed.
    pub has_ended: bool,
    /// Where [`copy`](Self::copy) writes to, if the kernel can copy there.
    pub route: Option<Route>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub fn new(stream: R) -> Self {
        Self { stream, buffer: Vec::new(), start: 0, has_ended: false, route: None }
    }

    /// The number of bytes that have arrived and are not consumed.
    pub fn buffered(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// The next `n` bytes, without consuming them.
    pub async fn peek(&mut self, n: usize) -> io::Result<&[u8]> {
        while self.buffered() < n {
            self.buffer.drain(..std::mem::take(&mut self.start));
            if n <= BUFFER && self.buffer.capacity() > KEPT_BUFFER_MAX {
                self.buffer = self.buffer.to_vec();
            }
            // Grows with the bytes that arrive, not with the announced length.
            self.buffer.reserve(BUFFER);
            self.read_more().await?;
        }
        Ok(&self.buffer[self.start..self.start + n])
    }

    /// Buffers the next `n` bytes, and charges them to `claim` as they arrive.
    pub async fn fill(&mut self, n: usize, claim: &mut Claim) -> Result<(), ConnectionError> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        loop {
            claim.grow_to(self.buffered()).await?;
            if self.buffered() >= n {
                return Ok(());
            }
            grow_buffer(&mut self.buffer, 1, n);
            claim.read_from_client(self.read_more()).await??;
        }
    }

    async fn read_more(&mut self) -> io::Result<()> {
        let read = (&mut self.stream).take(COPY_BUFFER as u64).read_buf(&mut self.buffer).await;
        self.has_ended = read.as_ref().map_or(true, |bytes| *bytes == 0);
        if read? == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    /// Consumes `n` bytes, which [`peek`](Self::peek) has returned.
    pub fn consume(&mut self, n: usize) {
        self.start += n;
        if self.start == self.buffer.len() {
            self.buffer.clear();
            if self.buffer.capacity() > KEPT_BUFFER_MAX {
                self.buffer = Vec::new();
            }
            self.start = 0;
        }
    }

    /// The length of the next frame, without consuming it. Refuses more than `max`.
    pub async fn frame_length(&mut self, max: usize) -> Result<usize, ConnectionError> {
        let mut length = [0; 4];
        length.copy_from_slice(self.peek(4).await?);
        match usize::try_from(i32::from_be_bytes(length)) {
            Ok(length) if length <= max => Ok(length),
            _ => Err(ConnectionError::Refused(format!(
                "a frame announces {} bytes, at most {max} are allowed",
                u32::from_be_bytes(length)
            ))),
        }
    }

    /// A whole frame without its length.
    pub async fn frame(&mut self, max: usize) -> Result<Vec<u8>, ConnectionError> {
        let length = self.frame_length(max).await?;
        if length > KEPT_BUFFER_MAX {
            // A long frame takes the buffer with it.
            self.peek(4 + length).await?;
            let rest = self.buffer.split_off(self.start + 4 + length);
            self.buffer.drain(..std::mem::take(&mut self.start) + 4);
            return Ok(std::mem::replace(&mut self.buffer, rest));
        }
        let frame = self.peek(4 + length).await?[4..].to_vec();
        self.consume(4 + length);
        Ok(frame)
    }

    /// Copies the next `n` bytes.
    pub async fn copy(
        &mut self,
        mut n: usize,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        loop {
            let buffered = n.min(self.buffered());
            to.write_all(&self.buffer[self.start..self.start + buffered]).await?;
            self.consume(buffered);
            n -= buffered;
            if let Some(route) = self.route.filter(|_| n >= SPLICE_MIN) {
                return route.splice(n).await;
            }
            n -= self.copy_arrived(n, to).await?;
            if n == 0 {
                return Ok(());
            }
            self.peek(1).await?;
        }
    }

    /// Copies up to `n` bytes without waiting for the sender, so that a stalled sender holds no
    /// large buffer. Returns their number.
    async fn copy_arrived(
        &mut self,
        n: usize,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<usize> {
        let mut chunk = Vec::with_capacity(n.min(COPY_BUFFER));
        let mut rest = (&mut self.stream).take(n as u64);
        while rest.limit() > 0 {
            let Some(read) = rest.read_buf(&mut chunk).now_or_never() else { break };
            if read? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            to.write_all(&chunk).await?;
            chunk.clear();
        }
        Ok(n - rest.limit() as usize)
    }
}

/// Puts the length in front of a frame.
pub fn with_length(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = vec![0; 4];
    write(&mut out);
    let length = out.len() as u32 - 4;
    out[..4].copy_from_slice(&length.to_be_bytes());
    out
}
