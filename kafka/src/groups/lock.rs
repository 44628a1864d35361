//! The lock of a group at the upstream: Baton is the only member of the upstream's group of that
//! name, as a static member with a protocol that no consumer has.
//!
//! The upstream then refuses consumers and commits that bypass Baton. The next leader of the group
//! takes the lock over by joining with the same instance id. From then on the upstream refuses the
//! late requests of the former leader.

mod subscription;

pub use subscription::Subscription;

use super::{migration::Partitions, service::shortened};
use crate::{
    codec::messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DescribeGroupsRequest,
        FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest,
        JoinGroupRequestProtocol as Protocol, JoinGroupResponse, LeaveGroupRequest,
        LeaveGroupRequestMemberIdentity as Member, SyncGroupRequest,
        SyncGroupRequestAssignment as Assignment,
    },
    error_codes::*,
    upstream::{Connections, RequestFailure, account, first_success},
};
use baton_coordinator::{consumer_protocol::CONSUMER_PROTOCOL_TYPE, types::ids::Term};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

/// How long the upstream keeps a lock without a heartbeat. The first length that its settings
/// `group.min.session.timeout.ms` and `group.max.session.timeout.ms` allow is used.
const SESSIONS_MS: [i32; 8] = [45_000, 30_000, 20_000, 10_000, 6_000, 60_000, 300_000, 1_800_000];
/// Longer than `group.initial.rebalance.delay.ms`, which the first lock of a group takes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which an unfinished first lock is looked for.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Kafka's type of a classic member in a group of the consumer protocol.
const CLASSIC_MEMBER: i8 = 0;

/// A lock that this node has taken.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The term in which this node led the group before and after it took the lock.
    pub term: Term,
    pub member_id: String,
    pub generation: i32,
    pub subscription: Subscription,
}

/// Why a lock was not taken.
#[derive(Debug)]
pub enum LockError {
    /// Other members are in the upstream's group.
    Refused(i16),
    /// The upstream did not answer, or its coordinator is not ready.
    Unavailable(String),
}
impl From<RequestFailure> for LockError {
    fn from(e: RequestFailure) -> Self {
        Self::Unavailable(e.to_string())
    }
}

/// The members of a group at the upstream, without the lock.
#[derive(Debug, Default)]
pub struct GroupAtUpstream {
    /// Every member has its assignment.
    pub is_stable: bool,
    pub members: Vec<MemberAtUpstream>,
}

#[derive(Debug)]
pub struct MemberAtUpstream {
    pub id: String,
    pub instance_id: Option<String>,
    pub is_classic: bool,
    /// Its client id and host, for operators.
    pub client: String,
    /// Empty for the members of a classic group.
    pub assigned: Partitions,
}

fn client_name(id: &str, host: &str) -> String {
    format!("{} at {}", shortened(id), host.trim_start_matches('/'))
}

/// The upstream as the lanes use it.
#[derive(Clone)]
pub struct UpstreamGroup {
    pub connections: Arc<Connections>,
    /// The instance id and the protocol name of this Baton cluster. Another cluster is refused.
    pub lock_name: String,
    /// The index in [`SESSIONS_MS`] of the length that the upstream allows.
    pub session: Arc<AtomicUsize>,
}

impl UpstreamGroup {
    /// The interval at which locks are renewed: a third of their session.
    pub fn renew_interval(&self) -> Duration {
        let session = SESSIONS_MS[self.session.load(Relaxed) % SESSIONS_MS.len()];
        Duration::from_millis(session as u64 / 3)
    }

    /// The address of the upstream's coordinator of the group.
    pub async fn coordinator(&self, group: &str) -> Result<String, LockError> {
        let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let ask = |address: String| {
            let find = &find;
            async move {
                let found = self.connections.request(&address, find, 2).await?;
                let code = found.error_code;
                if code == NONE {
                    return Ok(format!("{}:{}", found.host, found.port));
                }
                if let Some(right) = account::missing_right(code) {
                    account::warn_of_missing(right, group);
                }
                let reason = format!("the upstream has no coordinator for the group (code {code})");
                Err(LockError::Unavailable(reason))
            }
        };
        first_success(self.connections.addresses(), ask).await.unwrap_or_else(|| {
            Err(LockError::Unavailable("no upstream address is configured".into()))
        })
    }

