//! Ends long polls, event streams and backups when their principal loses the right to them.

use crate::error::ApiError;
use axum::{
    body::{Body, Bytes, HttpBody},
    response::{IntoResponse, Response},
};
use hyper::body::Frame;
use std::{
    future::Future,
    pin::{Pin, pin},
    task::{Context, Poll},
};

/// Returns the response, or the refusal if `revoked` resolves first. A body that is sent in parts
/// breaks off then, so that the client cannot take it for complete.
pub(crate) async fn respond_until<R>(
    response: impl Future<Output = Response>,
    revoked: impl Fn() -> R,
) -> Response
where
    R: Future<Output = ApiError> + Send + 'static,
{
    let mut response = pin!(response);
    let response = tokio::select! { biased;
        response = &mut response => response,
        // In a block, so that a response that is ready at once does not pay for it.
        refusal = async { revoked().await } => return refusal.into_response(),
    };
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| Body::new(Revocable { body, revoked: Some(Box::pin(revoked())) }))
}

struct Revocable<R> {
    body: Body,
    /// `None` after the revocation.
    revoked: Option<Pin<Box<R>>>,
}

impl<R: Future> HttpBody for Revocable<R> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.revoked.take_if(|revoked| revoked.as_mut().poll(context).is_ready());
        if self.revoked.is_none() {
            return Poll::Ready(Some(Err(axum::Error::new("the credential was revoked"))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}
