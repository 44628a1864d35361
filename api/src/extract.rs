//! Extractors for path, query and body of a request. Their errors name the invalid field.

use crate::{
    error::ApiError,
    json::{ObjectsOnly, in_json_terms},
    limits::{BODY_MAX, LARGE_BODY_MAX},
};
use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, FromRequestParts, Path, Query, Request},
    http::{header, request::Parts},
};
use baton_api_types::code;
use baton_security::decode_text;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use serde_json::error::Category;
use std::{
    error::Error,
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
    time::Duration,
};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Time limit for the arrival of a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits for `discard_body`, in bytes and in time.
const DISCARD_MAX: usize = 16 * BODY_MAX;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// Extracts the parameters of the path.
pub(crate) struct InPath<T>(pub T);
impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for InPath<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(v) = Path::from_request_parts(parts, state)
            .await
            .map_err(|e| ApiError::new(code::INVALID_REQUEST, e.body_text()))?;
        Ok(InPath(v))
    }
}

/// Extracts the query.
pub(crate) struct InQuery<T>(pub T);
impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for InQuery<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let Query(v) = Query::try_from_uri(&parts.uri).map_err(|e| {
            // The source names the field, without axum's introduction.
            let detail = e.source().map_or_else(|| e.body_text(), ToString::to_string);
            ApiError::new(code::INVALID_FIELD, detail)
        })?;
        Ok(InQuery(v))
    }
}

/// Extracts a JSON body. The content type is ignored.
pub(crate) struct InBody<T>(pub T);
impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for InBody<T> {
    type Rejection = ApiError;
    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        parse(&bytes(request, BODY_MAX).await?).map(InBody)
    }
}

/// Bytes of bodies above [`BODY_MAX`] that a process works on at once. Further ones wait unread.
static LARGE_BODIES: Semaphore = Semaphore::const_new(2 * LARGE_BODY_MAX);
/// The same for bodies above [`LARGE_BODY_MAX`], by their number. Heartbeats never wait for them.
static HUGE_BODIES: Semaphore = Semaphore::const_new(1);

/// As [`InBody`], up to `MAX` bytes. The handler keeps the permit until it responds.
pub(crate) struct InLargeBody<T, const MAX: usize = LARGE_BODY_MAX>(
    pub T,
    pub Option<SemaphorePermit<'static>>,
);
impl<T: DeserializeOwned, S: Send + Sync, const MAX: usize> FromRequest<S> for InLargeBody<T, MAX> {
    type Rejection = ApiError;
    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let length = content_length(&request);
        let permit = match length.filter(|n| (BODY_MAX + 1..=MAX).contains(n)) {
            Some(length) if length > LARGE_BODY_MAX => HUGE_BODIES.acquire().await.ok(),
            Some(length) => LARGE_BODIES.acquire_many(length as u32).await.ok(),
            None => None,
        };
        let max = if length.is_some() { MAX } else { BODY_MAX };
        Ok(InLargeBody(parse(&bytes(request, max).await?)?, permit))
    }
}

fn content_length(request: &Request) -> Option<usize> {
    request.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

async fn bytes(request: Request<Body>, max: usize) -> Result<Bytes, ApiError> {
    let too_large =
        || ApiError::new(code::BODY_TOO_LARGE, format!("the body is larger than {max} bytes"));
    let content_length = content_length(&request);
    // With `Expect: 100-continue` the client has not sent the body yet.
    let body_is_delayed = request.headers().contains_key(header::EXPECT);
    let mut body = request.into_body();
    if content_length.is_some_and(|n| n > max) {
        if !body_is_delayed {
            discard_body(&mut body).await;
        }
        return Err(too_large());
    }
    // Most bodies arrive together with their headers. The first poll completes then, without a
    // timer.
    let received = {
        let mut received = pin!(Limited::new(&mut body, max).collect());
        match poll_fn(|cx| Poll::Ready(received.as_mut().poll(cx))).await {
            Poll::Ready(result) => Ok(result),
            Poll::Pending => tokio::time::timeout(BODY_TIMEOUT, received).await,
        }
    };
    match received {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(e)) if e.downcast_ref::<LengthLimitError>().is_some() => {
            discard_body(&mut body).await;
            Err(too_large())
        }
        Ok(Err(e)) => {
            Err(ApiError::new(code::INVALID_REQUEST, format!("cannot read the body: {e}")))
        }
        Err(_) => Err(ApiError::new(
            code::REQUEST_TIMEOUT,
            format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs()),
        )),
    }
}

/// Reads and discards the rest of a body that is too large. Closing a connection with unread bytes
/// resets it, and the client would see a broken pipe instead of the problem document.
async fn discard_body(body: &mut Body) {
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, async {
        let mut left = DISCARD_MAX;
        while let Some(Ok(frame)) = body.frame().await {
            match left.checked_sub(frame.data_ref().map_or(0, |d| d.len())) {
                Some(n) => left = n,
                None => break,
            }
        }
    })
    .await;
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    // The body may be a file from an editor that writes a byte order mark, or UTF-16.
    let decoded = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]).then(|| decode_text(bytes));
    let bytes = decoded.as_ref().map_or(bytes, String::as_bytes);
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    // Tracking the path of a field takes a tenth of the time of a heartbeat. Only the second
    // attempt does it, to name the field in the error.
    let mut json = serde_json::Deserializer::from_slice(bytes);
    if let Ok(value) = T::deserialize(ObjectsOnly(&mut json))
        && json.end().is_ok()
    {
        return Ok(value);
    }
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let value = serde_path_to_error::deserialize(ObjectsOnly(&mut json)).map_err(|e| {
        let (path, e) = (e.path().to_string(), e.into_inner());
        match (e.classify(), path.as_str()) {
            (Category::Data, ".") => ApiError::new(code::INVALID_FIELD, in_json_terms(&e)),
            (Category::Data, field) => ApiError::invalid_field(field, in_json_terms(&e)),
            (Category::Io | Category::Syntax | Category::Eof, _) => not_json(bytes, &e),
        }
    })?;
    json.end().map_err(|e| not_json(bytes, &e))?;
    Ok(value)
}

/// Names the usual ways in which a body is not JSON.
fn not_json(body: &[u8], error: &serde_json::Error) -> ApiError {
    let body = body.trim_ascii();
    let what = match body {
        [] => "is empty, but this operation needs a JSON object".into(),
        [0x1f, 0x8b, ..] => "is compressed; send it without gzip".into(),
        [b'{', ..] if !body.contains(&b'"') && !error.is_eof() => {
            "is not JSON: names and strings need double quotes, which a shell may have removed"
                .into()
        }
        [b'{' | b'[', ..] if error.is_eof() => format!("ends before its JSON is complete: {error}"),
        [b'{' | b'[', ..] => format!("is not valid JSON: {error}"),
        [first, ..] if first.is_ascii_alphabetic() && body.contains(&b'=') => {
            r#"looks like form data; send a JSON object such as {"name": "value"}"#.into()
        }
        _ => "is not a JSON object, which starts with {".into(),
    };
    ApiError::new(code::INVALID_JSON, format!("the body {what}"))
}