    /// Takes the lock, also from an earlier leader. The caller must lead the group in `term`.
    pub async fn take(
        &self,
        coordinator: &str,
        group: &str,
        term: Term,
        subscription: Subscription,
    ) -> Result<Lock, LockError> {
        let mut joined = self.join(coordinator, group, "", &subscription).await?;
        if joined.leader != joined.member_id {
            // The upstream has replaced an earlier lock without a rebalance, and still uses the
            // subscription of that lock.
            joined = self.join(coordinator, group, &joined.member_id, &subscription).await?;
        }
        self.sync(coordinator, group, joined, term, subscription).await
    }

    async fn sync(
        &self,
        coordinator: &str,
        group: &str,
        joined: JoinGroupResponse,
        term: Term,
        subscription: Subscription,
    ) -> Result<Lock, LockError> {
        let (member_id, generation) = (joined.member_id, joined.generation_id);
        let sync = SyncGroupRequest {
            group_id: group.into(),
            generation_id: generation,
            member_id: member_id.clone(),
            group_instance_id: Some(self.lock_name.clone()),
            assignments: vec![Assignment { member_id: member_id.clone(), assignment: Vec::new() }],
            ..Default::default()
        };
        check(self.connections.request(coordinator, &sync, 3).await?.error_code, group)?;
        Ok(Lock { term, member_id, generation, subscription })
    }

    /// Without a member id, the join replaces any earlier lock. With one, it starts a generation.
    async fn join(
        &self,
        coordinator: &str,
        group: &str,
        member_id: &str,
        subscription: &Subscription,
    ) -> Result<JoinGroupResponse, LockError> {
        let first = self.session.load(Relaxed);
        for session in first..first + SESSIONS_MS.len() {
            let session_ms = SESSIONS_MS[session % SESSIONS_MS.len()];
            let join = JoinGroupRequest {
                group_id: group.into(),
                session_timeout_ms: session_ms,
                rebalance_timeout_ms: session_ms,
                member_id: member_id.into(),
                group_instance_id: Some(self.lock_name.clone()),
                protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
                protocols: vec![Protocol {
                    name: self.lock_name.clone(),
                    metadata: subscription.encode(session_ms),
                }],
                ..Default::default()
            };
            let joined = self.connections.long_request(coordinator, JOIN_TIMEOUT, &join, 7).await?;
            if joined.error_code != INVALID_SESSION_TIMEOUT {
                self.session.store(session, Relaxed);
                return check(joined.error_code, group).map(|()| joined);
            }
        }
        let reason = "the upstream allows none of Baton's session timeouts: check its settings \
                      group.min.session.timeout.ms and group.max.session.timeout.ms";
        Err(LockError::Unavailable(reason.into()))
    }

    /// The members that are not Baton's lock.
    pub async fn describe(&self, group: &str) -> Result<GroupAtUpstream, LockError> {
        let coordinator = self.coordinator(group).await?;
        let describe = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        let mut described = self.connections.request(&coordinator, &describe, 5).await?.groups;
        let classic = described.pop().unwrap_or_default();
        check(classic.error_code, group)?;
        if classic.group_state != "Dead" {
            let members = classic.members.into_iter().map(|m| MemberAtUpstream {
                id: m.member_id,
                instance_id: m.group_instance_id,
                is_classic: true,
                client: client_name(&m.client_id, &m.client_host),
                assigned: Partitions::new(),
            });
            let members =
                members.filter(|m| m.instance_id.as_ref() != Some(&self.lock_name)).collect();
            return Ok(GroupAtUpstream { is_stable: classic.group_state == "Stable", members });
        }
        // Kafka shows groups of the consumer protocol as dead here. Older versions have none.
        let newest =
            self.connections.newest_version::<ConsumerGroupDescribeRequest>(&coordinator, 0..=1);
        let Some(version) = newest.await? else { return Ok(GroupAtUpstream::default()) };
        let describe =
            ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let mut described =
            self.connections.request(&coordinator, &describe, version).await?.groups;
        let consumer = described.pop().unwrap_or_default();
        let members = consumer.members.into_iter().map(|m| MemberAtUpstream {
            id: m.member_id,
            instance_id: m.instance_id,
            // Version 0 does not tell the type.
            is_classic: m.member_type == CLASSIC_MEMBER,
            client: client_name(&m.client_id, &m.client_host),
            assigned: m
                .assignment
                .topic_partitions
                .iter()
                .flat_map(|t| t.partitions.iter().map(|p| (t.topic_id, *p)))
                .collect(),
        });
        let is_stable = consumer.group_state == "Stable";
        Ok(GroupAtUpstream { is_stable, members: members.collect() })
    }

