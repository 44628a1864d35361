//! Builds and sends the response to a read within the node's read budget.

use crate::{
    backend::Backend,
    caller::Connection,
    error::{ApiError, out_of_memory},
    payload::{CHUNK_BYTES, Payload},
};
use axum::{
    body::{Body, Bytes, HttpBody},
    extract::FromRequestParts,
    http::{header, request::Parts},
    response::{IntoResponse, Response},
};
use baton_api_types::code;
use baton_node::{Admission, ReadBudget, ReadClaim, ReadPurpose};
use hyper::body::{Frame, SizeHint};
use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::Notify;

pub type ReadResult = Result<Response, ApiError>;

/// The sender of a read. Every operation whose cost grows with the state responds through it.
pub struct Reader {
    budget: ReadBudget,
    admission: Option<Admission>,
    purpose: ReadPurpose,
    disconnect: Arc<Notify>,
}

impl<B: Backend> FromRequestParts<B> for Reader {
    type Rejection = Infallible;
    async fn from_request_parts(parts: &mut Parts, node: &B) -> Result<Self, Infallible> {
        let connection = parts.extensions.get::<Connection>();
        Ok(Reader {
            budget: node.read_budget(),
            purpose: ReadPurpose::Other,
            disconnect: connection.map(|c| c.disconnect.clone()).unwrap_or_default(),
            admission: connection.and_then(|c| c.admission.clone()),
        })
    }
}

impl Reader {
    /// Uses the room that is reserved for this purpose.
    pub fn with_purpose(self, purpose: ReadPurpose) -> Reader {
        Reader { purpose, ..self }
    }

    /// Waits for room for about `size` bytes, and then responds with the result of `read`.
    pub async fn respond(
        self,
        size: usize,
        read: impl Future<Output = Result<Payload, ApiError>> + Send + 'static,
    ) -> ReadResult {
        // Boxed, so that the rest is compiled once.
        self.respond_boxed(size, Box::pin(read)).await
    }

    async fn respond_boxed(
        self,
        size: usize,
        read: Pin<Box<dyn Future<Output = Result<Payload, ApiError>> + Send>>,
    ) -> ReadResult {
        let claim = self.budget.admit_for(self.purpose, size).await;
        let claim = claim.map_err(|e| out_of_memory(self.admission.as_ref(), e))?;
        let built = claim.build(read).await;
        let (payload, mut claim) =
            built.map_err(|_| ApiError::new(code::INTERNAL, "the read caused a panic"))?;
        let payload = payload?;
        claim.start_sending(payload.held_bytes, self.disconnect);
        let content_type = [(header::CONTENT_TYPE, payload.content_type)];
        let body = ChargedBody { payload, rest: Bytes::new(), claim };
        Ok((content_type, Body::new(body)).into_response())
    }
}

/// A body that tells the budget how far its client is.
struct ChargedBody {
    /// Its length is that of the part that is not sent yet.
    payload: Payload,
    /// Of the current chunk.
    rest: Bytes,
    claim: ReadClaim,
}

impl HttpBody for ChargedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        while self.rest.is_empty() {
            let Some(chunk) = self.payload.chunks.next() else { return Poll::Ready(None) };
            self.rest = chunk;
        }
        let length = self.rest.len().min(CHUNK_BYTES);
        self.claim.note_sent(length);
        self.payload.length = self.payload.length.map(|left| left.saturating_sub(length));
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.payload.length == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.payload.length.map(|left| SizeHint::with_exact(left as u64)).unwrap_or_default()
    }
}
