//! The requests of members, which Baton answers, or the upstream while it coordinates the group.

use super::{
    lane::{Coordinator, LaneError, is_unknown},
    migration::Migrates,
    service::{Caller, NodeGroups},
};
use crate::{
    codec::{DecodeError, Request, api, encode, messages::*},
    error_codes::*,
};

/// A request that a member sends for itself.
pub trait MemberRequest: Migrates + Request<Response: Send> + Send + Sync {
    /// The newest version of Kafka 2.8, or of the first Kafka that has the API.
    const UPSTREAM_VERSION: i16;
    /// The code that makes the member join again.
    const JOIN_AGAIN: i16 = REBALANCE_IN_PROGRESS;
    /// The code for an empty group id.
    const NO_GROUP_ID: i16 = INVALID_GROUP_ID;
    /// Lets Baton answer.
    fn answer(
        self,
        groups: &NodeGroups,
        caller: &Caller,
    ) -> impl Future<Output = Self::Response> + Send;
    fn group(&self) -> &str;
    /// Empty if the member has no id yet.
    fn member(&self) -> &str;
    /// The epoch of a request that says which partitions the member has. A join has epoch 0.
    fn report_epoch(&self) -> Option<i32> {
        None
    }
    /// The instance id of the static member that this request replaces at once.
    fn replaced_instance(&self) -> Option<&str> {
        None
    }
    fn error(response: &Self::Response) -> i16;
    fn refuse(&self, code: i16) -> Self::Response;
    /// The id that the response gives the member. `None`: the one of the request.
    fn given_member(_: &Self::Response) -> Option<&str> {
        None
    }
    /// Asks Baton for a new member id.
    fn forget_member(&mut self) {}
    /// Replaces an error that would end or stall the client by one that makes it join again.
    /// `has_stopped`: Baton has taken the group over from this member.
    fn let_rejoin(&self, response: Self::Response, _has_stopped: bool) -> Self::Response {
        response
    }
}

/// The last version of JoinGroup in which a member gets its id and joins with one request.
const JOINS_WITHOUT_ID: i16 = 3;

impl NodeGroups {
    /// Answers a request, or passes it to the upstream.
    pub(super) async fn answer_member<R: MemberRequest>(
        &self,
        caller: Caller,
        body: &[u8],
    ) -> Result<Vec<u8>, DecodeError> {
        let (version, heartbeats) = (caller.version, caller.heartbeats.clone());
        let response = self.ask_coordinator::<R>(caller, body).await?;
        heartbeats.note_outcome(R::error(&response) == NONE);
        Ok(encode(&response, version))
    }

    async fn ask_coordinator<R: MemberRequest>(
        &self,
        mut caller: Caller,
        body: &[u8],
    ) -> Result<R::Response, DecodeError> {
        let version = caller.version;
        loop {
            let mut request = R::decode(body, version)?;
            if request.group().is_empty() {
                return Ok(request.refuse(R::NO_GROUP_ID));
            }
            let lane = self.lanes.find(request.group());
            let passing = lane.filter(|l| l.members.coordinator() != Coordinator::Baton);
            if let Some(lane) = passing {
                let denied = &caller.denied;
                let refused = denied.names.get(request.group()).or(denied.topics.values().next());
                if let Some(code) = refused {
                    return Ok(request.refuse(*code));
                }
                let check_order = || {
                    let (group, member) = (request.group(), caller.member(request.member()));
                    let check = |epoch| self.check_order(&caller, group, &member, epoch);
                    request.report_epoch().map_or(Ok(()), check)
                };
                match lane.pass(&request, version, &caller, check_order).await {
                    Ok(Some(response)) => return Ok(response),
                    Ok(None) => {
                        request.forget_member();
                        caller.version = version.min(JOINS_WITHOUT_ID);
                        caller.expected_joins = lane.members.expected_joins();
                    }
                    Err(e) => return Ok(request.refuse(e.code())),
                }
            }
            let response = request.answer(self, &caller).await;
            if R::error(&response) == NONE {
                return Ok(response);
            }
            let request = R::decode(body, version)?;
            match self.is_for_upstream(&request, R::error(&response)).await {
                Ok(true) => {}
                Ok(false) => {
                    let lane = self.lanes.find(request.group());
                    let has_stopped = lane.is_some_and(|l| l.members.has_stopped(request.member()));
                    return Ok(request.let_rejoin(response, has_stopped));
                }
                Err(e) => return Ok(request.refuse(e.code())),
            }
        }
    }

    /// Whether the upstream must answer a request that Baton has refused with this code.
    async fn is_for_upstream<R: MemberRequest>(
        &self,
        request: &R,
        code: i16,
    ) -> Result<bool, LaneError> {
        let lane = self.lanes.find(request.group());
        if lane.as_ref().is_some_and(|l| l.members.coordinator() != Coordinator::Baton) {
            return Ok(true);
        }
        if !is_unknown(code) || self.node.has_kafka_members(&request.group().into()) {
            return Ok(false);
        }
        match lane {
            Some(lane) if lane.members.has_stopped(request.member()) => {
                if R::KEY == api::JOIN_GROUP {
                    return Ok(false); // it has to drop its member id
                }
                let (code, message) = (R::JOIN_AGAIN, "the member must join again".into());
                Err(LaneError::Rejected { code, message })
            }
            _ => self.lanes.of(request.group()).find_upstream_members().await,
        }
    }
}

