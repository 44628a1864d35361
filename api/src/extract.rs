//! Extractors for path, query and body of a request. Their errors name the invalid field.

use crate::{
    caller::Connection,
    error::{ApiError, out_of_memory},
    json::{ObjectsOnly, in_json_terms},
    limits::BODY_MAX,
};
use axum::{
    body::Body,
    extract::{FromRequest, FromRequestParts, Path, Query, Request},
    http::{header, request::Parts},
};
use baton_api_types::code;
use baton_node::Admission;
use baton_security::{BudgetError, Claim, grow_buffer};
use encoding_rs::UTF_8;
use futures_util::FutureExt;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde_json::error::Category;
use std::{error::Error, time::Duration};
use tokio::time::{Instant, timeout};

/// Time limit for the arrival of a body. Waiting for the request budget does not count.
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

/// Extracts a JSON body of up to `MAX` bytes, or [`BODY_MAX`] without a `content-length`.
/// The content type is ignored. The handler keeps the claim until it responds.
pub(crate) struct InBody<T, const MAX: usize = BODY_MAX>(pub T, pub Claim);
impl<T: DeserializeOwned, S: Send + Sync, const MAX: usize> FromRequest<S> for InBody<T, MAX> {
    type Rejection = ApiError;
    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (bytes, claim) = read_body(request, MAX).await?;
        Ok(InBody(parse(&bytes)?, claim))
    }
}

fn content_length(request: &Request) -> Option<usize> {
    request.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

async fn read_body(request: Request, max: usize) -> Result<(Vec<u8>, Claim), ApiError> {
    let length = content_length(&request);
    let connection = request.extensions().get::<Connection>();
    let budget = connection.and_then(|c| c.budget.clone()).unwrap_or_default();
    let admission = connection.and_then(|c| c.admission.clone());
    // With `Expect: 100-continue` the client has not sent the body yet.
    let body_is_delayed = request.headers().contains_key(header::EXPECT);
    let mut body = request.into_body();
    let received = match length {
        Some(length) if length <= max => {
            receive(&mut body, length, budget.open_claim(length), admission).await
        }
        Some(_) if body_is_delayed => return Err(too_large(max)),
        Some(_) => Err(too_large(max)),
        None => {
            let claim = budget.open_unknown_claim(BODY_MAX);
            receive(&mut body, BODY_MAX, claim, admission).await.map_err(|e| {
                let needs_length = e.has_code(code::BODY_TOO_LARGE) && max > BODY_MAX;
                if needs_length { lacks_length(max) } else { e }
            })
        }
    };
    if received.as_ref().is_err_and(|e| !e.has_code(code::REQUEST_TIMEOUT)) {
        discard_body(&mut body, max.max(DISCARD_MAX)).await;
    }
    received
}

/// Copies the body's chunks into one buffer, because each chunk keeps a whole read buffer alive.
async fn receive(
    body: &mut Body,
    max: usize,
    mut claim: Claim,
    admission: Option<Admission>,
) -> Result<(Vec<u8>, Claim), ApiError> {
    let over_budget = |error: BudgetError| match error {
        BudgetError::Full => out_of_memory(admission.as_ref(), error),
        BudgetError::Slow => ApiError::new(code::REQUEST_TIMEOUT, error.to_string()),
    };
    let (mut bytes, mut time_left) = (Vec::new(), BODY_TIMEOUT);
    loop {
        // Most bodies arrive together with their headers, and need no timer.
        let frame = match body.frame().now_or_never() {
            Some(frame) => frame,
            None => {
                let began = Instant::now();
                let frame = timeout(time_left, claim.read_from_client(body.frame())).await;
                time_left = time_left.saturating_sub(began.elapsed());
                frame.map_err(|_| too_late())?.map_err(over_budget)?
            }
        };
        let Some(frame) = frame else { return Ok((bytes, claim)) };
        let frame = frame.map_err(|e| {
            ApiError::new(code::INVALID_REQUEST, format!("cannot read the body: {e}"))
        })?;
        if let Ok(chunk) = frame.into_data() {
            if bytes.len() + chunk.len() > max {
                return Err(too_large(max));
            }
            claim.grow_to(bytes.len() + chunk.len()).await.map_err(over_budget)?;
            grow_buffer(&mut bytes, chunk.len(), max);
            bytes.extend_from_slice(&chunk);
        }
    }
}

fn too_large(max: usize) -> ApiError {
    ApiError::new(code::BODY_TOO_LARGE, format!("the body is larger than {max} bytes"))
}

fn lacks_length(max: usize) -> ApiError {
    let detail = format!(
        "the body is larger than {BODY_MAX} bytes and has no content-length header; with that \
         header, the limit is {max} bytes"
    );
    ApiError::new(code::BODY_TOO_LARGE, detail)
}

fn too_late() -> ApiError {
    let detail = format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs());
    ApiError::new(code::REQUEST_TIMEOUT, detail)
}

/// Reads and discards up to `left` bytes of a refused body. Closing a connection with unread bytes
/// resets it, and the client would see a broken pipe instead of the problem document.
async fn discard_body(body: &mut Body, mut left: usize) {
    let _ = timeout(DISCARD_TIMEOUT, async {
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
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        return Err(not_text(bytes));
    }
    let bytes = text.as_bytes();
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

fn not_text(body: &[u8]) -> ApiError {
    let detail = match body {
        [0x1f, 0x8b, ..] => "the body is compressed; send it without gzip",
        _ => "the body is not valid text; send it as UTF-8",
    };
    ApiError::new(code::INVALID_JSON, detail)
}

/// Names the usual ways in which a body is not JSON.
fn not_json(body: &[u8], error: &serde_json::Error) -> ApiError {
    let body = body.trim_ascii();
    let what = match body {
        [] => "is empty, but this operation needs a JSON object".into(),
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
