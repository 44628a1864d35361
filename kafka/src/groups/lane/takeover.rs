//! Takes a group over from the upstream, once every member uses Baton (`safety.md` 32).
//!
//! 1. The members keep reading until each has applied its assignment.
//! 2. Each is [asked to stop](crate::groups::migration). Its commits still go to the upstream in its
//!    name.
//! 3. When all have stopped, Baton stores their generation and removes them at the upstream. They
//!    join Baton as new members, and the first join locks the group.
//!
//! If another client joins at the upstream meanwhile, the members get their partitions back.

use super::{Coordinator, Lane, LaneError, RETRY_INTERVAL, stays_upstream};
use crate::{
    error_codes::UNKNOWN_MEMBER_ID,
    groups::{lock::GroupAtUpstream, migration::MigratingMember},
    upstream::warnings::{self, MIGRATION},
};
use baton_coordinator::{
    command::Command,
    types::{history::list_members, ids::MemberId},
};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};
use tokio::time::sleep;

impl Lane {
    /// Starts a takeover if the group is ready for it.
    pub(super) async fn maintain_upstream_members(self: &Arc<Self>) -> Result<(), LaneError> {
        let members = &self.members;
        if stays_upstream(self.group.as_str()) || members.coordinator() != Coordinator::Upstream {
            return Ok(());
        }
        self.follow_term().await.inspect_err(|_| self.set_coordinator(Coordinator::Baton))?;
        let mut gone: BTreeSet<String> = members.known().keys().cloned().collect();
        let described = self.describe_members().await?;
        for m in &described.members {
            gone.remove(&m.id);
        }
        members.known().retain(|id, _| !gone.contains(id));
        let now = Instant::now();
        if described.members.is_empty() {
            self.set_coordinator(Coordinator::Baton);
        } else if let Some(direct) = self.select(&described, |m| m.is_none()) {
            self.show_wait(&format!("these members to use Baton's address: {direct}"));
        } else if let Some(busy) = self.select(&described, |m| m.is_some_and(|m| !m.is_ready(now)))
        {
            self.show_wait(&format!("these members to report their partitions: {busy}"));
        } else if !described.is_stable {
            self.show_wait("Kafka to finish a rebalance");
        } else if let Some(late) =
            self.select(&described, |m| m.is_some_and(|m| !m.enforce_timeout(now)))
        {
            self.show_wait(&format!("these members to release their partitions: {late}"));
        } else if !self.node.has_kafka_members(&self.group) {
            members.replaced().clear();
            self.set_coordinator(Coordinator::Changing);
            let group = self.group.as_str();
            tracing::info!(group, "all members use Baton, which takes the group over");
            tokio::spawn(self.clone().take_over());
        }
        Ok(())
    }

    async fn describe_members(&self) -> Result<GroupAtUpstream, LaneError> {
        let described = self.upstream.describe(self.group.as_str()).await?;
        let mut known = self.members.known();
        for m in &described.members {
            if let Some(member) = known.get_mut(&m.id) {
                member.learn_assignment(&m.assigned, Instant::now());
            }
        }
        Ok(described)
    }

    /// Names the members that match, if there are any. One that does not use Baton is `None`.
    fn select(
        &self,
        described: &GroupAtUpstream,
        matches: impl Fn(Option<&mut MigratingMember>) -> bool,
    ) -> Option<String> {
        let mut known = self.members.known();
        let selected = described.members.iter().filter(|m| matches(known.get_mut(&m.id)));
        let names: Vec<MemberId> =
            selected.map(|m| format!("{} ({})", m.id, m.client).into()).collect();
        (!names.is_empty()).then(|| list_members(&names))
    }

    pub(super) fn show_wait(&self, what: &str) {
        let text = format!("the group is migrating from Kafka, and Baton is waiting for {what}");
        warnings::show(MIGRATION, Some(self.group.as_str()), text);
    }

    fn set_coordinator(&self, coordinator: Coordinator) {
        self.members.coordinator.send_replace(coordinator);
        if coordinator == Coordinator::Baton {
            warnings::end_for(MIGRATION, &self.group);
        }
    }

    async fn take_over(self: Arc<Self>) {
        let end = loop {
            match self.remove_upstream_members().await {
                Ok(true) => break Coordinator::Baton,
                Ok(false) => {}
                Err(LaneError::Unavailable(error)) => {
                    tracing::debug!(group = self.group.as_str(), error, "not taken over, retrying");
                }
                Err(error) => {
                    tracing::info!(group = self.group.as_str(), %error, "not taken over");
                    break Coordinator::Upstream;
                }
            }
            sleep(RETRY_INTERVAL).await;
        };
        self.set_coordinator(end);
    }

    /// Removes the members at the upstream if all of them have stopped.
    async fn remove_upstream_members(&self) -> Result<bool, LaneError> {
        // No offset request is under way.
        let mut state = self.state().await;
        let described = self.describe_members().await?;
        self.follow_term().await?;
        let call_off = |message| Err(LaneError::Rejected { code: UNKNOWN_MEMBER_ID, message });
        let now = Instant::now();
        if let Some(direct) = self.select(&described, |m| m.is_none()) {
            return call_off(format!("these members do not use Baton's address: {direct}"));
        }
        if let Some(late) = self.select(&described, |m| m.is_some_and(|m| !m.enforce_timeout(now)))
        {
            return call_off(format!("these members do not release their partitions: {late}"));
        }
        let is_replaced = |instance: &String| self.members.replaced().contains(instance);
        for m in described.members.iter().filter(|m| m.instance_id.iter().any(is_replaced)) {
            self.members.known().entry(m.id.clone()).and_modify(MigratingMember::note_replacement);
        }
        if let Some(active) = self.select(&described, |m| !m.is_some_and(|m| m.has_stopped())) {
            self.show_wait(&format!("these members to release their partitions: {active}"));
            return Ok(false);
        }
        self.inherit_epoch(&described).await?;
        self.upstream.remove(self.group.as_str(), &described.members).await?;
        state.must_lock = true;
        let classic = described.members.iter().filter(|m| m.is_classic).count();
        self.members.removed.store(classic, Relaxed);
        Ok(true)
    }

    /// Stores the members' generation while the upstream still has them, because a later leader
    /// could not learn it.
    async fn inherit_epoch(&self, described: &GroupAtUpstream) -> Result<(), LaneError> {
        let seen = self.members.known().values().map(MigratingMember::highest_epoch).max();
        // Each removal starts an epoch, which the remaining members may still see.
        let epoch = seen.unwrap_or(0).saturating_add(described.members.len() as i32);
        self.accept(Some(Command::InheritEpoch { epoch })).await.map(drop)
    }
}