impl MemberRequest for JoinGroupRequest {
    const UPSTREAM_VERSION: i16 = 7;
    async fn answer(self, groups: &NodeGroups, caller: &Caller) -> Self::Response {
        groups.join_group(caller, self).await
    }
    fn group(&self) -> &str {
        &self.group_id
    }
    fn member(&self) -> &str {
        &self.member_id
    }
    fn report_epoch(&self) -> Option<i32> {
        Some(0)
    }
    fn replaced_instance(&self) -> Option<&str> {
        self.group_instance_id.as_deref().filter(|_| self.member_id.is_empty())
    }
    fn error(response: &JoinGroupResponse) -> i16 {
        response.error_code
    }
    fn refuse(&self, error_code: i16) -> JoinGroupResponse {
        let member_id = self.member_id.clone();
        JoinGroupResponse { error_code, member_id, ..Default::default() }
    }
    fn given_member(response: &JoinGroupResponse) -> Option<&str> {
        Some(&response.member_id)
    }
    fn forget_member(&mut self) {
        self.member_id.clear();
    }
}

/// Classic members do not expect a loading coordinator in the response to a heartbeat or a sync.
/// aiokafka treats that error as fatal.
fn avoid_loading(code: i16) -> i16 {
    if code == COORDINATOR_LOAD_IN_PROGRESS { COORDINATOR_NOT_AVAILABLE } else { code }
}

impl MemberRequest for SyncGroupRequest {
    const UPSTREAM_VERSION: i16 = 5;
    async fn answer(self, groups: &NodeGroups, caller: &Caller) -> Self::Response {
        groups.sync_group(caller, self).await
    }
    fn group(&self) -> &str {
        &self.group_id
    }
    fn member(&self) -> &str {
        &self.member_id
    }
    fn error(response: &SyncGroupResponse) -> i16 {
        response.error_code
    }
    fn refuse(&self, error_code: i16) -> SyncGroupResponse {
        SyncGroupResponse { error_code: avoid_loading(error_code), ..Default::default() }
    }
}

impl MemberRequest for HeartbeatRequest {
    const UPSTREAM_VERSION: i16 = 4;
    async fn answer(self, groups: &NodeGroups, caller: &Caller) -> Self::Response {
        groups.heartbeat(caller, self).await
    }
    fn group(&self) -> &str {
        &self.group_id
    }
    fn member(&self) -> &str {
        &self.member_id
    }
    fn error(response: &HeartbeatResponse) -> i16 {
        response.error_code
    }
    fn refuse(&self, error_code: i16) -> HeartbeatResponse {
        HeartbeatResponse { error_code: avoid_loading(error_code), ..Default::default() }
    }
}

impl MemberRequest for LeaveGroupRequest {
    const UPSTREAM_VERSION: i16 = 4;
    async fn answer(self, groups: &NodeGroups, caller: &Caller) -> Self::Response {
        groups.leave_group(caller, self).await
    }
    fn group(&self) -> &str {
        &self.group_id
    }
    fn member(&self) -> &str {
        self.members.first().map_or(&self.member_id, |m| &m.member_id)
    }
    fn error(response: &LeaveGroupResponse) -> i16 {
        let code = response.members.first().map(|m| m.error_code);
        code.filter(|_| response.error_code == NONE).unwrap_or(response.error_code)
    }
    fn refuse(&self, error_code: i16) -> LeaveGroupResponse {
        LeaveGroupResponse { error_code, ..Default::default() }
    }
}

impl MemberRequest for ConsumerGroupHeartbeatRequest {
    const UPSTREAM_VERSION: i16 = 1;
    const JOIN_AGAIN: i16 = FENCED_MEMBER_EPOCH;
    const NO_GROUP_ID: i16 = INVALID_REQUEST;
    async fn answer(self, groups: &NodeGroups, caller: &Caller) -> Self::Response {
        groups.consumer_group_heartbeat(caller, self).await
    }
    fn group(&self) -> &str {
        &self.group_id
    }
    fn member(&self) -> &str {
        &self.member_id
    }
    fn report_epoch(&self) -> Option<i32> {
        Some(self.member_epoch).filter(|epoch| *epoch < 0 || self.topic_partitions.is_some())
    }
    fn error(response: &ConsumerGroupHeartbeatResponse) -> i16 {
        response.error_code
    }
    fn refuse(&self, error_code: i16) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse { error_code, ..Default::default() }
    }
    fn given_member(response: &ConsumerGroupHeartbeatResponse) -> Option<&str> {
        response.member_id.as_deref()
    }
    /// The member's group may have been at the upstream, or may have expired in Baton. Kafka would
    /// still know it, and clients treat GROUP_ID_NOT_FOUND as fatal. @platformatic/kafka does not
    /// join again after UNKNOWN_MEMBER_ID either.
    fn let_rejoin(&self, mut response: Self::Response, has_stopped: bool) -> Self::Response {
        let code = response.error_code;
        let is_lost = code == GROUP_ID_NOT_FOUND || has_stopped && code == UNKNOWN_MEMBER_ID;
        if self.member_epoch > 0 && is_lost {
            response.error_code = Self::JOIN_AGAIN;
        }
        response
    }
}
