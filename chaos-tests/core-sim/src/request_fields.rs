//! Everything that a member or an administrator can send, and that affects ownership or the order
//! of requests. A batch of runs fails unless each of these has been set.
//!
//! The patterns are exhaustive, so a new field or command does not compile until it is listed here,
//! or skipped with a reason.

use crate::plan::EventCounts;
use baton_coordinator::{
    command::{
        Command, CommitMember, CommitOffset, ConsumerHeartbeat, Drain, Heartbeat, KafkaCommit,
        KeysChange, KeysCommand, Leave, Request, StreamsHeartbeat,
        classic::{
            ClassicCommand, ClassicHeartbeat, GenerationCommit, JoinGroup, Leaver, SyncGroup,
        },
    },
    types::{change_tickets::TicketOrder, config::Setting, upcoming::Profile},
};
use std::collections::BTreeMap;

trait Fields {
    const NAMES: &[&str];
    /// One bit for each name. It is set if the field differs from its default.
    fn bits(&self) -> u32;
}

fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

macro_rules! fields {
    ($($type:ident: $($field:ident)+ $(/ skip $($skipped:ident)+)?;)+) => {
        const FIELDS: &[&[&str]] = &[$($type::NAMES),+];
        $(impl Fields for $type {
            const NAMES: &[&str] = &[$(concat!(stringify!($type), ".", stringify!($field))),+];
            fn bits(&self) -> u32 {
                let $type { $($field,)+ $($($skipped: _,)+)? } = self;
                [$(is_set($field)),+].into_iter().rfold(0, |bits, set| bits << 1 | u32::from(set))
            }
        })+
    };
}

// Unless a comment says otherwise, a skipped field is only stored, shown or passed on.
fields! {
    // Every request has a group, and `note_command` covers the command.
    Request: budget_ms min_meta_revision change_ticket / skip group command principal;
    Heartbeat: member incarnation epoch predecessor_dead authenticated instance_id rack capacity
        rebalance_timeout_ms subscribed_topics subscribed_regex assignor owned assignment_revision
        wait_ms obeys_taken leaving_ms give_up singleton profile hands_over prepared poll load
        stalled differences / skip client;
    Profile: prepares max_partitions pools;
    Leave: member incarnation assignment_revision is_static;
    CommitMember: member incarnation commit_seq;
    // Every offset has a partition.
    CommitOffset: token offset / skip partition metadata leader_epoch;
    TicketOrder: valid_for_ms replaces;
    Drain: members racks draining;
    KeysChange: add remove replaces force dry_run suspend resume restores values pools
        / skip reason suspended_at_ms is_from_backup;
    // Only nodes set `streams`.
    ConsumerHeartbeat: version member made_id epoch instance_id rack rebalance_timeout_ms
        subscribed_topics subscribed_regex assignor owned is_after_loss ignores_leaves
        / skip client streams;
    StreamsHeartbeat: version member epoch instance_id rack rebalance_timeout_ms topology active
        standby warmup process tags offsets end_offsets shutdown
        / skip client endpoint endpoint_epoch;
    KafkaCommit: version member instance_id epoch offsets;
    // Only the gateway sets `expected`.
    JoinGroup: member instance_id session_timeout_ms rebalance_timeout_ms protocol_type protocols
        version random / skip client_id client_host reason expected;
    SyncGroup: member instance_id generation protocol_type protocol assignments;
    ClassicHeartbeat: member instance_id generation ignores_leaves;
    Leaver: member instance_id / skip reason;
    GenerationCommit: member instance_id generation offsets;
}

/// The commands that have no optional fields.
const COMMANDS: &[&str] = &[
    "Command.CommitByKey",
    "Command.DeclareDead",
    "Command.DeleteGroup",
    "Command.DeleteGroup.force",
    "Command.DeleteGroup.keys",
    "Command.DeleteOffsets",
    "Command.Pause",
    "Command.Rebalance",
    "Command.RemoveMember",
    "Command.Resume",
];

