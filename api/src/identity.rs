//! Names the cluster in every response, and refuses requests that are meant for another cluster
//! (`safety.md` 38) or that arrive before this one exists (`safety.md` 16).

use crate::{backend::Backend, error::ApiError};
use axum::{extract::Request, http::HeaderValue, response::Response};
use baton_api_types::{CLUSTER_HEADER, Problem, code, hex128};
use std::sync::{Arc, OnceLock};

/// The id of the node's cluster as a header value. It never changes once it is known.
#[derive(Clone)]
pub struct ClusterId<B> {
    node: B,
    known: Arc<OnceLock<HeaderValue>>,
}

impl<B: Backend> ClusterId<B> {
    pub fn of(node: B) -> Self {
        ClusterId { node, known: Arc::default() }
    }

    fn get(&self) -> Option<&HeaderValue> {
        self.known.get().or_else(|| {
            let id = Some(self.node.metadata().cluster_id).filter(|id| *id != 0)?;
            let value = HeaderValue::try_from(hex128(id)).ok()?;
            Some(self.known.get_or_init(|| value))
        })
    }

    /// Adds the id to a response, if it is known.
    pub fn add_to(&self, response: &mut Response) {
        if let Some(id) = self.get() {
            response.headers_mut().insert(CLUSTER_HEADER, id.clone());
        }
    }

    /// Whether the node may execute the request.
    pub fn admit(&self, request: &Request) -> Result<(), ApiError> {
        let expected = request.headers().get(CLUSTER_HEADER);
        match (self.get(), expected) {
            (Some(own), Some(expected))
                if !own.as_bytes().eq_ignore_ascii_case(expected.as_bytes()) =>
            {
                let detail = format!("this node belongs to cluster {}", own.to_str().unwrap_or(""));
                Err(ApiError::new(code::WRONG_CLUSTER, detail))
            }
            (None, _) if expected.is_some() || !request.method().is_safe() => Err(not_created()),
            _ => Ok(()),
        }
    }
}

/// The error of a node whose cluster does not exist yet.
pub fn not_created() -> ApiError {
    let why = "the cluster is forming or restoring a backup, or this node is replaying its log";
    Problem::new(code::NOT_READY, why).after(200).into()
}
