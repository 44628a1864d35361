//! Checks of responses to Kafka clients.

use super::*;
use baton_coordinator::command::classic::*;
use baton_coordinator::records::Record;

/// A response that takes longer, ms, was held, or its entry is slow.
const HELD_MIN: Ms = 500;

/// The state when a commit arrived: the generation of a classic group, whether its assignment is
/// still missing, the token of another owner of the partition, and whether the member itself owns
/// it.
#[derive(Clone, Debug)]
pub struct CommitContext {
    generation: Option<i32>,
    completing: bool,
    owner: Option<FencingToken>,
    own: bool,
}

impl CommitContext {
    /// Why a commit under `epoch` must be refused, if `self` held when it arrived and `now` holds
    /// when the response is sent.
    fn refusal(
        &self,
        now: &CommitContext,
        epoch: i32,
        fresh: bool,
        rejoined: bool,
    ) -> Option<String> {
        let newer = self.generation.filter(|g| epoch >= 0 && *g > epoch);
        if let Some(generation) = newer.filter(|_| fresh && !rejoined) {
            return Some(format!("it names {epoch}, and the group was in generation {generation}"));
        }
        if fresh && self.completing && now.completing && self.generation == now.generation {
            return Some(format!("generation {epoch} has no assignment yet"));
        }
        (self.owner.is_some() && self.owner == now.owner)
            .then(|| "another member owned the partition all the time".into())
    }
}

/// The member whose session a response renews.
fn heard_member(command: &Command, result: &Result<Response, GroupError>) -> Option<MemberId> {
    match (command, result) {
        (_, Ok(Response::ConsumerGroupHeartbeat(v))) if v.epoch >= 0 => Some(v.member.clone()),
        (
            Command::Classic(ClassicCommand::Heartbeat(b)),
            Ok(_) | Err(GroupError::Classic { code: ClassicCode::RebalanceInProgress, .. }),
        ) => Some(b.member.clone()),
        _ => None,
    }
}

impl Simulation {
    /// Whether the request was sent on an earlier connection, which is closed by now. Kafka clients
    /// have one connection.
    pub(super) fn is_from_closed_connection(&mut self, call: usize) -> bool {
        let c = &self.calls[call];
        let Some(client) = c.client.map(|i| &mut self.clients[i]) else { return false };
        let older = c.sent < client.arrived;
        client.arrived = client.arrived.max(c.sent);
        older
    }

    /// The facts that decide whether a commit may be accepted.
    pub(super) fn commit_context(&self, call: usize) -> Option<CommitContext> {
        let c = &self.calls[call];
        let (member, offsets) = match &c.command {
            Command::KafkaCommit(k) => (&k.member, &k.offsets),
            Command::Classic(ClassicCommand::Commit(k)) => (&k.member, &k.offsets),
            _ => return None,
        };
        let g = self.replicas.newest().shard.group(&c.group)?;
        let (generation, completing) = (
            g.classic.as_ref().map(|x| x.generation),
            g.classic.as_ref().is_some_and(|x| {
                x.phase == baton_coordinator::types::classic::ClassicPhase::Completing
            }),
        );
        let owned = g.reader_of(&offsets.first()?.partition);
        let (owner, own) = (
            owned.filter(|o| o.member != *member).map(|o| o.token),
            owned.is_some_and(|o| o.member == *member),
        );
        Some(CommitContext { generation, completing, owner, own })
    }

    /// Checks a response to a client when the leader sends it.
    pub(super) fn check_client_response(
        &mut self,
        call: usize,
        result: &Result<Response, GroupError>,
    ) -> CheckResult {
        self.check_streams_response(call, result)?;
        let c = &self.calls[call];
        if c.command.heartbeat_member().is_some() && self.now >= c.arrived + HELD_MIN {
            self.event_counts.hit("heartbeat of a Kafka client held");
        }
        let fresh =
            self.checker.deletions.get(&c.group).copied().unwrap_or_default() == c.deletions;
        self.client_checker.check_response(
            &self.checker,
            &c.group,
            &c.command,
            result,
            &self.topic_names,
            fresh,
        )?;
        if let Some(m) = heard_member(&c.command, result) {
            let last = self
                .last_heartbeats
                .entry((c.group.clone(), m, Incarnation::default()))
                .or_default();
            *last = (*last).max(c.arrived);
        }
        let (epoch, member, offsets) = match &c.command {
            Command::KafkaCommit(k) => (k.epoch, &k.member, &k.offsets),
            Command::Classic(ClassicCommand::Commit(k)) => (k.generation, &k.member, &k.offsets),
            Command::Commit(k) if k.member.is_none() => {
                (-1, &MemberId(String::new().into()), &k.offsets)
            }
            _ => return Ok(()),
        };
        let Ok(Response::Committed(results)) = result else { return Ok(()) };
        for (o, _) in offsets.iter().zip(results).filter(|(_, (_, r))| r.is_ok()) {
            let partition = (c.group.clone(), o.partition.clone());
            if let (Some(then), Some(now)) = (&c.commit_context, self.commit_context(call)) {
                // A static member that joined with the consumer protocol and has not received an
                // epoch yet may commit offsets of its partitions (KIP-1251), also after another
                // process has replaced it.
                let rejoined = epoch == 0
                    && now.generation.is_none()
                    && (now.own
                        || self.client_checker.was_removed_since(&c.group, member, c.arrived));
                if let Some(why) = then.refusal(&now, epoch, fresh, rejoined) {
                    return violation(
                        "fencing",
                        format!("{partition:?}: a commit of {member} was accepted, but {why}"),
                    );
                }
            }
            if fresh {
                self.checker.check_commit_applied(&partition, o.offset)?;
            }
        }
        Ok(())
    }

    /// Checks newly applied entries for the guarantees to clients, and records member epochs.
    pub(super) fn check_applied_entries(&mut self) -> CheckResult {
        for index in std::mem::take(&mut self.checker.newly_applied) {
            let Some(entry) = &self.replicas.log[index - 1] else { continue };
            let before = (self.client_checker.upgrades, self.client_checker.downgrades);
            self.client_checker.check_entry(self.now, entry, &self.clients)?;
            if let Some(admin) = &mut self.ticketed_admin {
                admin.check_entry(entry)?;
            }
            if self.client_checker.upgrades > before.0 {
                self.event_counts.hit("classic group became a consumer group");
            }
            if self.client_checker.downgrades > before.1 {
                self.event_counts.hit("consumer group became a classic group");
            }
            for b in &entry.batches {
                if let Some((e, _)) = self.checker.epochs_of(&b.group) {
                    self.client_checker.note_epoch(&b.group, e);
                }
                for record in &b.records {
                    if let Record::Reconciled(x) = record {
                        let key = (b.group.clone(), x.member.clone(), x.epoch);
                        self.member_epochs.insert(key, self.now);
                    }
                }
            }
        }
        Ok(())
    }
}
