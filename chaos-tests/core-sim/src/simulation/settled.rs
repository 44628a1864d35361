//! Checks of beliefs at any time, and of the whole state after the faults have ended.

use super::*;
use crate::client::{ClientPhase, KafkaClient};
use baton_checkers::state::Believer;
use baton_coordinator::{
    consumer_protocol::ConsumerProtocolAssignment,
    decide::changed_input,
    types::classic::{ClassicGroup, ClassicPhase},
    types::state::Group,
};

impl Simulation {
    pub(super) fn check_believers(&mut self) -> CheckResult {
        self.check_task_roles()?;
        let (now, client_checker) = (self.now, &self.client_checker);
        let members = self.processes.iter().flat_map(|p| {
            p.beliefs(now).map(move |(partition, token)| Believer {
                group: &p.group,
                partition,
                token,
                name: &p.name,
                waiver: p.waiver(now, token),
            })
        });
        let clients = self.clients.iter().filter(|c| c.alive()).flat_map(|c| {
            c.owned.keys().map(move |partition| {
                let waiver = client_checker.waiver(c, partition);
                Believer { group: &c.group, partition, token: 0, name: &c.name, waiver }
            })
        });
        self.checker.check_believers(now, members.chain(clients))
    }

    /// Every live process is a member and uses exactly the partitions in the state, and all groups
    /// are complete.
    pub(super) fn check_settled(&self) -> CheckResult {
        self.groups.iter().try_for_each(|id| self.check_group_settled(id))
    }

    pub(super) fn check_group_settled(&self, id: &GroupId) -> CheckResult {
        self.check_clients_settled(id)?;
        let members: BTreeMap<&MemberId, &HttpMember> = self
            .processes
            .iter()
            .filter(|p| p.alive() && p.group == *id)
            .map(|p| (&p.id, p))
            .collect();
        match self.replicas.newest().shard.group(id) {
            Some(g) => self.check_members_settled(id, g, &members),
            None if members.is_empty() => Ok(()),
            None => violation("live", format!("{id} does not exist, but has members")),
        }
    }

    fn check_members_settled(
        &self,
        id: &GroupId,
        g: &Group,
        members: &BTreeMap<&MemberId, &HttpMember>,
    ) -> CheckResult {
        let is_client =
            |m: &MemberId| self.clients.iter().any(|c| c.alive() && c.group == *id && c.id == *m);
        if let Some((m, x)) = g.members.iter().find(|(m, x)| {
            if x.has_lease() {
                members.get(*m).is_none_or(|p| p.incarnation != x.incarnation)
            } else {
                !is_client(m)
            }
        }) {
            return violation(
                "live",
                format!("{id}: {m} ({}) is a member without a live process", x.incarnation),
            );
        }
        if let Some(p) = members.values().find(|p| !g.members.contains_key(&p.id)) {
            return violation("live", format!("{id}: {} ({:?}) is not a member", p.name, p.phase));
        }
        if g.members.is_empty() && g.holds.is_empty() {
            return Ok(());
        }
        if let Some(s) = g.streams.as_deref() {
            return self.check_tasks_settled(id, g, s);
        }
        let topics = self.metadata.topics.iter().map(|(t, f)| (t.clone(), f.partitions)).collect();
        check_complete(id, g, &topics).map_err(|b| InvariantViolation {
            details: format!("{}; holds: {:?}", b.details, g.holds),
            ..b
        })?;
        let input = changed_input(g, &self.metadata, &crate::replicas::limits());
        if input.is_some() || g.can_continue_moves() {
            return violation("live", format!("{id} needs another target: {input:?}"));
        }
        for (m, x) in &g.members {
            let Some(p) = members.get(m).filter(|_| x.has_lease()) else { continue };
            let used: BTreeMap<&Partition, u64> = p.beliefs(self.now).collect();
            let assigned: BTreeMap<&Partition, u64> =
                x.assigned.iter().map(|(p, g)| (p, g.token.0)).collect();
            if used != assigned || p.epoch != x.epoch {
                return violation(
                    "live",
                    format!(
                        "{} uses {used:?} at epoch {}, but the state has {assigned:?} at epoch {}",
                        p.name, p.epoch, x.epoch
                    ),
                );
            }
            if !p.subscription_ambiguous && (*x.subscribed != p.subscribed || x.regex != p.regex) {
                return violation(
                    "live",
                    format!(
                        "{} subscribes to {:?} {:?}, but the state has {:?} {:?}",
                        p.name, p.subscribed, p.regex, x.subscribed, x.regex
                    ),
                );
            }
        }
        Ok(())
    }

