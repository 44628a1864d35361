//! The sender of a request, as the handlers know it.

use crate::error::ApiError;
use axum::{extract::FromRequestParts, http::request::Parts};
use baton_api_types::{Whoami, code};
use baton_coordinator::types::ids::Incarnation;
use baton_node::{OnAbort, Pool};
use baton_security::{Principal, Role};
use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};

/// What is known about the sender from its connection.
#[derive(Clone, Default)]
pub(crate) struct Connection {
    pub address: Option<SocketAddr>,
    /// The DNS names in its certificate.
    pub certificate_names: Arc<[String]>,
    /// All connections of the server.
    pub pool: Option<Arc<Pool>>,
    pub on_abort: AbortHook,
}

/// What to do if the client closes the connection before the open request has its response.
#[derive(Clone, Default)]
pub(crate) struct AbortHook(Arc<Mutex<Option<OnAbort>>>);

impl AbortHook {
    pub fn set(&self, on_abort: OnAbort) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(on_abort);
    }

    pub fn take(&self) -> Option<OnAbort> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The sender of a request.
#[derive(Clone, Default)]
pub(crate) struct Caller {
    /// `None` without authentication.
    pub principal: Option<Arc<Principal>>,
    pub address: Option<SocketAddr>,
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

impl Caller {
    /// `None` without authentication.
    pub fn authenticated_name(&self) -> Option<&str> {
        self.principal.as_ref().map(|p| p.name.as_str())
    }

    fn name(&self) -> &str {
        self.authenticated_name().unwrap_or("anonymous")
    }

    /// Only for administrators: `action` is written to the audit log.
    pub fn require_admin(&self, action: &str) -> Result<(), ApiError> {
        let allowed = self.principal.as_ref().map_or(Ok(()), |p| p.check(Role::Admin, None));
        self.audit(action, if allowed.is_ok() { "allowed" } else { "refused" });
        allowed.map_err(|why| ApiError::new(code::FORBIDDEN, why))
    }

    pub fn audit(&self, action: &str, result: &str) {
        let client = self.address.map_or_else(|| "unknown".into(), |a| a.to_string());
        let principal = self.name();
        tracing::info!(target: "baton::audit", principal, client, action, result, "administration");
    }

    /// The incarnation of a member as the coordinator knows it.
    pub fn bind(&self, incarnation: Incarnation) -> Incarnation {
        match &self.principal {
            Some(principal) => Incarnation(principal.bind_incarnation(incarnation.0)),
            None => incarnation,
        }
    }

    pub fn is_authenticated(&self) -> bool {
        self.principal.is_some()
    }

    pub fn whoami(&self) -> Whoami {
        let role = self.principal.as_ref().map_or(Role::Admin, |p| p.role);
        Whoami { principal: self.name().into(), role: role.to_string() }
    }
}
