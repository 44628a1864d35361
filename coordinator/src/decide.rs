//! The decisions of a leader: what a command changes in one group.
//!
//! Every function here reads the drafted group and adds records and effects to the [`Draft`]; it
//! changes nothing else and performs no I/O. [`decide_request`] handles requests, [`decide_timer`]
//! expired timers, and [`decide_job_output`] the results of jobs. A timer or a result can be late, so
//! each is checked against the group as it is now.
//!
//! A module imports only from rows above its own (`cargo xtask layers`). The files contain the rules
//! that protocols share; each protocol has a folder, and imports no other protocol.
//!
//! | module | decides |
//! |---|---|
//! | `errors`, `topics`, `regexes` | nothing: common checks, subscribed topics, regular expressions |
//! | `sessions` | session timeouts and heartbeat intervals |
//! | `joins` | new Kafka members, new tokens for a process that returns |
//! | `tombstones` | what a group remembers of former processes |
//! | `given_up`, `withheld` | partitions that a member gave up, or that the budget has no room for |
//! | `load` | the end of a slot of measured load |
//! | `upcoming` | what members prepare, and the moves that follow |
//! | `health`, `suspension` | when stalls and recoveries start a rebalance; suspended keys |
//! | `crashes` | which keys are blamed for a crash |
//! | `request_limits` | which requests are too large, or have invalid names |
//! | `removed_keys` | how long a removed key can be restored |
//! | `returning_keys` | when a removed key may not return yet, or not with another value |
//! | `offsets`, `retention` | how offsets are stored, read and deleted, and when they expire |
//! | `late_keys` | how a job's target follows the keys that have changed meanwhile |
//! | `target` | new target assignments |
//! | `placement` | which key changes need no rebalance, and the review that follows them |
//! | `metadata` | changed topics and settings |
//! | `conversion` | groups that change their kind |
//! | `subscription`, `keys` | changed metadata of a member, changed keys of a group |
//! | `removal` | expired sessions and rebalance timeouts, removed members, holds |
//! | `kafka_member`, `kafka_offsets` | who a Kafka member is, and whether it may commit |
//! | `http/` | Baton's own protocol |
//! | `consumer/` | Kafka's consumer protocol (KIP-848) |
//! | `classic/` | Kafka's classic protocol |
//! | `streams/` | the protocol of Kafka Streams (KIP-1071) |
//! | `admin/` | deletion, repair, pauses, drains and plans |
//! | `describe/` | nothing: it describes groups for operators |
//! | `offload` | nothing: it runs long computations as jobs |

mod admin;
pub mod classic;
mod consumer;
mod conversion;
mod crashes;
mod dead;
mod describe;
mod errors;
mod given_up;
mod health;
mod http;
mod joins;
mod kafka_member;
mod kafka_offsets;
mod key_options;
mod keys;
mod late_keys;
mod late_members;
mod load;
mod metadata;
pub mod offload;
mod offsets;
mod placement;
pub mod regexes;
mod removal;
mod removed_keys;
mod request_limits;
mod retention;
mod returning_keys;
mod sessions;
mod streams;
mod subscription;
mod suspension;
mod target;
mod tombstones;
mod topics;
mod upcoming;
mod withheld;

pub use crate::types::statements::GIVEN_UP_MS;
pub use describe::*;
pub use load::ClosedSlot;
pub use offsets::{check_kafka_join, has_external_offsets};
pub use placement::REVIEW_KEYS_MS;
pub use request_limits::check_request;
pub use retention::needs_sweep;
pub use target::{changed_input, measurements};
pub use withheld::{ROOM_CHECK_MS, find_withheld, group_to_assign};

use crate::{
    command::*,
    draft::Draft,
    reconcile::reports,
    timer::Timer,
    types::{
        config::Limits,
        ids::*,
        state::{Group, GroupKind},
    },
};
use classic::in_consumer_group;
use errors::require_group;

