//! The requests of the classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup.

use super::{
    lane::LaneError,
    member_ids::client_instance,
    service::{Caller, NodeGroups, UNEXPECTED, error_code},
};
use crate::{
    codec::messages::{
        HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
        JoinGroupResponseMember, LeaveGroupRequest, LeaveGroupResponse,
        LeaveGroupResponseMemberResponse as LeftMember, SyncGroupRequest, SyncGroupResponse,
    },
    error_codes::*,
};
use baton_coordinator::{
    command::classic::{
        ClassicCode, ClassicCommand, ClassicHeartbeat, ClassicResponse, JoinGroup,
        JoinedGeneration, Leaver, SyncGroup,
    },
    command::{Command, ConsumerHeartbeat, GroupError, Response},
    credentials::mask,
    types::{classic::Opaque, state::MemberKind},
};
use baton_node::RequestError;
use std::{ops::RangeInclusive, time::Instant};

/// Kafka's defaults of `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
const DEFAULT_SESSIONS_MS: RangeInclusive<i32> = 6_000..=1_800_000;

impl NodeGroups {
    pub(super) async fn join_group(
        &self,
        caller: &Caller,
        request: JoinGroupRequest,
    ) -> JoinGroupResponse {
        let (group, member) = (request.group_id.clone(), request.member_id.clone());
        let refuse = |code: i16, member: String| JoinGroupResponse {
            error_code: code,
            member_id: member,
            ..Default::default()
        };
        if let Err(e) = caller.check(&group) {
            return refuse(e.code(), member);
        }
        match self.allows_session(&request).await {
            Ok(true) => {}
            Ok(false) => return refuse(ClassicCode::InvalidSessionTimeout.number(), member),
            Err(e) => return refuse(e.code(), member),
        }
        let command = ClassicCommand::Join(Box::new(join(caller, request)));
        let result = match self.lanes.join(&group, Command::Classic(command)).await {
            Ok(result) => result,
            Err(e) => return refuse(e.code(), member),
        };
        match result {
            Ok(Response::Classic(ClassicResponse::Joined(joined))) => joined_response(*joined),
            Ok(_) => refuse(UNEXPECTED, member),
            Err(e) => {
                let given = match &e {
                    RequestError::Group(GroupError::Classic { member, .. }) => member.clone(),
                    _ => None,
                };
                refuse(error_code(&e), given.map_or(member, String::from))
            }
        }
    }

    /// Whether the session timeout of a join is within Kafka's default limits or the upstream's.
    /// Kafka checks it before the member id, so a join with an unknown id asks without side effects.
    async fn allows_session(&self, join: &JoinGroupRequest) -> Result<bool, LaneError> {
        // A member with an id has been checked, and may join again while the upstream is away.
        if DEFAULT_SESSIONS_MS.contains(&join.session_timeout_ms) || !join.member_id.is_empty() {
            return Ok(true);
        }
        let (member_id, group_instance_id) = ("baton-probe".into(), None);
        let probe = JoinGroupRequest { member_id, group_instance_id, ..join.clone() };
        let answer = self.lanes.ask_upstream(&join.group_id, &probe, 7..=7).await?;
        match answer.map(|a| a.error_code) {
            Some(code) if RETRIABLE.contains(&code) => {
                Err(LaneError::Unavailable("the upstream's coordinator is not ready".into()))
            }
            code => Ok(code != Some(ClassicCode::InvalidSessionTimeout.number())),
        }
    }

    pub(super) async fn sync_group(
        &self,
        caller: &Caller,
        request: SyncGroupRequest,
    ) -> SyncGroupResponse {
        if let Err(e) = caller.check(&request.group_id) {
            return SyncGroupResponse { error_code: e.code(), ..Default::default() };
        }
        let assignments = request.assignments.into_iter();
        let member = caller.member(&request.member_id);
        let command = ClassicCommand::Sync(SyncGroup {
            member: member.clone(),
            instance_id: caller.instance(request.group_instance_id),
            generation: request.generation_id,
            protocol_type: request.protocol_type,
            protocol: request.protocol_name,
            assignments: assignments
                .map(|a| (a.member_id.into(), Opaque::from(a.assignment)))
                .collect(),
        });
        let result = self.wait_for_members(&request.group_id, Command::Classic(command)).await;
        if result.is_ok() {
            caller.heartbeats.note(&request.group_id, &member, Some(Instant::now()));
        }
        match result {
            Ok(Response::Classic(ClassicResponse::Synced {
                protocol_type,
                protocol,
                assignment,
            })) => SyncGroupResponse {
                protocol_type,
                protocol_name: protocol,
                assignment: assignment.into(),
                ..Default::default()
            },
            Ok(_) => SyncGroupResponse { error_code: UNEXPECTED, ..Default::default() },
            Err(e) => SyncGroupResponse { error_code: error_code(&e), ..Default::default() },
        }
    }

