//! The lane of each group at its leader: one commit at a time goes to the upstream.
//!
//! Baton decides who may read and commit offsets, the upstream stores them. A request passes these
//! steps while no other offset request of the group runs:
//!
//! 1. The lane has the lock of the group, taken in a term in which this node leads it.
//! 2. The coordinator accepts the request under a valid lease of the same term. So no later leader
//!    had taken the lock over before.
//! 3. The upstream carries the request out in the name of the lock.
//!
//! Commits that wait for their turn pass these steps together, as one request. A read needs its
//! turn only for the first two.
//!
//! A later leader takes the lock over before its first request, reads included. From then on the
//! upstream refuses what this node still sends. If the outcome of a request is unknown, this node
//! takes the lock again for the same reason.

use super::{
    lane::{ANSWER_TIMEOUT, Answers, Lane, LaneError, OffsetRequest, stays_upstream},
    lock::{LockError, UpstreamGroup},
    long_polls::RENEWAL_INTERVAL,
    service::request,
    unused::drop_unused_groups,
};
use crate::{
    codec::{
        Request,
        messages::{
            DeleteGroupsRequest, DeleteGroupsResponse, OffsetDeleteRequest, OffsetDeleteResponse,
        },
    },
    error_codes::*,
};
use baton_coordinator::{
    command::classic::ClassicCommand,
    command::{Command, Response},
    types::ids::GroupId,
};
use baton_node::{Line, Node, Permit, RequestError, Work};
use futures_util::{StreamExt, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Time limit for a description by the upstream.
pub(super) const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// A join ends by the timers of the group, not by this limit.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3_600);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// Lanes that are maintained at the same time.
const MAINTAINED_AT_ONCE: usize = 32;

/// The lanes of the groups that this node leads.
pub struct Lanes(pub Arc<Shared>);

pub struct Shared {
    pub node: Node,
    pub upstream: UpstreamGroup,
    lanes: Mutex<BTreeMap<GroupId, Arc<Lane>>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Lanes {
    pub fn new(node: Node, upstream: UpstreamGroup) -> Self {
        let shared = Arc::new(Shared { node, upstream, lanes: Mutex::default() });
        tokio::spawn(maintain(Arc::downgrade(&shared)));
        tokio::spawn(drop_unused_groups(Arc::downgrade(&shared)));
        Self(shared)
    }

    /// Executes the join of a classic member.
    pub async fn join(
        &self,
        group: &str,
        command: Command,
    ) -> Result<Result<Response, RequestError>, LaneError> {
        // A classic join waits for the other members, so it keeps no permit.
        self.prepare_join(group, &command).await?;
        Ok(self.request_as_leader(group, command).await)
    }

    /// Returns when the group is locked, and it is the join's turn.
    pub async fn prepare_join(&self, group: &str, command: &Command) -> Result<Permit, LaneError> {
        self.lock_for_join(group, command).await?;
        let (node, group) = (&self.0.node, GroupId::from(group));
        if let Command::Classic(ClassicCommand::Join(join)) = command
            && joins_again(command)
            && node.read_group(&group, |g| g.has_member(&join.member)) == Some(true)
        {
            // The group waits for its members only for their rebalance timeout.
            let patience = Duration::from_millis(join.rebalance_timeout_ms / 2);
            let renewals = Duration::from_millis(join.session_timeout_ms / 3).max(RENEWAL_INTERVAL);
            node.admit_member(Work::Rejoin, (&group, &join.member), patience, renewals).await;
            return Ok(Permit::default());
        }
        Ok(node.admit(Work::Join, Line::Group(group)).await?)
    }

    /// Returns when no consumer can join at the upstream any more.
    ///
    /// A classic member that joins again does not depend on the upstream (`safety.md` 31). If it were
    /// refused, it would lose its session. kafkajs would keep sending heartbeats instead, and send
    /// its commits to the former leader forever.
    async fn lock_for_join(&self, group: &str, command: &Command) -> Result<(), LaneError> {
        let lane = self.0.lane(group.into());
        let locking = lane.clone();
        // A task, because the lock must be complete even if the client gives up.
        let locked = tokio::spawn(async move { locking.lock_for_member().await });
        let is_member = || joins_again(command) && self.0.node.has_kafka_members(&group.into());
        let locked = match is_member() {
            true => timeout(ANSWER_TIMEOUT, locked).await.ok(),
            false => lane.in_time(locked).await.ok(),
        };
        let locked = match locked {
            Some(Ok(result)) => result,
            Some(Err(e)) => Err(LaneError::Unavailable(e.to_string())),
            None => Err(LaneError::Unavailable("the group is being locked".into())),
        };
        match locked {
            Err(LaneError::Unavailable(_)) if is_member() => Ok(()),
            locked => locked,
        }
    }

    /// Executes a command only if this node leads the group, and so has its lane.
    pub async fn request_as_leader(
        &self,
        group: &str,
        command: Command,
    ) -> Result<Response, RequestError> {
        let joined = self.0.node.request_as_leader(request(group.into(), command), JOIN_TIMEOUT);
        joined.await.map(|(_, response)| response)
    }

    /// The instance id of Baton's lock at the upstream.
    pub fn lock_name(&self) -> &str {
        &self.0.upstream.lock_name
    }

    /// Asks the upstream's coordinator of a group with the newest version of `versions` that it
    /// supports. `None`: it supports none.
    pub async fn ask_upstream<R: Request>(
        &self,
        group: &str,
        request: &R,
        versions: RangeInclusive<i16>,
    ) -> Result<Option<R::Response>, LaneError> {
        self.ask_coordinator(self.0.upstream.coordinator(group), request, versions).await
    }

    /// The same for the coordinator that `search` finds.
    pub(super) async fn ask_coordinator<R: Request>(
        &self,
        search: impl Future<Output = Result<String, LockError>>,
        request: &R,
        versions: RangeInclusive<i16>,
    ) -> Result<Option<R::Response>, LaneError> {
        let answer = async {
            let (upstream, coordinator) = (&self.0.upstream, search.await?);
            let newest = upstream.connections.newest_version::<R>(&coordinator, versions).await;
            let Some(version) = newest.map_err(LockError::from)? else { return Ok(None) };
            let answer = upstream.connections.request(&coordinator, request, version).await;
            Ok(Some(answer.map_err(LockError::from)?))
        };
        timeout(UPSTREAM_TIMEOUT, answer).await.unwrap_or_else(|_| {
            Err(LaneError::Unavailable("the upstream's coordinator does not answer".into()))
        })
    }

    /// Sends a request to the upstream's coordinator of a group, with the client id of the client.
    pub async fn pass_to_upstream<R: Request>(
        &self,
        group: &str,
        request: &R,
        version: i16,
        client_id: &str,
    ) -> Result<R::Response, LaneError> {
        let upstream = &self.0.upstream;
        let coordinator = upstream.coordinator(group).await?;
        let connections = &upstream.connections;
        let sent = connections.pass(&coordinator, UPSTREAM_TIMEOUT, client_id, request, version);
        Ok(sent.await.map_err(LockError::from)?)
    }

    /// The lane of the group, if it has one.
    pub fn find(&self, group: &str) -> Option<Arc<Lane>> {
        match stays_upstream(group) {
            true => Some(self.of(group)),
            false => locked(&self.0.lanes).get(&GroupId::from(group)).cloned(),
        }
    }

    /// The lane of the group.
    pub fn of(&self, group: &str) -> Arc<Lane> {
        self.0.lane(group.into())
    }

    /// Reads offsets, also while the first lock of the group is being taken.
    pub async fn read<R: OffsetRequest>(
        &self,
        group: &str,
        read: R,
    ) -> Result<Answers<R>, LaneError> {
        let lane = self.of(group);
        let answers = async {
            tokio::select! { biased;
                () = lane.first_lock_shown() => {}
                answers = lane.read(read.clone()) => return answers,
            }
            match lane.read_early(&read).await? {
                Some(answers) => Ok(answers),
                None => lane.read(read).await,
            }
        };
        lane.in_time(answers).await?
    }

    /// Deletes the offsets of a group without members at the upstream. `existed`: Baton had the
    /// group, so that it need not exist there.
    pub async fn delete_group(&self, group: &str, existed: bool) -> (i16, Option<String>) {
        let lane = self.0.lane(group.into());
        let delete = DeleteGroupsRequest { groups_names: vec![group.into()] };
        let error = |r: &DeleteGroupsResponse| r.results.first().map_or(NONE, |r| r.error_code);
        match lane.run_unlocked(&delete, 1, error).await {
            Ok(response) => match error(&response) {
                code if existed && code == GROUP_ID_NOT_FOUND => (NONE, None),
                code => (code, Some(format!("the upstream returned error code {code}"))),
            },
            Err(e) => (e.code(), Some(e.to_string())),
        }
    }

    pub async fn delete_offsets(
        &self,
        delete: &OffsetDeleteRequest,
    ) -> Result<OffsetDeleteResponse, LaneError> {
        self.0.lane(delete.group_id.as_str().into()).run_unlocked(delete, 0, deletion_error).await
    }
}

/// Whether a classic member joins with its id. The coordinator refuses ids that it has not given.
fn joins_again(command: &Command) -> bool {
    matches!(command, Command::Classic(ClassicCommand::Join(j)) if !j.member.as_str().is_empty())
}

/// The code that concerns a whole OffsetDelete. A lock subscribes to the topics that have offsets,
/// so an earlier leader's lock shows only in the codes of the partitions.
fn deletion_error(response: &OffsetDeleteResponse) -> i16 {
    let mut partitions = response.topics.iter().flat_map(|t| &t.partitions);
    let is_in_use = partitions.any(|p| p.error_code == GROUP_SUBSCRIBED_TO_TOPIC);
    if is_in_use { NON_EMPTY_GROUP } else { response.error_code }
}

impl Shared {
    pub fn lanes(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<Lane>>> {
        locked(&self.lanes)
    }

    fn lane(&self, group: GroupId) -> Arc<Lane> {
        let mut lanes = locked(&self.lanes);
        let lane = lanes.entry(group.clone()).or_insert_with(|| {
            Arc::new(Lane::new(self.node.clone(), self.upstream.clone(), group))
        });
        lane.clone()
    }
}

/// Renews the locks, takes over those of earlier leaders, and gives up those of groups without
/// members.
async fn maintain(shared: Weak<Shared>) {
    loop {
        let interval = shared.upgrade().map(|s| s.upstream.renew_interval());
        sleep(MAINTENANCE_INTERVAL.min(interval.unwrap_or_default())).await;
        let Some(shared) = shared.upgrade() else { return };
        let groups = shared.node.led_groups().into_iter();
        let led: BTreeSet<GroupId> =
            groups.filter(|g| g.has_kafka_members).map(|g| g.group).collect();
        led.iter().for_each(|group| drop(shared.lane(group.clone())));
        let lanes: Vec<Arc<Lane>> = locked(&shared.lanes).values().cloned().collect();
        stream::iter(lanes)
            .for_each_concurrent(MAINTAINED_AT_ONCE, async |lane| lane.maintain().await)
            .await;
        // A lane in use has more than one reference.
        locked(&shared.lanes).retain(|group, lane| {
            Arc::strong_count(lane) > 1 || led.contains(group) || !lane.is_idle()
        });
    }
}
