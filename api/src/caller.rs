//! The sender of a request, as the handlers know it.

use crate::error::ApiError;
use axum::{extract::FromRequestParts, http::request::Parts};
use baton_api_types::{ClusterView, Whoami, code};
use baton_coordinator::types::ids::Incarnation;
use baton_node::{Admission, OnAbort, Pool};
use baton_security::{Groups, Principal, RequestBudget, Role};
use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::{sync::Notify, time::Instant};

/// What is known about the sender from its connection.
#[derive(Clone, Default)]
pub(crate) struct Connection {
    pub address: Option<SocketAddr>,
    /// The DNS names in its certificate.
    pub certificate_names: Arc<[String]>,
    /// All connections of the server.
    pub pool: Option<Arc<Pool>>,
    pub budget: Option<RequestBudget>,
    pub admission: Option<Admission>,
    /// When it last got the response to a probe or a rejected request.
    pub last_unpaced: Arc<Mutex<Option<Instant>>>,
    pub on_abort: AbortHook,
    /// Notified when the client has stalled, and other readers need the memory of its response.
    pub disconnect: Arc<Notify>,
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
        let address = parts.extensions.get::<Connection>().and_then(|c| c.address);
        Ok(parts.extensions.get().cloned().unwrap_or(Caller { principal: None, address }))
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

    /// The groups that lists and streams may name.
    pub fn visible_groups(&self) -> &Groups {
        self.principal.as_ref().map_or(&Groups::All, |p| p.visible_groups())
    }

    /// The prefixes of the visible groups. Empty if all are visible.
    pub fn prefixes(&self) -> Vec<String> {
        match self.visible_groups() {
            Groups::All => Vec::new(),
            Groups::Prefixes(prefixes) => prefixes.clone(),
        }
    }

    /// The prefixes of the visible groups that start with `prefix`.
    pub fn visible_prefixes(&self, prefix: String) -> Vec<String> {
        match self.visible_groups() {
            Groups::Prefixes(visible) if !visible.iter().any(|v| prefix.starts_with(v)) => {
                visible.iter().filter(|v| v.starts_with(&prefix)).cloned().collect()
            }
            Groups::Prefixes(_) | Groups::All => vec![prefix],
        }
    }

    /// Removes the problems of groups that the caller may not see.
    pub fn filter_cluster(&self, mut view: ClusterView) -> ClusterView {
        let visible = self.visible_groups();
        view.problems.retain(|p| p.group.as_ref().is_none_or(|group| visible.contains(group)));
        view
    }

    pub fn require(&self, role: Role, group: &str) -> Result<(), ApiError> {
        let allowed = self.principal.as_ref().map_or(Ok(()), |p| p.check(role, Some(group)));
        allowed.map_err(|why| ApiError::new(code::FORBIDDEN, why))
    }

    /// Whether the caller may join the group, and so sees the credentials in its values.
    pub fn may_join(&self, group: &str) -> bool {
        self.require(Role::Member, group).is_ok()
    }

    /// Only for the group's administrators: `action` is written to the audit log.
    pub fn require_admin(&self, action: &str, group: &str) -> Result<(), ApiError> {
        let allowed = self.require(Role::Admin, group);
        let result = if allowed.is_ok() { "allowed" } else { "refused" };
        self.audit(format!("{action} of group {group}")).finish(result);
        allowed
    }

    pub fn audit(&self, action: String) -> Audit {
        Audit { caller: self.clone(), action: Some(action), result: "unknown".into() }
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
        let role_groups = match self.principal.as_ref().map(|p| &p.groups) {
            Some(Groups::Prefixes(prefixes)) => prefixes.clone(),
            Some(Groups::All) | None => Vec::new(),
        };
        Whoami {
            principal: self.name().into(),
            role: role.to_string(),
            groups: self.prefixes(),
            role_groups,
        }
    }
}

/// A line of the audit log. It is written on drop, because a request can take effect after its
/// client has closed the connection.
pub(crate) struct Audit {
    caller: Caller,
    /// None: there is nothing to log.
    pub action: Option<String>,
    result: String,
}

impl Audit {
    pub fn finish(mut self, result: &str) {
        self.result = result.into();
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        let Audit { caller, action: Some(action), result } = &*self else { return };
        let client = caller.address.map_or_else(|| "unknown".into(), |a| a.to_string());
        let principal = caller.name();
        tracing::info!(target: "baton::audit", principal, client, action, result, "administration");
    }
}
