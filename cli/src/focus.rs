//! The options that limit a command to one member, partition or key of a group.

use crate::{
    api::{Api, Exit, Failure},
    group_list::path,
    key_details,
    output::partitions,
    text::{printable, suggest},
    warm,
};
use baton_api_types::{
    AssignmentResponse, GroupView, HistoryRecord, KeyDetails, Moved, OwnerState, PreparationView,
    SuspendedKey,
};
use baton_client::http::escape;
use std::collections::BTreeSet;

#[derive(clap::Args, Debug, Default)]
pub struct Focus {
    /// Show only this member
    #[arg(long)]
    pub member: Option<String>,
    /// Show only this partition
    #[arg(long, value_name = "TOPIC:N")]
    pub partition: Option<String>,
    /// Show only this key
    #[arg(long, value_name = "NAME", conflicts_with = "partition")]
    pub key: Option<String>,
}

impl Focus {
    /// The filter for a query of the history.
    pub fn query(&self) -> String {
        let filters =
            [("member", &self.member), ("partition", &self.partition), ("key", &self.key)];
        let filter = |(name, value): (&str, &Option<String>)| {
            Some(format!("&{name}={}", escape(value.as_ref()?)))
        };
        filters.into_iter().filter_map(filter).collect()
    }

    pub fn has_partition(&self, topic: &str, number: i32, key: Option<&str>) -> bool {
        self.partition.as_ref().is_none_or(|p| *p == format!("{topic}:{number}"))
            && self.key.as_deref().is_none_or(|name| key == Some(name))
    }

    pub fn has_member(&self, id: &str) -> bool {
        self.member.as_deref().is_none_or(|member| member == id)
    }

    pub fn partition_name(&self) -> Option<&String> {
        self.partition.as_ref().or(self.key.as_ref())
    }

    /// Says who owns the partition, or what the member owns. None without these options.
    pub fn introduce(&self, api: &Api, g: &GroupView) -> Result<Option<String>, Failure> {
        let Some(name) = self.partition_name().map(|name| printable(name)) else {
            return Ok(self.member.as_ref().map(|id| {
                let Some(m) = g.members.iter().find(|m| m.member_id == *id) else {
                    return format!("{} is not a member of {}.", printable(id), g.group);
                };
                let limit = m.max_partitions.map(|n| format!(" Its `max_partitions` is {n}."));
                format!("{id} owns {}.{}", partitions(&m.assigned), limit.unwrap_or_default())
            }));
        };
        let all: AssignmentResponse =
            key_details::read_about(api, &path(&g.group, "/assignment"), self.key.as_deref())?;
        let mut all = all.partitions.iter();
        let Some(p) = all.find(|p| self.has_partition(&p.topic, p.partition, p.key.as_deref()))
        else {
            let describe = suggest("group describe", &[&g.group]);
            let message = format!("{} has no {name}; {describe} shows what it has", g.group);
            return Err(Failure::with_exit(Exit::NotFound, message));
        };
        Ok(Some(match (&p.owner, p.state) {
            (Some(owner), OwnerState::Held) => format!("{name} is held for {owner}."),
            (Some(owner), _) => format!("{name} is owned by {owner}."),
            (None, _) => format!("{name} has no owner."),
        }))
    }

    /// Removes what concerns only others. A move concerns both of its members.
    pub fn narrow(&self, g: &mut GroupView) {
        let all = g.clone();
        let owners = warm::owners(&all);
        let targets = all.members.iter().filter(|m| self.has_member(&m.member_id));
        let awaited: BTreeSet<(&str, i32)> = targets
            .flat_map(|m| &m.target)
            .flat_map(|t| t.partitions.iter().map(|p| (&*t.topic, *p)))
            .collect();
        let concerns = |member: &str, topic: &str, number: i32, key: &Option<String>| {
            let is_owner = owners.get(&(topic, number)).is_some_and(|o| self.has_member(o));
            self.has_partition(topic, number, key.as_deref())
                && (self.has_member(member) || is_owner || awaited.contains(&(topic, number)))
        };
        g.stuck_because.retain(|s| concerns(&s.member_id, &s.topic, s.partition, &s.key));
        g.holds.retain(|h| concerns(&h.member_id, &h.topic, h.partition, &h.key));
        let names_partition = self.partition_name().is_some();
        for m in &mut g.members {
            let id = &m.member_id;
            m.upcoming.retain(|x: &PreparationView| concerns(id, &x.topic, x.partition, &x.key));
            let owns = m.assigned.iter().chain(&m.pending_revocation).any(|t| {
                let key = |i: usize| t.keys.get(i).map(String::as_str);
                t.partitions
                    .iter()
                    .enumerate()
                    .any(|(i, p)| self.has_partition(&t.topic, *p, key(i)))
            });
            m.handing_over &= self.has_member(id) && (owns || !names_partition);
            if owns && names_partition {
                g.unplaced = None;
            }
        }
    }

    /// Follows [`Focus::narrow`]. `key` is the key in focus, which the bounded lists can lack.
    pub fn narrow_health(&self, g: &mut GroupView, key: Option<&KeyDetails>) {
        let Some(h) = &mut g.health else { return };
        h.suspended.clear();
        if let Some(k) = key.cloned() {
            h.stalls = k.stall.into_iter().collect();
            h.suspended
                .extend(k.suspended.map(|suspension| SuspendedKey { key: k.view.key, suspension }));
        }
        h.stalls.retain(|s| {
            self.has_member(&s.member_id)
                && self.has_partition(&s.topic, s.partition, s.key.as_deref())
        });
        h.failing = h.stalls.iter().filter(|s| s.error.is_some()).count() as u64;
        h.loading = h.stalls.len() as u64 - h.failing;
        h.suspended_count = h.suspended.len() as u64;
        h.postponed.retain_mut(|p| {
            let member = g.members.iter().filter(|m| m.member_id == p.member_id);
            p.partitions =
                p.partitions.min(member.flat_map(|m| warm::upcoming(m, false)).count() as u64);
            p.partitions > 0
        });
        h.failing_members.retain(|id| self.member.as_ref() == Some(id));
        h.on_probation.retain(|id| self.member.as_ref() == Some(id));
        h.suspects.take_if(|s| self.key.as_ref().is_none_or(|key| !s.keys.contains(key)));
    }

    /// The records that concern the focus. A takeover concerns the partitions that left its member.
    pub fn select(&self, records: &[HistoryRecord]) -> Vec<HistoryRecord> {
        let has = |m: &Moved| self.has_partition(&m.topic, m.partition, m.key.as_deref());
        let concerns = |(i, r): &(usize, &HistoryRecord)| {
            let moves = || r.moved.iter().chain(&r.planned);
            let members = moves().flat_map(|m| [&m.from, &m.to]).chain([&r.member_id]);
            let is_named = || {
                let next = || records[*i..].iter().flat_map(|r| &r.moved).find(|m| has(m));
                moves().any(has)
                    || self.key.as_ref().is_some_and(|key| r.keys.contains(key))
                    || (r.kind == "takeover" && next().is_some_and(|m| m.from == r.member_id))
            };
            (self.member.is_none() || members.flatten().any(|id| self.has_member(id)))
                && (self.partition_name().is_none() || is_named())
        };
        records.iter().enumerate().filter(concerns).map(|(_, r)| r.clone()).collect()
    }
}
