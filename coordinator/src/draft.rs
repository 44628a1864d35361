//! The draft: a copy of one group on which the leader decides commands. Dropping it undoes them.

mod history;
mod moves;

use crate::{
    budget::{Growth, Room},
    command::*,
    health::{Checkup, Health, HealthChange},
    load::Measured,
    panics,
    records::*,
    replay::{self, Violation},
    timer::{Timer, Timing},
    types::{
        config::Limits, encoding::FeatureLevel, history_kind::HistoryKind, ids::*, load::LoadId,
        state::*, streams::StreamsMemory, topics::Metadata,
    },
};
use moves::Moves;
use std::{collections::BTreeSet, sync::Arc};

/// Everything that a decision may read besides the group.
pub struct Context<'a> {
    pub metadata: &'a Metadata,
    pub limits: &'a Limits,
    /// The authenticated administrator who sent the request.
    pub principal: Option<&'a str>,
    pub wall_us: u64,
    /// The shard's time, ms.
    pub time_ms: u64,
    /// False until the assignment interval since the last target has passed.
    pub may_assign: bool,
    /// The group has already been compared with this metadata.
    pub metadata_checked: bool,
    /// The leader's clock, and when this leader last resolved the group's regular expressions.
    pub now_ms: Millis,
    pub regexes_at: Option<Millis>,
    /// A job is resolving the regular expressions.
    pub resolving: bool,
    /// A job is computing the target.
    pub assigning: bool,
    /// The maximum number of partitions that one step of a member grants, revokes or releases.
    pub step_max: usize,
    /// The command has taken its first steps in earlier entries.
    pub continues: bool,
    pub timing: &'a dyn Timing,
    /// What the leader remembers of a streams group.
    pub streams: Option<&'a StreamsMemory>,
    /// What the leader has measured of the group's load.
    pub load: Option<&'a Measured>,
    pub health: Option<&'a Health>,
    /// How much the group may grow.
    pub room: Room<'a>,
    /// What the applied target leaves out.
    pub withheld: Option<Withheld>,
}

/// A finished draft.
pub struct FinishedDraft {
    /// The group after the decision. None: deleted.
    pub group: Option<Arc<Group>>,
    pub records: Vec<Record>,
    /// The token counter after the decision.
    pub last_token: u64,
    /// The bytes that the records add to the group.
    pub growth: u64,
}

/// The draft of one group, and the records that lead to it.
pub struct Draft<'a> {
    pub context: &'a Context<'a>,
    slot: Option<Arc<Group>>,
    pub records: Vec<Record>,
    last_token: u64,
    /// A job must compute the target, because the group is large.
    pub needs_target_job: bool,
    /// The assignor failed. The next attempt follows after the assignment interval.
    pub assignor_failed: bool,
    /// Regular expressions that a job must resolve.
    pub regexes_to_resolve: Option<BTreeSet<String>>,
    /// A step has reached `step_max`: the command continues in the next entry, before its response.
    pub unfinished: bool,
    /// These effects apply even if the request is refused.
    pub effects: Vec<Effect>,
    /// What the records add to the group.
    pub growth: Growth,
    moves: Moves,
    /// A record contradicts the draft. The batch must be refused.
    violation: Option<Violation>,
}