/// The events that stand for all fields, commands and settings.
pub fn required_events() -> Vec<&'static str> {
    let settings = Setting::all().map(Setting::name);
    FIELDS.concat().into_iter().chain(COMMANDS.iter().copied()).chain(settings).collect()
}

/// The fields that a run has set so far, by the first name of their type. Each is counted once,
/// because counting them in every request would slow the run down.
#[derive(Default)]
pub struct SentFields(BTreeMap<&'static str, u32>);

impl SentFields {
    pub fn note_request(&mut self, request: &Request, events: &mut EventCounts) {
        self.note(request, events);
        self.note_command(&request.command, events);
    }

    fn note_command(&mut self, command: &Command, events: &mut EventCounts) {
        match command {
            Command::Heartbeat(heartbeat) => {
                self.note(heartbeat, events);
                self.note(&heartbeat.profile, events);
            }
            Command::Commit(commit) => {
                self.note_all(&commit.member, events);
                self.note_all(&commit.offsets, events);
            }
            Command::Leave(leave) => self.note(leave, events),
            Command::IssueTicket(order) => self.note(order, events),
            Command::Drain(drain) => self.note(drain, events),
            Command::Keys(KeysCommand::Change(change)) => self.note(change, events),
            Command::ConsumerGroupHeartbeat(heartbeat) => self.note(&**heartbeat, events),
            Command::StreamsHeartbeat(heartbeat) => self.note(&**heartbeat, events),
            Command::KafkaCommit(commit) => self.note(commit, events),
            Command::Classic(ClassicCommand::Join(join)) => self.note(&**join, events),
            Command::Classic(ClassicCommand::Sync(sync)) => self.note(sync, events),
            Command::Classic(ClassicCommand::Heartbeat(heartbeat)) => self.note(heartbeat, events),
            Command::Classic(ClassicCommand::Leave(leavers)) => self.note_all(leavers, events),
            Command::Classic(ClassicCommand::Commit(commit)) => self.note(commit, events),
            Command::Keys(KeysCommand::Commit { keys: _, commit: _ }) => {
                events.hit("Command.CommitByKey")
            }
            Command::DeclareDead { member: _, incarnation: _ } => events.hit("Command.DeclareDead"),
            Command::DeleteGroup { force: false } => events.hit("Command.DeleteGroup"),
            Command::DeleteGroup { force: true } => events.hit("Command.DeleteGroup.force"),
            Command::Keys(KeysCommand::DeleteGroup) => events.hit("Command.DeleteGroup.keys"),
            Command::DeleteOffsets { topic: _ } => events.hit("Command.DeleteOffsets"),
            Command::Pause { for_ms: _ } => events.hit("Command.Pause"),
            Command::Rebalance => events.hit("Command.Rebalance"),
            Command::RemoveMember { member: _ } => events.hit("Command.RemoveMember"),
            Command::Resume => events.hit("Command.Resume"),
            // It applies only to a key without an owner.
            Command::Keys(KeysCommand::DeleteOffset { .. }) => {}
            // It needs a quarantined group, which already fails the run.
            Command::Repair => {}
            // Only the gateway sends it.
            Command::InheritEpoch { .. } => {}
            // Reads.
            Command::Describe
            | Command::DescribeStreams
            | Command::FetchOffsets { .. }
            | Command::History { .. }
            | Command::KafkaFetch(_)
            | Command::Keys(KeysCommand::FetchOffset { .. })
            | Command::Keys(KeysCommand::List { .. } | KeysCommand::ListRemoved { .. })
            | Command::Load { .. }
            | Command::Plan(_) => {}
        }
    }

    fn note_all<'a, T: Fields + 'a>(
        &mut self,
        values: impl IntoIterator<Item = &'a T>,
        events: &mut EventCounts,
    ) {
        for value in values {
            self.note(value, events);
        }
    }

    fn note<T: Fields>(&mut self, value: &T, events: &mut EventCounts) {
        let seen = self.0.entry(T::NAMES[0]).or_default();
        let new = value.bits() & !*seen;
        *seen |= new;
        for (bit, name) in T::NAMES.iter().enumerate() {
            if new & (1 << bit) != 0 {
                events.hit(name);
            }
        }
    }
}