/// Decides a request. Reads return their response without adding records.
pub fn decide_request(
    draft: &mut Draft,
    group: &GroupId,
    command: &Command,
) -> Result<Response, GroupError> {
    if let Some(reason) = draft.group().and_then(|g| g.quarantined.clone())
        && !command.works_in_quarantine()
    {
        return Err(GroupError::Quarantined { reason });
    }
    match command {
        Command::Heartbeat(h) => http::heartbeat(draft, group, h),
        Command::Leave(l) => http::leave(draft, group, l),
        Command::Commit(c) => commit(draft, group, c),
        Command::ConsumerGroupHeartbeat(h) => consumer::heartbeat(draft, group, h),
        // The shard passes the requests to classic groups to `classic::decide_request`, together
        // with the members that wait.
        Command::Classic(c) => in_consumer_group::request(draft, group, c),
        Command::StreamsHeartbeat(h) => streams::heartbeat(draft, group, h),
        Command::DescribeStreams => streams::describe(draft, group),
        Command::InheritEpoch { epoch } => Ok(admin::inherit_epoch(draft, group, *epoch)),
        Command::KafkaCommit(c) => kafka_offsets::commit(draft, group, c),
        Command::KafkaFetch(f) => kafka_offsets::fetch(draft, group, f),
        Command::Keys(c) => decide_keys(draft, group, c),
        Command::FetchOffsets { topic, partition } => {
            offsets::fetch(draft, group, topic.as_ref(), *partition)
        }
        Command::DeleteOffsets { topic } => offsets::delete(draft, group, topic),
        Command::RemoveMember { member } => removal::remove(draft, group, member),
        Command::DeclareDead { member, incarnation } => {
            dead::declare(draft, group, member, *incarnation)
        }
        Command::DeleteGroup { force } => admin::delete_group(draft, group, *force, *force),
        Command::Repair => admin::repair_group(draft, group),
        Command::Rebalance => admin::rebalance(draft, group),
        Command::Pause { for_ms } => admin::pause(draft, group, *for_ms),
        Command::Resume => admin::resume(draft, group),
        Command::Drain(d) => admin::drain(draft, group, d),
        // A job responds for an existing group, see `shard::decide_command`. Tickets are issued on
        // arrival.
        Command::Plan(_) | Command::Load { .. } | Command::IssueTicket(_) => {
            Err(GroupError::UnknownGroup { group: group.clone() })
        }
        Command::Describe => describe_group(draft, group, None),
        Command::History { since, .. } => locate_history(draft, group, *since),
    }
}

fn locate_history(draft: &Draft, group: &GroupId, since: u64) -> Result<Response, GroupError> {
    let Group { history, revision, .. } = require_group(draft, group)?;
    // A reader that follows the history would get an announcement with every change.
    let keys = history.keys.as_ref().filter(|_| since == 0);
    let unwritten = keys.and_then(|keys| keys.announcement(draft.context.wall_us / 1_000));
    let unwritten = unwritten.map(|r| Box::new(HistoryRecord { revision: *revision, ..r }));
    Ok(Response::HistoryAt { first: history.first, next: history.next, unwritten })
}

fn describe_group(
    draft: &Draft,
    group: &GroupId,
    key: Option<&KeyName>,
) -> Result<Response, GroupError> {
    let (g, c) = (require_group(draft, group)?, draft.context);
    let times = LeaderTimes::of(g, c.wall_us, c.time_ms, c.timing, draft.checkup());
    let view = group_view(group, g, c.limits.default_assignor(), &times, c.metadata, key);
    Ok(Response::Group(Box::new(view)))
}

fn commit(draft: &mut Draft, group: &GroupId, commit: &Commit) -> Result<Response, GroupError> {
    match &commit.member {
        Some(member) => http::commit(draft, group, member, &commit.offsets),
        None => offsets::commit_by_administrator(draft, group, &commit.offsets),
    }
}

fn decide_keys(
    draft: &mut Draft,
    group: &GroupId,
    command: &KeysCommand,
) -> Result<Response, GroupError> {
    match command {
        KeysCommand::Change(change) => keys::change(draft, group, change),
        KeysCommand::List { first, listing: Listing::Description, .. } => {
            describe_group(draft, group, Some(first))
        }
        KeysCommand::List { prefix, first, limit, listing } => {
            let group = require_group(draft, group)?;
            Ok(keys::list(group, draft.context, prefix, first, *limit, *listing))
        }
        KeysCommand::Commit { keys: names, commit: c } => {
            let resolved = keys::resolve_commit(require_group(draft, group)?, names, c)?;
            commit(draft, group, &resolved)
        }
        KeysCommand::ListRemoved { prefix, first, limit } => {
            Ok(removed_keys::list(require_group(draft, group)?, prefix, first, *limit))
        }
        KeysCommand::DeleteGroup => admin::delete_group(draft, group, false, true),
        KeysCommand::DeleteOffset { key } => keys::delete_offset(draft, group, key),
        KeysCommand::FetchOffset { key } => keys::fetch_offset(require_group(draft, group)?, key),
    }
}

/// How long this response may wait as a long poll. None if the member needs it now. `group` is the group
/// after the decision.
pub fn longest_wait_ms(
    group: &Group,
    command: &Command,
    response: &Response,
    limits: &Limits,
) -> Option<Millis> {
    match (command, response) {
        (Command::Heartbeat(h), Response::Heartbeat(v)) => {
            http::longest_wait_ms(h, v, limits.is_large(group.members.len()))
        }
        (_, Response::ConsumerGroupHeartbeat(v)) => {
            kafka_member::longest_wait_ms(group, command.kafka_heartbeat_epoch()?, v)
        }
        (_, Response::Classic(_)) => classic::longest_wait_ms(group, command.heartbeat_member()?),
        _ => None,
    }
}

