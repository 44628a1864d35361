//! The decisions of a leader: what a command changes in one group.
//!
//! Every function here reads the drafted group and adds records to the [`Draft`]; it changes
//! nothing else and performs no I/O. [`decide_request`] handles requests, [`decide_timer`] expired
//! timers, and [`decide_job_output`] the results of jobs. A timer or a result can be late, so each
//! is checked against the group as it is now.
//!
//! | module | decides |
//! |---|---|
//! | `http_heartbeat` | joins and heartbeats of HTTP members |
//! | `kafka_heartbeat` | ConsumerGroupHeartbeat (KIP-848) |
//! | `streams` | StreamsGroupHeartbeat (KIP-1071) |
//! | `classic_member` | requests of classic members in a consumer group |
//! | `conversion` | conversions between classic and consumer groups |
//! | `removal` | leaves, expired sessions and rebalance timeouts, holds |
//! | `subscription`, `regexes` | changed subscriptions, regular expressions |
//! | `metadata`, `target` | changed topics and settings, new target assignments |
//! | `withheld` | partitions that the state budget has no room for |
//! | `drain` | members that hand their partitions over before they stop |
//! | `statements` | members that stop, or give up single partitions |
//! | `pause` | pauses of rebalancing |
//! | `plan` | what would move if a group changed |
//! | `offsets` | commits, reads and retention of offsets |
//! | `admin` | deletion and repair of groups |
//! | `request_limits` | which requests are too large, or have invalid names |
//! | `view`, `overview`, `silence` | nothing: they describe a member or a group |

mod admin;
mod classic_member;
mod conversion;
mod drain;
mod errors;
mod http_heartbeat;
mod kafka_heartbeat;
mod metadata;
pub mod offload;
pub(crate) mod offsets;
mod overview;
mod pause;
mod plan;
pub mod regexes;
mod removal;
mod request_limits;
mod silence;
mod statements;
pub mod streams;
mod subscription;
mod target;
mod view;
mod withheld;

pub use admin::rebalance_request;
pub use offsets::{check_kafka_join, commit_without_token};
pub use overview::{GroupOverview, GroupProblem, OverviewTimes, group_overview};
pub use removal::disconnected;
pub use request_limits::check_request;
pub use silence::{Silence, group_silence};
pub use statements::GIVEN_UP_MS;
pub use subscription::missing_topics_note;
pub use target::changed_input;
pub use view::{LeaderTimes, group_view, heartbeat_view};
pub use withheld::group_to_assign;

use crate::{
    command::*,
    draft::{ClassicTimer, Draft},
    types::{ids::*, state::Group},
};
use errors::require_group;

/// A command that an expired timer of the leader queues.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerCommand {
    /// The member sent no accepted heartbeat for its enforced session.
    ExpireSession { member: MemberId },
    /// The member did not confirm, within its rebalance timeout, the revocation requested at this
    /// revision.
    ExpireRebalance { member: MemberId, revoked_at: AssignmentRevision },
    /// The holds of a removed process have lasted one enforced session. `newest` is the highest of
    /// their tokens.
    ReleaseHolds { member: MemberId, incarnation: Incarnation, newest: FencingToken },
    /// One enforced session has passed since partitions were taken from the member at this revision.
    ReleaseTaken { member: MemberId, at: AssignmentRevision },
    /// One old session has passed since a shorter one was advertised.
    LowerSession { member: MemberId, advertised_ms: u64 },
    /// The assignment interval has passed, or the metadata changed.
    Refresh,
    /// The pause that ends at this time has lasted long enough.
    EndPause { until_ms: u64 },
    /// A timer of the classic protocol.
    Classic(ClassicTimer),
    /// Offsets or the whole group may have reached the end of their retention.
    Sweep,
    /// The connection of a Kafka member has ended, and nothing was heard of it for `after_ms`: its
    /// session still has the deadline and the number of renewals in `session`.
    Disconnected { member: MemberId, session: (Millis, u64), after_ms: u64 },
}