impl<'a> Draft<'a> {
    /// A draft of `group`. New tokens are greater than `last_token`.
    pub fn of(group: Option<Arc<Group>>, last_token: u64, context: &'a Context<'a>) -> Self {
        Self {
            context,
            slot: group,
            records: Vec::new(),
            last_token,
            needs_target_job: false,
            assignor_failed: false,
            regexes_to_resolve: None,
            unfinished: false,
            effects: Vec::new(),
            growth: Growth::default(),
            moves: Moves::default(),
            violation: None,
        }
    }
    /// A copy of the drafted group, on which a change can be tried without any effect.
    pub fn fork(&self) -> Self {
        Self::of(self.share(), self.last_token, self.context)
    }
    /// Whether the group has recorded newer metadata than this node has. Then nothing may be
    /// decided that depends on metadata (`safety.md` 23).
    pub fn image_is_behind(&self) -> bool {
        self.group().is_some_and(|g| self.context.metadata.revision < g.metadata_revision)
    }
    /// Whether records may use what this feature level has added.
    pub fn has_level(&self, level: FeatureLevel) -> bool {
        self.context.metadata.feature_level >= level
    }
    /// The drafted group.
    pub fn group(&self) -> Option<&Group> {
        self.slot.as_deref()
    }
    /// The drafted group, shared with a job that runs outside the shard.
    pub fn share(&self) -> Option<Arc<Group>> {
        self.slot.clone()
    }
    /// A member of the drafted group.
    pub fn member(&self, id: &MemberId) -> Option<&Member> {
        self.group()?.members.get(id).map(|m| &**m)
    }
    /// What the leader remembers of a streams group after this draft.
    pub fn streams_memory(&self) -> Option<&StreamsMemory> {
        let changed = self.effects.iter().rev().find_map(|e| match e {
            Effect::RememberStreams(memory) => Some(&**memory),
            _ => None,
        });
        changed.or(self.context.streams)
    }
    /// The health of the group after this draft.
    pub fn checkup(&self) -> Checkup {
        let Context { health, now_ms: now, time_ms, .. } = *self.context;
        let mut health = health.cloned().unwrap_or_default();
        for effect in &self.effects {
            if let Effect::NoteHealth(change) = effect {
                health.change(change.clone(), now);
            }
        }
        Checkup { health, now, time_ms }
    }
    /// Adds a record and applies it to the drafted group.
    pub fn add_record(&mut self, record: Record) {
        if self.violation.is_none() {
            if let Some(g) = &self.slot {
                self.moves.add(g, &record);
            }
            let before = Growth::before(self.slot.as_deref(), &record, &self.context.room);
            self.violation =
                replay::apply_record(&mut self.slot, &record, &mut self.last_token).err();
            self.growth.add(before, self.slot.as_deref(), &record);
        }
        self.records.push(record);
    }
    /// Creates the group with its settings.
    pub fn create_group(&mut self, group: &GroupId) {
        self.add_record(Record::Created);
        self.record_settings(group);
    }
    /// Turns a group without members into a classic group with generation 0. Creates the group if
    /// it does not exist.
    pub fn open_classic_group(&mut self, group: &GroupId) {
        if self.group().is_none() {
            self.create_group(group);
        }
        let time_ms = self.context.time_ms;
        self.add_record(Record::Classic(Box::new(ClassicRecord::Opened { time_ms })));
    }
    /// Records the settings of the metadata image.
    pub fn record_settings(&mut self, group: &GroupId) {
        let image = self.context.metadata;
        let config = image.config_of(group);
        self.add_record(Record::Config { config, revision: image.revision });
    }
    /// The next token or assignment revision. Both come from one counter with the wall clock as its
    /// lower bound (`safety.md` 16). `drawn` is the number of values that the caller has already
    /// taken for its next record.
    pub fn next_token(&self, drawn: u64) -> u64 {
        let floor = self.context.wall_us.max(self.context.metadata.floors.token);
        (self.last_token + 1).max(floor) + drawn
    }
    /// The sender of an administrator's request, for the history.
    pub fn administrator(&self) -> String {
        let name = self.context.principal;
        name.map_or("an administrator".into(), |name| format!("administrator {name}"))
    }
    /// The cause in the history when an administrator asks for a rebalance.
    pub fn rebalance_request(&self) -> String {
        format!("{} requested a rebalance", self.administrator())
    }
    /// Raises the group epoch and records the reason in the history.
    pub fn bump_epoch(&mut self, kind: HistoryKind, cause: String, member: Option<&MemberId>) {
        self.raise_epoch();
        self.add_history(kind, cause, member);
    }
    /// Raises the group epoch. The caller records the reason.
    pub fn raise_epoch(&mut self) {
        let epoch = self.group().map_or(1, |g| g.epoch.max(g.inherited_epoch.unwrap_or(0))) + 1;
        let epoch = epoch.max(self.context.metadata.floors.group_epoch);
        self.add_record(Record::Epoch { epoch, time_ms: self.context.time_ms });
    }
    /// Runs a decision. If it panics, the draft is refused like one that breaks an invariant: a client
    /// that retries must not make every leader exit (`safety.md` 25).
    pub fn try_decide<T: Default>(&mut self, decide: impl FnOnce(&mut Self) -> T) -> T {
        panics::catch(|| decide(self)).unwrap_or_else(|_| {
            self.violation = Some(Violation::Broken { what: "the decision panicked".into() });
            T::default()
        })
    }
    /// Whether the decision has changed the draft, or has left it broken.
    pub fn is_changed(&self) -> bool {
        !self.records.is_empty() || self.violation.is_some()
    }
    /// The result of the draft, or the violation for which it must be refused.
    pub fn finish(mut self) -> Result<FinishedDraft, Violation> {
        if self.moves.count > 0 {
            self.add_history(HistoryKind::Moved, "partitions changed their owner".into(), None);
        }
        match self.violation {
            Some(v) => Err(v),
            None => Ok(FinishedDraft {
                group: self.slot,
                records: self.records,
                last_token: self.last_token,
                growth: self.growth.bytes(),
            }),
        }
    }
}

/// What a decision asks of the leader besides its records, in any protocol. The shard carries it
/// out in `shard/effects.rs`.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "a decision has few effects, which are not kept")]
pub enum Effect {
    /// Send this response when the records of the decision are committed. Classic groups answer
    /// this way, because one request can complete those of other members.
    Reply(Ticket, Result<Response, GroupError>),
    /// Start the timer, or restart it. The time is in ms.
    Arm(Timer, u64),
    /// Start the timer unless it is running.
    ArmIfAbsent(Timer, u64),
    Cancel(Timer),
    /// Renew the session of a member whose request is not an accepted heartbeat.
    RenewSession(MemberId),
    /// Replace what the leader remembers of a streams group.
    RememberStreams(Box<StreamsMemory>),
    /// These partitions move away from these members to balance load.
    NoteMoves(Vec<(LoadId, MemberId)>),
    NoteHealth(HealthChange),
}