/// Decides an expired timer. Does nothing if the group no longer calls for it.
pub fn decide_timer(draft: &mut Draft, group: &GroupId, timer: &Timer) {
    if draft.group().is_none_or(|g| g.quarantined.is_some()) {
        return;
    }
    match timer {
        Timer::ExpireSession { member } => removal::expire_session(draft, group, member),
        Timer::Disconnected { member, after_ms, .. } => {
            removal::expire_disconnected(draft, group, member, *after_ms)
        }
        Timer::ExpireReport { member, granted_at } => {
            reports::expire_report(draft, member, *granted_at)
        }
        Timer::Takeover { member, .. } => removal::take_over(draft, group, member),
        Timer::ExpirePreparation { member, asked_at } => {
            upcoming::expire_preparations(draft, member, *asked_at)
        }
        // A client that makes statements loses only what it has not confirmed (`safety.md` 14).
        Timer::ExpireRebalance { member, revoked_at } => {
            match draft.member(member).and_then(|m| m.statements()) {
                Some(_) => http::take_unconfirmed(draft, member, *revoked_at),
                None => removal::expire_rebalance(draft, group, member, *revoked_at),
            }
        }
        Timer::ReleaseHolds { member, incarnation, newest } => {
            removal::expire_holds(draft, member, *incarnation, *newest)
        }
        Timer::ReleaseTaken { member, at } => http::release_taken(draft, member, *at),
        Timer::LowerSession { member, advertised_ms } => {
            sessions::lower_enforced_session(draft, member, *advertised_ms)
        }
        Timer::ExpireMemberJoin { member } => {
            in_consumer_group::timed_out(draft, group, member, "join")
        }
        Timer::ExpireMemberSync { member } => {
            in_consumer_group::timed_out(draft, group, member, "sync")
        }
        Timer::EndInitialDelay => streams::compute_target(draft),
        Timer::EndPause { until_ms } => admin::expire_pause(draft, *until_ms),
        Timer::RetryPreparation { member } => upcoming::retry_preparations(draft, member),
        Timer::ReviewHealth => {
            health::review(draft);
            target::update_target(draft)
        }
        Timer::EndSuspensions { until_ms } => {
            suspension::end_automatic(draft, "the suspension has expired", |s| {
                s.until_ms <= Some(*until_ms)
            });
            target::update_target(draft)
        }
        Timer::ContinueMoves => target::continue_moves(draft),
        Timer::CheckRoom => assign_withheld(draft, group),
        Timer::Refresh => refresh_group(draft, group),
        Timer::ExpireTombstones(expired) => tombstones::expire(draft, expired),
        Timer::ForgetRemovedKeys { until_ms } => removed_keys::forget(draft, *until_ms),
        Timer::ReviewKeys => placement::review(draft),
        Timer::SummarizeKeys => draft.summarize_keys(),
        Timer::Sweep => retention::expire_offsets(draft, group),
        // The shard passes these to `classic::decide_timer`.
        Timer::ExpireClassicSession { .. } | Timer::EndJoinPhase | Timer::EndSyncPhase => {}
        Timer::CloseSlot | Timer::EndLongPoll { .. } => {}
    }
}

/// Computes a complete target if the state budget has room for it.
fn assign_withheld(draft: &mut Draft, group: &GroupId) {
    if withheld::rebalance_if_room(draft) {
        refresh_group(draft, group);
    }
}

/// Applies changed topics and settings, and computes the target if it is due.
fn refresh_group(draft: &mut Draft, group: &GroupId) {
    let is_delayed = draft.context.timing.remaining(&Timer::EndInitialDelay).is_some();
    match draft.group().map(Group::kind) {
        // The group's heartbeats apply the changes, but they may all wait in long polls.
        Some(GroupKind::Streams(_)) if !is_delayed => streams::compute_target(draft),
        Some(GroupKind::Streams(_)) => {}
        Some(GroupKind::Consumer | GroupKind::Classic(_)) => {
            let regexes = subscription::RegexSnapshot::of(draft);
            let subscribed = subscription::previously_subscribed_topics(draft);
            metadata::refresh_metadata(draft, group, metadata::Bump::If(&subscribed));
            target::update_target(draft);
            // Kafka members have their expressions resolved at their own heartbeats.
            if draft.group().is_some_and(Group::has_http_members) {
                subscription::schedule_regex_refresh(draft, &regexes, false);
            }
        }
        None => {}
    }
}

/// Decides the result of a job on the group as it is now.
pub fn decide_job_output(draft: &mut Draft, group: &GroupId, output: &offload::JobOutput) {
    let Some(g) = draft.group().filter(|g| g.quarantined.is_none()) else { return };
    match output {
        offload::JobOutput::Target { epoch, target } => {
            target::apply_computed_target(draft, *epoch, target)
        }
        offload::JobOutput::Slot(closed) => {
            if let Some((epoch, target)) = &closed.target {
                target::apply_moves_by_load(draft, *epoch, target)
            }
        }
        // Resolved on older metadata than the group has seen. The next refresh resolves again.
        offload::JobOutput::Topics { revision, .. } if *revision < g.metadata_revision => {}
        offload::JobOutput::Topics { revision, topics } => {
            subscription::apply_resolved_regexes(draft, group, *revision, topics)
        }
        offload::JobOutput::Response(_) => {} // the shard has sent it
    }
}