    /// Removes members that have stopped.
    pub async fn remove(&self, group: &str, members: &[MemberAtUpstream]) -> Result<(), LockError> {
        let coordinator = self.coordinator(group).await?;
        let classic = members.iter().filter(|m| m.is_classic).map(|m| Member {
            member_id: m.id.clone(),
            group_instance_id: m.instance_id.clone(),
            reason: None,
        });
        let leave = LeaveGroupRequest {
            group_id: group.into(),
            members: classic.collect(),
            ..Default::default()
        };
        if !leave.members.is_empty() {
            check(self.connections.request(&coordinator, &leave, 3).await?.error_code, group)?;
        }
        for m in members.iter().filter(|m| !m.is_classic) {
            let leave = ConsumerGroupHeartbeatRequest {
                group_id: group.into(),
                member_id: m.id.clone(),
                instance_id: m.instance_id.clone(),
                member_epoch: -1,
                ..Default::default()
            };
            check(self.connections.request(&coordinator, &leave, 0).await?.error_code, group)?;
        }
        Ok(())
    }

    /// Returns once the upstream shows the lock of a group that had no members. The upstream takes
    /// some seconds to grant such a lock, but no consumer can join it from then on.
    pub async fn wait_for_first_lock(&self, group: &str) -> Result<(), LockError> {
        sleep(LOOK_INTERVAL).await;
        let coordinator = self.coordinator(group).await?;
        let describe = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        loop {
            let described = self.connections.request(&coordinator, &describe, 4).await?;
            let is_first = described.groups.iter().any(|g| {
                let mut members = g.members.iter();
                g.group_state == "PreparingRebalance"
                    && members.any(|m| m.group_instance_id.as_ref() == Some(&self.lock_name))
            });
            if is_first {
                return Ok(());
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Renews the lock, and subscribes it to topics that have got offsets. `None`: the upstream has
    /// refused the lock. Unlike [`take`](Self::take), this never displaces a later lock.
    pub async fn renew(
        &self,
        coordinator: &str,
        group: &str,
        lock: Lock,
    ) -> Result<Option<Lock>, LockError> {
        let subscription = self.extend(coordinator, group, &lock.subscription).await?;
        if subscription != lock.subscription {
            let rejoined = async {
                let joined = self.join(coordinator, group, &lock.member_id, &subscription).await?;
                self.sync(coordinator, group, joined, lock.term, subscription).await
            };
            return match rejoined.await {
                Err(LockError::Refused(_)) => Ok(None),
                rejoined => rejoined.map(Some),
            };
        }
        let heartbeat = HeartbeatRequest {
            group_id: group.into(),
            generation_id: lock.generation,
            member_id: lock.member_id.clone(),
            group_instance_id: Some(self.lock_name.clone()),
        };
        let code = self.connections.request(coordinator, &heartbeat, 3).await?.error_code;
        Ok((code == NONE).then_some(lock))
    }

    /// Gives the lock up. Consumers may then join at the upstream.
    pub async fn leave(
        &self,
        coordinator: &str,
        group: &str,
        lock: &Lock,
    ) -> Result<(), RequestFailure> {
        let member = Member {
            member_id: lock.member_id.clone(),
            group_instance_id: Some(self.lock_name.clone()),
            reason: None,
        };
        let leave = LeaveGroupRequest {
            group_id: group.into(),
            members: vec![member],
            ..Default::default()
        };
        self.connections.request(coordinator, &leave, 3).await.map(drop)
    }
}

fn check(code: i16, group: &str) -> Result<(), LockError> {
    if let Some(right) = account::missing_right(code) {
        account::warn_of_missing(right, group);
        return Err(LockError::Unavailable(format!("Baton's account needs {right}")));
    }
    match code {
        NONE => Ok(()),
        code if RETRIABLE.contains(&code) => Err(LockError::Unavailable(format!(
            "the upstream's coordinator returned error code {code}"
        ))),
        code => Err(LockError::Refused(code)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_right_is_not_taken_for_members_of_the_upstream() {
        assert!(matches!(
            check(GROUP_AUTHORIZATION_FAILED, "billing"),
            Err(LockError::Unavailable(_))
        ));
        let refused = check(INCONSISTENT_GROUP_PROTOCOL, "billing");
        assert!(matches!(refused, Err(LockError::Refused(INCONSISTENT_GROUP_PROTOCOL))));
    }
}
