//! Reads requests into memory, within the node's request budget.

use super::{Pending, Requests};
use crate::frames::ConnectionError;
use baton_security::UNCOUNTED_MAX;
use std::io::ErrorKind;
use tokio::{io::AsyncRead, sync::oneshot};

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// The next frame without its length. Refuses more than `max`.
    pub(super) async fn read_frame(&mut self, max: usize) -> Result<Vec<u8>, ConnectionError> {
        let length = self.client.frame_length(max).await?;
        self.peek_frame(length).await?;
        self.client.frame(max).await
    }

    /// The first `n` bytes of the next frame after its length, without consuming them.
    pub(super) async fn peek_frame(&mut self, n: usize) -> Result<&[u8], ConnectionError> {
        let is_charged = self.claim.is_some() && self.client.buffered() >= 4 + n;
        if n > UNCOUNTED_MAX && !is_charged {
            // Boxed to keep each connection's future small.
            Box::pin(self.receive_charged(n)).await?;
        }
        Ok(&self.client.peek(4 + n).await?[4..])
    }

    async fn receive_charged(&mut self, n: usize) -> Result<(), ConnectionError> {
        self.claim = None;
        // A client that reads no responses could otherwise block a request that has a claim.
        self.flush_responses().await?;
        let budget = &self.session.gateway.config.budget;
        let mut claim = match self.session.is_authenticated() {
            true => budget.open_claim(n),
            false => budget.open_unknown_claim(n),
        };
        self.client.fill(4 + n, &mut claim).await?;
        self.claim = Some(claim);
        Ok(())
    }

    /// Waits until the responses to all earlier requests are written.
    pub(super) async fn flush_responses(&mut self) -> Result<(), ConnectionError> {
        let (sender, flushed) = oneshot::channel();
        self.push(Pending::Flush(sender)).await?;
        flushed.await.map_err(|_| ErrorKind::BrokenPipe)?;
        self.unflushed = 0;
        Ok(())
    }
}
