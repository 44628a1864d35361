//! Finds out who sends a request, and whether it is allowed.
//!
//! The table of operations has the role that each of them needs. A request that is not in the table
//! needs `read` for GET and `admin` for everything else, so it is never too open.

use crate::{
    caller::{Audit, Caller, Connection},
    error::ApiError,
    operations,
};
use axum::{
    extract::{MatchedPath, Request},
    http::{HeaderValue, Method, header},
};
use baton_api_types::code;
use baton_coordinator::types::ids::GroupId;
use baton_security::{AuthenticationError, Authenticator, Principal, Role};
use std::sync::Arc;

/// The role that a request needs. None: no authentication. `route` is the path with parameters, as
/// the table of operations has it.
fn needed_role(method: &Method, route: &str) -> Option<Role> {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let is_page = route == "/" || route.starts_with("/assets/");
    if is_read && is_page {
        return None;
    }
    let method = if is_read { "get" } else { method.as_str() };
    let default = if is_read { Role::Read } else { Role::Admin };
    operations::find(method, route).map_or(Some(default), |operation| operation.role)
}

/// Reads that every principal may send, even one that is limited to some groups. Their responses
/// name no group, or their handlers leave out those that the caller may not see.
const SHARED_READS: [&str; 11] = [
    "/v1/groups",
    "/v1/keys",
    "/v1/lag",
    "/v1/events",
    "/v1/topics",
    "/v1/topics/{topic}",
    "/v1/topics/{topic}/status",
    "/v1/topics/{topic}/layout",
    "/v1/cluster",
    "/v1/whoami",
    "/openapi.json",
];

/// Tickets for topics and settings. An administrator who is limited to some groups needs them for
/// the settings of those groups. A ticket changes nothing, so it is not audited.
const METADATA_TICKETS: &str = "/v1/tickets";

/// What a request was allowed with, so that it can be checked again.
#[derive(Clone)]
pub(crate) struct Permit {
    authenticator: Arc<Authenticator>,
    authorization: Option<HeaderValue>,
    certificate_names: Arc<[String]>,
    role: Role,
    group: Option<GroupId>,
    is_shared_read: bool,
    is_for_any_group: bool,
    /// The principal when the request arrived.
    first: Option<Arc<Principal>>,
}

impl Permit {
    fn authenticate(&self) -> Result<Arc<Principal>, ApiError> {
        let token = self.authorization.as_ref().map(bearer_token).transpose();
        let principal =
            token.and_then(|token| self.authenticator.authenticate(token, &self.certificate_names));
        principal.map_err(|e| ApiError::new(code::UNAUTHENTICATED, e.to_string()))
    }

    fn check(&self, principal: &Principal) -> Result<(), ApiError> {
        let has_same_groups = |p: &Arc<Principal>| p.visible_groups() == principal.visible_groups();
        let allowed = match self.is_shared_read {
            true if self.first.as_ref().is_none_or(has_same_groups) => Ok(()),
            true => Err(format!("the groups of {} have changed", principal.name)),
            false if self.is_for_any_group && principal.role >= self.role => Ok(()),
            false => principal.check(self.role, self.group.as_ref().map(|g| g.as_str())),
        };
        allowed.map_err(|why| ApiError::new(code::FORBIDDEN, why))
    }

    /// Resolves when the principals have changed so that the request would be refused.
    pub async fn revoked(self) -> ApiError {
        self.authenticator.wait_for(|| self.authenticate().and_then(|p| self.check(&p)).err()).await
    }
}

/// What follows from allowing a request.
#[derive(Default)]
pub(crate) struct Allowed {
    pub audit: Option<Audit>,
    /// Only for reads and heartbeats, which can stay open. Other requests finish: a refusal would
    /// hide that they have had an effect.
    pub permit: Option<Permit>,
}

