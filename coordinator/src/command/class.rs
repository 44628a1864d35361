//! Classifies commands for all layers. No match has a default arm, so a new command needs a class.

use super::{Command, KeysCommand, classic::ClassicCommand};

/// What a command does.
pub enum Class {
    /// A read of what is stored.
    Lookup,
    /// A read that relies on a consistent group.
    Query,
    /// A heartbeat with member epochs. Epoch 0 joins.
    Heartbeat {
        joins: bool,
    },
    ClassicJoin,
    /// Any other request with which a member stays or leaves.
    Membership,
    /// Stores offsets, keys or an epoch. `restores`: it needs no fencing token, as in a backup.
    Store {
        creates: bool,
        restores: bool,
        /// How many offsets or keys it names. A value counts as several.
        items: usize,
    },
    /// Any other change to an existing group.
    Change,
}

impl Command {
    pub fn class(&self) -> Class {
        use {ClassicCommand as C, Command::*, KeysCommand as K};
        match self {
            Describe | FetchOffsets { .. } | History { .. } | IssueTicket(_) => Class::Lookup,
            Keys(K::List { .. } | K::ListRemoved { .. } | K::FetchOffset { .. }) => Class::Lookup,
            KafkaFetch(_) | DescribeStreams | Load { .. } | Plan(_) => Class::Query,
            Heartbeat(h) => Class::Heartbeat { joins: h.epoch == 0 },
            ConsumerGroupHeartbeat(h) => Class::Heartbeat { joins: h.epoch == 0 },
            StreamsHeartbeat(h) => Class::Heartbeat { joins: h.epoch == 0 },
            Classic(C::Join(_)) => Class::ClassicJoin,
            Leave(_) | Classic(C::Sync(_) | C::Heartbeat(_) | C::Leave(_)) => Class::Membership,
            Commit(c) | Keys(K::Commit { commit: c, .. }) => Class::Store {
                creates: matches!(self, Commit(_)),
                restores: c.member.is_none(),
                items: c.offsets.len(),
            },
            Keys(K::Change(c)) => {
                let names = c.add.len() + c.remove.len() + c.suspend.len() + c.resume.len();
                Class::Store { creates: true, restores: true, items: names + 4 * c.values.len() }
            }
            KafkaCommit(c) => {
                Class::Store { creates: true, restores: false, items: c.offsets.len() }
            }
            Classic(C::Commit(c)) => {
                Class::Store { creates: true, restores: false, items: c.offsets.len() }
            }
            InheritEpoch { .. } => Class::Store { creates: true, restores: false, items: 0 },
            DeleteOffsets { .. } | DeleteGroup { .. } | Keys(K::DeleteGroup) => Class::Change,
            Keys(K::DeleteOffset { .. }) | RemoveMember { .. } | Repair | Rebalance => {
                Class::Change
            }
            Pause { .. } | Resume | Drain(_) | DeclareDead { .. } => Class::Change,
        }
    }

    /// Whether it is a heartbeat that joins. A classic join differs: it waits for other members.
    pub fn is_joining_heartbeat(&self) -> bool {
        matches!(self.class(), Class::Heartbeat { joins: true })
    }

    /// Whether a member joins by one of Kafka's protocols.
    pub fn is_kafka_join(&self) -> bool {
        matches!(self.class(), Class::Heartbeat { joins: true } | Class::ClassicJoin)
            && !matches!(self, Command::Heartbeat(_))
    }

    /// Whether it is accepted before a restored cluster has its counters (`safety.md` 16).
    pub fn restores_backup(&self) -> bool {
        matches!(self.class(), Class::Store { restores: true, .. })
    }

    /// Whether it can create its group.
    pub fn creates_group(&self) -> bool {
        match self.class() {
            Class::Heartbeat { .. } | Class::ClassicJoin => true,
            Class::Store { creates, .. } => creates,
            Class::Lookup | Class::Query | Class::Membership | Class::Change => false,
        }
    }

    /// Whether full disks refuse it. Members may stay, and one that leaves makes room for others.
    pub fn needs_space(&self) -> bool {
        match self.class() {
            Class::Heartbeat { joins } => joins,
            Class::ClassicJoin | Class::Store { .. } | Class::Change => true,
            Class::Lookup | Class::Query | Class::Membership => false,
        }
    }

    /// Whether it changes the group on behalf of an administrator, rather than a member.
    pub fn is_administrative_change(&self) -> bool {
        matches!(self.class(), Class::Store { restores: true, .. } | Class::Change)
    }

    /// Whether it only reads. A ticket is part of the change that follows it.
    pub fn is_read(&self) -> bool {
        matches!(self.class(), Class::Lookup | Class::Query)
            && !matches!(self, Command::IssueTicket(_))
    }

    /// Whether a quarantined group accepts it.
    pub fn works_in_quarantine(&self) -> bool {
        matches!(self.class(), Class::Lookup) || matches!(self, Command::Repair)
    }
}