    pub(super) async fn heartbeat(
        &self,
        caller: &Caller,
        request: HeartbeatRequest,
    ) -> HeartbeatResponse {
        if let Err(e) = caller.check(&request.group_id) {
            return HeartbeatResponse { error_code: e.code(), ..Default::default() };
        }
        let member = caller.member(&request.member_id);
        if self.node.is_led_elsewhere(&request.group_id.as_str().into()) {
            return HeartbeatResponse { error_code: NOT_COORDINATOR, ..Default::default() };
        }
        let heartbeat = ClassicHeartbeat {
            member,
            instance_id: caller.instance(request.group_instance_id),
            generation: request.generation_id,
            ignores_leaves: caller.heartbeats.may_lose_last_commit(),
        };
        let result = self.classic_heartbeat(caller, &request.group_id, heartbeat).await;
        let error_code = result.map_or_else(|e| error_code(&e), |_| NONE);
        HeartbeatResponse { error_code, ..Default::default() }
    }

    /// Up to version 2, the request has one member, whose error is that of the response.
    pub(super) async fn leave_group(
        &self,
        caller: &Caller,
        request: LeaveGroupRequest,
    ) -> LeaveGroupResponse {
        let asked: Vec<String> = request.members.iter().map(|m| m.member_id.clone()).collect();
        let leavers = if caller.version < 3 {
            vec![Leaver { member: caller.member(&request.member_id), ..Default::default() }]
        } else {
            let members = request.members.into_iter();
            members
                .map(|m| Leaver {
                    member: caller.member(&m.member_id),
                    instance_id: caller.instance(m.group_instance_id),
                    reason: m.reason.map(mask),
                })
                .collect()
        };
        let command = Command::Classic(ClassicCommand::Leave(leavers.clone()));
        let refuse =
            |error_code: i16| LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() };
        if let Err(e) = caller.check(&request.group_id) {
            return refuse(e.code());
        }
        for id in &asked {
            caller.heartbeats.note(&request.group_id, &caller.member(id), None);
        }
        let unknown = Err(ClassicCode::UnknownMemberId);
        let mut left = match self.request(&request.group_id, command).await {
            Ok(Response::Classic(ClassicResponse::Left(left))) => left,
            Ok(_) => return refuse(UNEXPECTED),
            Err(e) if error_code(&e) == UNKNOWN_MEMBER_ID => {
                leavers.into_iter().map(|leaver| (leaver, unknown)).collect()
            }
            Err(e) => return refuse(error_code(&e)),
        };
        for (leaver, result) in left.iter_mut().filter(|(_, result)| *result == unknown) {
            match self.remove_consumer(&request.group_id, leaver).await {
                Ok(true) => *result = Ok(()),
                Ok(false) => {}
                Err(e) => return refuse(error_code(&e)),
            }
        }
        let code =
            |result: &Result<(), ClassicCode>| result.map_or_else(ClassicCode::number, |()| NONE);
        if caller.version < 3 {
            return refuse(left.first().map_or(NONE, |(_, result)| code(result)));
        }
        let members = left.into_iter().zip(asked).map(|((leaver, result), member_id)| LeftMember {
            error_code: code(&result),
            member_id,
            group_instance_id: leaver.instance_id.as_ref().map(client_instance),
        });
        LeaveGroupResponse { members: members.collect(), ..Default::default() }
    }

    /// Admin clients also use LeaveGroup to remove a dynamic member of the consumer protocol.
    /// Returns whether the leaver was one.
    async fn remove_consumer(&self, group: &str, leaver: &Leaver) -> Result<bool, RequestError> {
        let is_consumer = self.node.read_group(&group.into(), |g| {
            g.members.get(&leaver.member).is_some_and(|m| match m.kind() {
                MemberKind::Consumer | MemberKind::Classic(_) => true,
                MemberKind::Http | MemberKind::Streams(_) => false,
            })
        });
        if leaver.instance_id.is_some() || is_consumer != Some(true) {
            return Ok(false);
        }
        let leave = ConsumerHeartbeat {
            version: 1,
            member: leaver.member.clone(),
            made_id: leaver.member.clone(),
            epoch: -1,
            rebalance_timeout_ms: -1,
            ..Default::default()
        };
        self.request(group, Command::ConsumerGroupHeartbeat(Box::new(leave))).await.map(|_| true)
    }
}

fn join(caller: &Caller, r: JoinGroupRequest) -> JoinGroup {
    let ms = |value: i32| u64::try_from(value).unwrap_or(0);
    let session_timeout_ms = ms(r.session_timeout_ms);
    JoinGroup {
        member: caller.member(&r.member_id),
        instance_id: caller.instance(r.group_instance_id),
        client_id: caller.client_id.clone(),
        client_host: caller.host.clone(),
        session_timeout_ms,
        // Version 0 has no rebalance timeout.
        rebalance_timeout_ms: match caller.version {
            0 => session_timeout_ms,
            _ => ms(r.rebalance_timeout_ms),
        },
        protocol_type: r.protocol_type,
        protocols: r.protocols.into_iter().map(|p| (p.name, Opaque::from(p.metadata))).collect(),
        version: caller.version,
        random: caller.new_member_bits(),
        reason: r.reason.map(mask),
        expected: caller.expected_joins,
    }
}

fn joined_response(joined: JoinedGeneration) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|m| JoinGroupResponseMember {
        member_id: m.member.into(),
        group_instance_id: m.instance_id.as_ref().map(client_instance),
        metadata: m.metadata.into(),
    });
    JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: joined.protocol_type,
        protocol_name: joined.protocol,
        leader: joined.assigning_member.into(),
        skip_assignment: joined.skip_assignment,
        member_id: joined.member.into(),
        members: members.collect(),
        ..Default::default()
    }
}