/// Decides a request. Reads return their response without adding records.
pub fn decide_request(
    draft: &mut Draft,
    group: &GroupId,
    command: &Command,
) -> Result<Response, GroupError> {
    if let Some(reason) = draft.group().and_then(|g| g.quarantined.clone())
        && !matches!(
            command,
            Command::Describe
                | Command::FetchOffsets { .. }
                | Command::History { .. }
                | Command::Repair
        )
    {
        return Err(GroupError::Quarantined { reason });
    }
    match command {
        Command::Heartbeat(h) => http_heartbeat::heartbeat(draft, group, h),
        Command::Leave(l) => removal::leave(draft, group, l),
        Command::ConsumerGroupHeartbeat(h) => match &h.streams {
            Some(s) => streams::heartbeat(draft, group, h, s),
            None => kafka_heartbeat::heartbeat(draft, group, h),
        },
        Command::KafkaCommit(c) => offsets::kafka_commit(draft, group, c),
        Command::KafkaFetch(f) => offsets::kafka_fetch(draft, group, f),
        Command::RemoveMember { member } => removal::remove(draft, group, member),
        Command::Commit(c) => offsets::commit(draft, group, c),
        Command::FetchOffsets { topic, partition } => {
            offsets::fetch(draft, group, topic.as_ref(), *partition)
        }
        Command::DeleteOffsets { topic } => offsets::delete(draft, group, topic),
        Command::DeleteGroup { force } => admin::delete_group(draft, group, *force),
        Command::Repair => admin::repair_group(draft, group),
        Command::Rebalance => admin::rebalance(draft, group),
        Command::Pause { for_ms } => pause::pause(draft, group, *for_ms),
        Command::Resume => pause::resume(draft, group),
        Command::Drain(d) => drain::drain(draft, group, d),
        // A job computes the plan for an existing group, see `shard::decide_command`.
        Command::Plan(_) => Err(GroupError::UnknownGroup { group: group.clone() }),
        Command::Describe => {
            let (g, c) = (require_group(draft, group)?, draft.context);
            let times = LeaderTimes::of(g, c.wall_us, c.timing);
            let view = group_view(group, g, c.limits.default_assignor(), &times, c.metadata);
            Ok(Response::Group(Box::new(view)))
        }
        // Only for members of consumer groups. `shard::classic` handles the requests to classic
        // groups, because it knows the waiting members.
        Command::Classic(c) => classic_member::request(draft, group, c),
        Command::History { .. } => require_group(draft, group)
            .map(|g| Response::HistoryAt { first: g.history.first, next: g.history.next }),
    }
}

/// Decides the command of an expired timer. Does nothing if the group no longer calls for it.
pub fn decide_timer(draft: &mut Draft, group: &GroupId, command: &TimerCommand) {
    if draft.group().is_none_or(|g| g.quarantined.is_some()) {
        return;
    }
    match command {
        TimerCommand::ExpireSession { member } => removal::expire_session(draft, group, member),
        TimerCommand::Disconnected { member, after_ms, .. } => {
            removal::expire_disconnected(draft, group, member, *after_ms)
        }
        TimerCommand::ExpireRebalance { member, revoked_at } => {
            removal::expire_rebalance(draft, group, member, *revoked_at)
        }
        TimerCommand::ReleaseHolds { member, incarnation, newest } => {
            removal::expire_holds(draft, member, *incarnation, *newest)
        }
        TimerCommand::ReleaseTaken { member, at } => statements::release_taken(draft, member, *at),
        TimerCommand::LowerSession { member, advertised_ms } => {
            http_heartbeat::lower_enforced_session(draft, member, *advertised_ms)
        }
        TimerCommand::Classic(ClassicTimer::FirstTarget) => streams::compute_target(draft),
        TimerCommand::Classic(timer) => classic_member::timed_out(draft, group, timer),
        TimerCommand::EndPause { until_ms } => pause::expire_pause(draft, *until_ms),
        TimerCommand::Refresh => refresh_group(draft, group),
        TimerCommand::Sweep => offsets::expire_offsets(draft, group),
    }
}

/// Applies changed topics and settings, and computes the target if it is due.
fn refresh_group(draft: &mut Draft, group: &GroupId) {
    // In streams groups heartbeats take over changes. But these may be held.
    if draft.group().is_some_and(|g| g.streams.is_some()) {
        if !draft.context.timing.first_target_waits() {
            streams::compute_target(draft);
        }
        return;
    }
    let (regexes, subscribed) =
        (subscription::RegexSnapshot::of(draft), subscription::previously_subscribed_topics(draft));
    metadata::refresh_metadata(draft, group, metadata::Bump::If(&subscribed));
    target::update_target(draft);
    // Kafka members have their expressions resolved at their own heartbeats.
    if draft.group().is_some_and(Group::has_conforming) {
        subscription::schedule_regex_refresh(draft, &regexes, false);
    }
}

/// Decides the result of a job on the group as it is now.
pub fn decide_job_output(draft: &mut Draft, group: &GroupId, output: &offload::JobOutput) {
    let Some(g) = draft.group().filter(|g| g.quarantined.is_none()) else { return };
    match output {
        offload::JobOutput::Target { epoch, assignment, inputs, instances } => {
            target::apply_computed_target(draft, *epoch, assignment, inputs, instances)
        }
        // Resolved on older metadata than the group has seen. The next refresh resolves again.
        offload::JobOutput::Topics { revision, .. } if *revision < g.metadata_revision => {}
        offload::JobOutput::Topics { revision, topics } => {
            subscription::apply_resolved_regexes(draft, group, *revision, topics)
        }
        offload::JobOutput::Response(_) => {} // the shard has sent it
    }
}