    /// Every live client is a member and uses exactly the partitions in the state.
    fn check_clients_settled(&self, id: &GroupId) -> CheckResult {
        let clients: Vec<&KafkaClient> =
            self.clients.iter().filter(|c| c.alive() && c.group == *id).collect();
        let Some(g) = self.replicas.newest().shard.group(id) else {
            return match clients.first() {
                Some(c) => violation("live", format!("{id} does not exist, but {} waits", c.name)),
                None => Ok(()),
            };
        };
        for (r, x) in &g.regexes {
            let matching = baton_coordinator::decide::regexes::resolve(r, &self.metadata);
            let stored: BTreeSet<TopicName> = x
                .topics
                .iter()
                .filter(|t| self.metadata.topics.contains_key(*t))
                .cloned()
                .collect();
            if matching != stored {
                return violation(
                    "complete",
                    format!("{id}: /{r}/ matches {matching:?}, but the state has {stored:?}"),
                );
            }
        }
        for c in &clients {
            let state: Option<(BTreeSet<Partition>, Epoch)> = match &g.classic {
                Some(x) => x.members.get(&c.id).map(|m| {
                    let assignment = ConsumerProtocolAssignment::decode(&m.assignment.0);
                    let partitions = assignment.map(|a| a.partitions.into_iter().collect());
                    (partitions.unwrap_or_default(), x.generation)
                }),
                None => {
                    g.members.get(&c.id).map(|m| (m.assigned.keys().cloned().collect(), m.epoch))
                }
            };
            let used: BTreeSet<Partition> = c.owned.keys().cloned().collect();
            if c.phase != ClientPhase::Steady || state != Some((used.clone(), c.epoch)) {
                return violation(
                    "live",
                    format!(
                        "{id}: {} ({:?}, epoch {}) uses {used:?}, but the state has {state:?}",
                        c.name, c.phase, c.epoch
                    ),
                );
            }
        }
        g.classic.as_ref().map_or(Ok(()), |x| self.check_classic_settled(id, x, &clients))
    }

    fn check_classic_settled(
        &self,
        id: &GroupId,
        g: &ClassicGroup,
        clients: &[&KafkaClient],
    ) -> CheckResult {
        if let Some(m) = g.members.keys().find(|m| !clients.iter().any(|c| c.id == **m)) {
            return violation("live", format!("{id}: {m} is a member without a live client"));
        }
        if clients.is_empty() {
            return Ok(());
        }
        if g.phase != ClassicPhase::Stable {
            return violation("live", format!("{id} is {:?}", g.phase));
        }
        let expected: BTreeSet<Partition> = clients
            .iter()
            .flat_map(|c| &c.subscribed)
            .filter_map(|t| self.metadata.topics.get(t).map(|f| (t, f.partitions)))
            .flat_map(|(t, n)| (0..n).map(|p| Partition::new(t.clone(), p)))
            .collect();
        let used: BTreeSet<Partition> =
            clients.iter().flat_map(|c| c.owned.keys().cloned()).collect();
        let missing =
            |p: &Partition| !used.contains(p) && !self.client_checker.withheld(id, g.generation, p);
        if !used.is_subset(&expected) || expected.iter().any(missing) {
            return violation(
                "complete",
                format!("{id}: generation {} uses {used:?}, expected {expected:?}", g.generation),
            );
        }
        Ok(())
    }
}
