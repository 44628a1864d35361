//! Builds and sends the responses to reads within the node's read budget.

use super::{Pending, Requests};
use crate::{
    codec::{DecodeError, RequestHeader, write_response_header},
    frames::ConnectionError,
    groups::{GroupRequest, is_read},
};
use baton_node::{ReadClaim, SMALL_READ_MAX};
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::Notify,
};

/// The budget learns of the client's progress in steps of this size.
const STEP_BYTES: usize = 64 << 10;

/// A response that counts towards the read budget until it is written.
pub struct ChargedResponse {
    /// The frame's length and the response's header.
    head: Vec<u8>,
    body: Vec<u8>,
    claim: ReadClaim,
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Waits for the response to a group request. It comes with a claim if the budget counts it.
    pub(super) async fn build_response(
        &mut self,
        request: GroupRequest,
    ) -> Result<(Vec<u8>, Option<ReadClaim>), ConnectionError> {
        let (groups, key) = (&self.session.gateway.groups, request.header.key);
        let size = if is_read(key) { groups.read_size(&request).await? } else { 0 };
        let Some(claim) = self.admit_read(size).await? else {
            return Ok((self.await_response(key, groups.respond(request)).await?, None));
        };
        let (groups, mut kept) = (groups.clone(), None);
        let build = async {
            let built = claim.build(async move { groups.respond(request).await }).await;
            let (response, claim) = built.map_err(|_| DecodeError::Unanswered)?;
            kept = Some(claim);
            response
        };
        let response = self.await_response(key, Box::pin(build)).await?;
        Ok((response, kept))
    }

    /// Computes a response of about `size` bytes once there is room for it.
    pub(super) async fn build_read(
        &mut self,
        size: usize,
        respond: impl FnOnce() -> Result<Vec<u8>, ConnectionError> + Send + 'static,
    ) -> Result<(Vec<u8>, Option<ReadClaim>), ConnectionError> {
        let Some(claim) = self.admit_read(size).await? else { return Ok((respond()?, None)) };
        let built = claim.build(async move { respond() }).await;
        let (response, claim) = built.map_err(|_| DecodeError::Unanswered)?;
        Ok((response?, Some(claim)))
    }

    /// Waits for room for a response of about `size` bytes. `None`: it is not counted. A refusal
    /// closes the connection, after which clients retry.
    pub(super) async fn admit_read(
        &mut self,
        size: usize,
    ) -> Result<Option<ReadClaim>, ConnectionError> {
        let budget = self.session.gateway.groups.read_budget();
        let Some(budget) = budget.filter(|_| size > SMALL_READ_MAX) else { return Ok(None) };
        // A client that reads no responses could otherwise block a read that has a claim.
        self.flush_responses().await?;
        tokio::select! { biased;
            Err(closed) = self.client.peek(1) => Err(closed.into()),
            claim = budget.admit(size) => {
                let admission = &self.session.gateway.config.admission;
                let claim = claim.inspect_err(|_| _ = admission.refuse_for_memory());
                Ok(Some(claim.map_err(io::Error::other)?))
            }
        }
    }

    /// Sends a response, and keeps its claim until it is written.
    pub(super) async fn answer_read(
        &mut self,
        header: &RequestHeader,
        first_flexible: i16,
        body: Vec<u8>,
        claim: Option<ReadClaim>,
    ) -> Result<(), ConnectionError> {
        let Some(claim) = claim else {
            return self.answer_with(header, first_flexible, &body).await;
        };
        let RequestHeader { key, version, correlation_id, .. } = *header;
        let mut head = vec![0; 4];
        write_response_header(key, version, first_flexible, correlation_id, &mut head);
        let length = (head.len() - 4 + body.len()) as u32;
        head[..4].copy_from_slice(&length.to_be_bytes());
        self.push(Pending::Charged(Box::new(ChargedResponse { head, body, claim }))).await
    }
}

impl ChargedResponse {
    /// Fails if the client has stalled, and other readers need the memory.
    pub async fn write(mut self, client: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let disconnect = Arc::new(Notify::new());
        self.claim.start_sending(self.body.len(), disconnect.clone());
        let written = async {
            client.write_all(&self.head).await?;
            for step in self.body.chunks(STEP_BYTES) {
                client.write_all(step).await?;
                self.claim.note_sent(step.len());
            }
            client.flush().await
        };
        tokio::select! { biased;
            written = written => written,
            () = disconnect.notified() => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}
