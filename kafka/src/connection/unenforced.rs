//! Refuses group requests from a client whose prefixes Baton cannot enforce, because the upstream
//! answers them.

use super::{Requests, Session, configs};
use crate::{
    codec::{
        Message, RequestHeader, api,
        messages::{FindCoordinatorRequest, first_flexible},
    },
    error_codes::GROUP_AUTHORIZATION_FAILED,
    find_coordinator::{self, GROUP},
    frames::{BUFFERED_FRAME_MAX, ConnectionError},
    groups::Denied,
};
use baton_security::Groups;
use tokio::io::AsyncRead;

/// Whether every request of this API is about groups.
fn is_for_groups(key: i16) -> bool {
    matches!(
        key,
        api::OFFSET_COMMIT
            | api::OFFSET_FETCH
            | api::JOIN_GROUP..=api::LIST_GROUPS
            | api::TXN_OFFSET_COMMIT
            | api::DELETE_GROUPS
            | api::OFFSET_DELETE
            | api::CONSUMER_GROUP_HEARTBEAT
            | api::CONSUMER_GROUP_DESCRIBE
            | api::SHARE_GROUP_HEARTBEAT..=api::SHARE_ACKNOWLEDGE
            | api::STREAMS_GROUP_HEARTBEAT..=api::DELETE_SHARE_GROUP_OFFSETS
    )
}

/// Whether only the body of a request shows if it is about groups.
fn may_be_for_groups(key: i16) -> bool {
    matches!(
        key,
        api::FIND_COORDINATOR
            | api::DESCRIBE_CONFIGS
            | api::ALTER_CONFIGS
            | api::INCREMENTAL_ALTER_CONFIGS
            | api::LIST_CONFIG_RESOURCES
    )
}

impl Session<'_> {
    /// Why the client's group requests must not reach the upstream. None if it has no limit.
    pub(super) fn unenforced_limit(&self) -> Option<String> {
        let authenticator = self.gateway.config.authenticator.as_ref()?;
        let principal = authenticator.kafka_client(self.authentication().principal.as_deref())?;
        (*principal.visible_groups() != Groups::All).then(|| {
            format!(
                "{} is limited to groups that start with {}, which Baton cannot enforce for a \
                 request that Kafka answers, as with --upstream-groups; write * in the principals \
                 file, and use Kafka's ACLs",
                principal.name, principal.groups
            )
        })
    }
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// For an upstream that coordinates all groups. Returns true if it has answered the request.
    /// Clients begin with FindCoordinator, whose response can carry the reason. Any other group
    /// request closes the connection.
    pub(super) async fn refuse_if_limited(
        &mut self,
        length: usize,
        key: i16,
        version: i16,
    ) -> Result<bool, ConnectionError> {
        if !is_for_groups(key) && !may_be_for_groups(key) {
            return Ok(false);
        }
        let Some(reason) = self.session.unenforced_limit() else { return Ok(false) };
        if is_for_groups(key) || length > BUFFERED_FRAME_MAX {
            return Err(ConnectionError::Refused(reason));
        }
        let frame = &self.peek_frame(length).await?[..length];
        let (header, body) = RequestHeader::read(frame, first_flexible(key))?;
        if key != api::FIND_COORDINATOR {
            return match configs::includes_groups(key, version, body)? {
                true => Err(ConnectionError::Refused(reason)),
                false => Ok(false),
            };
        }
        let request = FindCoordinatorRequest::decode(body, version)?;
        if request.key_type != GROUP {
            return Ok(false);
        }
        self.read_frame(BUFFERED_FRAME_MAX).await?;
        let groups = request.coordinator_keys.iter().chain([&request.key]);
        let names = groups.map(|group| (group.clone(), GROUP_AUTHORIZATION_FAILED)).collect();
        let denied = Denied { names, ..Default::default() };
        let mut response = find_coordinator::respond(&request, version, |_| None, &[], &denied);
        for coordinator in &mut response.coordinators {
            coordinator.error_message = Some(reason.clone());
        }
        response.error_message = Some(reason);
        self.answer(&header, &response).await?;
        Ok(true)
    }
}