/// Finds out who sends a request, and refuses it if the role does not allow it.
pub(crate) fn authorize(
    authenticator: Option<Arc<Authenticator>>,
    request: &mut Request,
) -> Result<Allowed, ApiError> {
    let path = request.uri().path();
    let route = request.extensions().get::<MatchedPath>().map_or(path, |r| r.as_str());
    let Some(role) = needed_role(request.method(), route) else {
        return Ok(Allowed::default());
    };
    if authenticator.is_none() && role != Role::Admin {
        return Ok(Allowed::default());
    }
    let connection = request.extensions().get::<Connection>().cloned().unwrap_or_default();
    let permit = authenticator.map(|authenticator| Permit {
        authenticator,
        authorization: request.headers().get(header::AUTHORIZATION).cloned(),
        certificate_names: connection.certificate_names,
        role,
        group: group_in(path),
        is_shared_read: role == Role::Read && SHARED_READS.contains(&route),
        is_for_any_group: route == METADATA_TICKETS,
        first: None,
    });
    let principal = permit.as_ref().map(Permit::authenticate).transpose()?;
    let caller = Caller { principal, address: connection.address };
    let audit = (role == Role::Admin && route != METADATA_TICKETS).then(|| {
        let target = request.uri().path_and_query().map_or(path, |p| p.as_str());
        caller.audit(format!("{} {target}", request.method()))
    });
    if let Some((permit, principal)) = permit.as_ref().zip(caller.principal.as_ref())
        && let Err(error) = permit.check(principal)
    {
        if let Some(audit) = audit {
            audit.finish(axum::http::StatusCode::FORBIDDEN.as_str());
        }
        return Err(error);
    }
    let can_stay_open = request.method() == Method::GET || route == operations::HEARTBEAT.path;
    let permit = permit.map(|permit| Permit { first: caller.principal.clone(), ..permit });
    request.extensions_mut().insert(caller);
    Ok(Allowed { audit, permit: permit.filter(|_| can_stay_open) })
}

/// The group id in a path, if it has one.
pub(crate) fn group_in(path: &str) -> Option<GroupId> {
    let segment = path.strip_prefix("/v1/groups/")?.split('/').next().filter(|n| !n.is_empty())?;
    Some(GroupId::from(&*percent_encoding::percent_decode_str(segment).decode_utf8().ok()?))
}

/// The token in the header `authorization: Bearer TOKEN`.
fn bearer_token(value: &HeaderValue) -> Result<&str, AuthenticationError> {
    let parts = value.to_str().ok().and_then(|v| v.split_once(' '));
    let token = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    token.map(|(_, token)| token.trim()).ok_or(AuthenticationError::Token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_routes_need_read_or_admin() {
        assert_eq!(needed_role(&Method::GET, "/v2/new"), Some(Role::Read));
        assert_eq!(needed_role(&Method::HEAD, "/metrics"), Some(Role::Read));
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS] {
            assert_eq!(needed_role(&method, "/v2/new"), Some(Role::Admin));
            assert_eq!(needed_role(&method, "/assets/x"), Some(Role::Admin));
        }
        assert_eq!(needed_role(&Method::HEAD, "/healthz"), None);
    }

    /// A wrong role in the table would open an operation to everybody.
    #[test]
    fn only_these_operations_need_less_than_read_or_admin() {
        let open: Vec<_> = operations::all()
            .filter(|o| o.role != Some(Role::Admin) && !(o.method == "get" && o.role.is_some()))
            .map(|o| (o.method, o.path, o.role))
            .collect();
        let expected = [
            ("post", "/v1/groups/{group}/members/{member}/heartbeat", Some(Role::Member)),
            ("delete", "/v1/groups/{group}/members/{member}", Some(Role::Member)),
            ("put", "/v1/groups/{group}/offsets", Some(Role::Member)),
            ("post", "/v1/groups/{group}/tickets", Some(Role::Member)),
            ("post", "/v1/groups/{group}/plan", Some(Role::Read)),
            ("patch", "/v1/groups/{group}/keys", Some(Role::Member)),
            ("put", "/v1/groups/{group}/keys", Some(Role::Member)),
            ("get", "/healthz", None),
            ("get", "/readyz", None),
        ];
        assert_eq!(open, expected);
        assert_eq!(needed_role(&Method::GET, "/v1/backup"), Some(Role::Admin));
    }
}
