//! The decision of one queued command on the draft of its group.

use super::{
    classic,
    effects::apply_effects,
    entry_builder::{EntryBuilder, SavedValues, check_invariants, refuse_broken},
    leader_group::all_reached_target,
    leader_state::{LeaderState, LeaderView},
    long_polls::respond_or_wait,
    long_reads::respond_in_job,
    queued::{CommandSource, QueuedCommand},
    responses::{pending_response, reply},
    sessions::renew_session,
    takeover::is_cleared,
    timer_updates::arm_assign,
};
use crate::{
    command::*,
    decide::{
        self,
        offload::{JobKind, JobOutput, Task},
    },
    draft::{Context, Draft, Effect, FinishedDraft},
    records::{ClassicRecord, *},
    replay::Violation,
    types::{config::Limits, ids::*, state::*, topics::Metadata},
};
use std::sync::Arc;

/// A command, and what its decision starts from.
struct Attempt<'a> {
    command: &'a Arc<QueuedCommand>,
    saved: SavedValues,
    /// The command has taken its first steps in earlier entries.
    continues: bool,
    /// When the request arrived. A session must not expire while its heartbeat takes several
    /// entries, so it then starts with the last of them.
    arrived: Millis,
    /// The draft is checked when the entry is closed, not after this command.
    check_later: bool,
    /// The draft of an earlier command of this entry is changed in place.
    reuses_draft: bool,
    assignment_interval_ms: Millis,
    /// When the assignment interval and a burst of joins have passed, on the leader's clock.
    next_assignment: Millis,
    /// The metadata revision that the group has recorded.
    recorded_revision: u64,
}

impl Attempt<'_> {
    /// Renews the session of the member, if it has sent an accepted heartbeat. A long poll that is
    /// decided again does not renew it: the member may have gone silent since.
    fn renew_session(
        &self,
        view: &mut LeaderView,
        builder: &mut EntryBuilder,
        group: Option<&Group>,
        response: Option<&Response>,
    ) {
        let id = &self.command.group;
        if (!self.command.is_repeated || self.continues)
            && let Some(member) = renew_session(view.leader, id, self.arrived, group, response)
        {
            builder.note_sender(id, member);
        }
    }
}

/// What a command did on the draft.
enum Outcome {
    Decided(Box<Decision>),
    Refused {
        error: GroupError,
        effects: Vec<Effect>,
        /// The command wrote records before it was refused.
        wrote: bool,
        group: Option<Arc<Group>>,
    },
    /// The decision needs newer metadata than this node has (`safety.md` 23).
    MetadataIsOld,
    /// The command writes records while an entry is in flight.
    MustWait,
}

struct Decision {
    /// None for timers and jobs.
    response: Option<Response>,
    effects: Vec<Effect>,
    draft: Result<FinishedDraft, Violation>,
    has_records: bool,
    /// The command continues in the next entry.
    unfinished: bool,
    jobs: Vec<Task>,
    assignor_failed: bool,
}

/// Decides one command. Returns false if it must wait until the entry in flight is applied.
pub(super) fn decide_command(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    queued: &Arc<QueuedCommand>,
) -> bool {
    if let Some(decided) = respond_in_job(view, builder, queued) {
        return decided;
    }
    let group = builder.group_ref(view.state, &queued.group);
    let commit = classic::generation_commit(queued, group);
    if commit.is_some() || classic::is_classic_command(&queued.source, group) {
        // A classic transition changes the leader's volatile state at once, so the commands before
        // it cannot be decided again. It therefore waits while a draft is unchecked.
        return !builder.is_unchecked(&queued.group)
            && classic::decide(view, builder, commit.as_ref().unwrap_or(queued));
    }
    if is_cleared(view.leader, queued, group, builder.now) {
        return true;
    }
    if let Some(error) = builder.refusal(view.state, view.limits, queued, group) {
        reply(view.out, queued.ticket, Err(error));
        return true;
    }
    let assignment_interval_ms = group.map_or(0, Group::assignment_interval_ms);
    let recorded_revision = group.map_or(0, |g| g.metadata_revision);
    let saved = SavedValues::of(view.leader, &queued.group);
    let burst = view.leader.group(&queued.group).burst;
    let next_assignment = group.map_or(0, |g| burst.next_target(g, saved.assigned_at, view.limits));
    // Taking the draft out of the builder avoids a copy when it is changed.
    let check_later = builder.may_check_later(&queued.group);
    let draft = if check_later { builder.drafts.remove(&queued.group) } else { None };
    let continues = view.leader.continues(queued);
    let attempt = Attempt {
        command: queued,
        saved,
        continues,
        arrived: if continues { builder.now.mono_ms } else { queued.arrived },
        check_later,
        reuses_draft: draft.is_some(),
        assignment_interval_ms,
        next_assignment,
        recorded_revision,
    };
    let slot = draft.unwrap_or_else(|| builder.group(view.state, &queued.group));
    let outcome = decide_on_draft(view, builder, &attempt, slot);
    end_target_job(view.leader, queued, &outcome);
    match outcome {
        Outcome::MustWait => return false,
        Outcome::MetadataIsOld => {
            if attempt.reuses_draft {
                builder.rebuild_draft(view.state, &queued.group);
            }
            let (have, need) = (view.metadata.revision, recorded_revision);
            reply(view.out, queued.ticket, Err(GroupError::Loading { have, need }));
        }
        Outcome::Refused { error, effects, wrote, group } => {
            if attempt.reuses_draft && wrote {
                builder.rebuild_draft(view.state, &queued.group);
            } else if attempt.reuses_draft {
                builder.drafts.insert(queued.group.clone(), group);
            }
            let group = builder.group(view.state, &queued.group);
            apply_effects(view, builder, queued, group.as_deref(), effects);
            refuse_after_batch(view, builder, &attempt, error);
        }
        Outcome::Decided(decision) => apply_decision(view, builder, &attempt, *decision),
    }
    true
}

/// The job that has computed a target ends when the target is decided.
fn end_target_job(leader: &mut LeaderState, queued: &QueuedCommand, outcome: &Outcome) {
    let is_target = matches!(queued.source, CommandSource::JobOutput(JobOutput::Target { .. }));
    if is_target && !matches!(outcome, Outcome::MustWait) {
        leader.group_mut(&queued.group).jobs.remove(&JobKind::Assign);
    }
}

fn decide_on_draft(
    view: &mut LeaderView,
    builder: &EntryBuilder,
    attempt: &Attempt,
    slot: Option<Arc<Group>>,
) -> Outcome {
    let (id, now_ms, image) = (&attempt.command.group, builder.now.mono_ms, view.metadata);
    let (room, l) = (builder.room(view.state, view.leader, id), &*view.leader);
    let known = l.group(id);
    let is_running = |kind| known.jobs.get(&kind).is_some_and(|job| now_ms < job.lost_at());
    let context = Context {
        metadata: image,
        limits: view.limits,
        principal: attempt.command.principal.as_deref(),
        wall_us: builder.now.wall_us,
        time_ms: builder.time_ms,
        may_assign: now_ms >= attempt.next_assignment
            || matches!(
                attempt.command.source,
                CommandSource::Request(Command::Rebalance | Command::Resume | Command::Drain(_))
            ),
        metadata_checked: attempt.saved.checked_revision == Some(image.revision),
        now_ms,
        regexes_at: known.regexes_at,
        resolving: is_running(JobKind::Resolve),
        assigning: is_running(JobKind::Assign),
        step_max: step_max(&attempt.command.source, view.limits),
        continues: attempt.continues,
        timing: &l.timing(id, now_ms),
        streams: known.streams.as_deref(),
        load: known.load.as_ref().map(|memory| &memory.measured),
        health: known.health.as_deref(),
        room,
        withheld: known.withheld,
    };
    let mut draft = Draft::of(slot, builder.last_token, &context);
    let result = draft.try_decide(|draft| decide_source(draft, id, &attempt.command.source));
    let has_old_metadata = image.revision < attempt.recorded_revision;
    if has_old_metadata && matches!(result, Some(Ok(_))) && draft.records.iter().any(needs_metadata)
    {
        return Outcome::MetadataIsOld;
    }
    let jobs = requested_jobs(&mut draft, image);
    let mut effects = std::mem::take(&mut draft.effects);
    attempt.command.without_renewal(&mut effects);
    let has_records = draft.is_changed();
    if let Some(Err(error)) = result {
        let group = draft.finish().ok().and_then(|d| d.group);
        return Outcome::Refused { error, effects, wrote: has_records, group };
    }
    if has_records && l.in_flight.is_some() {
        return Outcome::MustWait;
    }
    let (assignor_failed, unfinished) = (draft.assignor_failed, draft.unfinished);
    let mut behind = known.behind.clone();
    if has_records && draft.group().is_some_and(|g| all_reached_target(&mut behind, g)) {
        draft.finish_rebalance();
    }
    let (response, draft) = (result.and_then(Result::ok), draft.finish());
    if behind != known.behind {
        view.leader.group_mut(id).behind = behind;
    }
    let decision =
        Decision { response, effects, draft, has_records, unfinished, jobs, assignor_failed };
    Outcome::Decided(Box::new(decision))
}

/// A classic member gets its whole assignment with one response.
fn step_max(source: &CommandSource, limits: &Limits) -> usize {
    match source {
        CommandSource::Request(Command::Classic(_)) => usize::MAX,
        _ => limits.step_partitions,
    }
}

/// Returns the response to a request, and None for timers and jobs. A request or the result of a job
/// that does not fit into the state budget is refused.
fn decide_source(
    draft: &mut Draft,
    id: &GroupId,
    source: &CommandSource,
) -> Option<Result<Response, GroupError>> {
    let room = &draft.context.room;
    let (response, fits) = match source {
        CommandSource::Request(c) => match decide::decide_request(draft, id, c) {
            Ok(response) => (Some(response), draft.growth.check_request(draft.group(), room)),
            Err(error) => return Some(Err(error)),
        },
        CommandSource::Timer(c) => {
            decide::decide_timer(draft, id, c);
            (None, Ok(()))
        }
        CommandSource::JobOutput(output) => {
            decide::decide_job_output(draft, id, output);
            (None, draft.growth.check_job(room))
        }
    };
    if fits.is_err() {
        draft.effects.clear();
    }
    fits.map(|()| response).transpose()
}

/// The jobs that the decision asks for. If the batch is lost, the result of a job finds another
/// epoch and is dropped.
fn requested_jobs(draft: &mut Draft, image: &Arc<Metadata>) -> Vec<Task> {
    let group = draft.needs_target_job.then(|| decide::group_to_assign(draft)).flatten();
    let assign = group.map(|g| Task::Assign {
        assignor: g.assignor(draft.context.limits.default_assignor()).into(),
        epoch: g.epoch,
        group: g,
        image: image.clone(),
        measurements: decide::measurements(draft),
    });
    let resolve = draft
        .regexes_to_resolve
        .take()
        .map(|expressions| Task::Resolve { expressions, image: image.clone() });
    assign.into_iter().chain(resolve).collect()
}

/// Applies what an accepted command decided: to the leader's own state at once, to the group
/// through the entry.
fn apply_decision(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    attempt: &Attempt,
    decision: Decision,
) {
    let (w, now_ms) = (attempt.command, builder.now.mono_ms);
    for task in decision.jobs {
        view.start_job(&w.group, task, now_ms);
    }
    if decision.assignor_failed {
        view.stats.failed_assignments += 1;
        view.leader.group_mut(&w.group).assigned_at = Some(now_ms);
    }
    if w.source.compares_metadata() && !attempt.continues {
        view.leader.group_mut(&w.group).checked_revision = Some(view.metadata.revision);
    }
    if !decision.has_records {
        let group = decision.draft.ok().and_then(|draft| draft.group);
        return respond_without_records(
            view,
            builder,
            attempt,
            group,
            decision.response,
            decision.effects,
        );
    }
    let draft = decision.draft.map_err(|violation| violation.to_string());
    let outcome = (decision.response, decision.effects, decision.unfinished);
    if attempt.check_later {
        match draft {
            Ok(draft) => add_to_entry(view, builder, attempt, draft, outcome),
            Err(_) => builder.mark_broken(w, attempt.saved),
        }
        return;
    }
    match draft.and_then(check_invariants) {
        Ok(draft) => {
            view.leader.group_mut(&w.group).refused = 0;
            add_to_entry(view, builder, attempt, draft, outcome);
        }
        Err(why) => refuse_broken(view, builder, w, view.state.groups.get(&w.group), why),
    }
}

fn add_to_entry(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    attempt: &Attempt,
    draft: FinishedDraft,
    (response, effects, unfinished): (Option<Response>, Vec<Effect>, bool),
) {
    let (w, now_ms) = (attempt.command, builder.now.mono_ms);
    let FinishedDraft { group, records, last_token, growth } = draft;
    builder.spend(&w.group, growth);
    builder.remember(w, attempt.saved);
    builder.last_token = last_token;
    if records.iter().any(Record::is_target) {
        view.leader.group_mut(&w.group).assigned_at = Some(now_ms);
    }
    if records.iter().any(ends_batch) {
        builder.blocked.insert(w.group.clone());
    }
    builder.add_records(view.state, &w.group, records);
    arm_assign(view.leader, &w.group, group.as_deref(), now_ms + attempt.assignment_interval_ms);
    attempt.renew_session(view, builder, group.as_deref(), response.as_ref());
    apply_effects(view, builder, w, group.as_deref(), effects);
    if unfinished {
        builder.unfinished.push_back(Arc::clone(w));
    } else if let Some(response) = response.filter(|_| w.ticket.is_some()) {
        builder.replies.extend(pending_response(w, group.as_deref(), view.limits, Ok(response)));
    }
    builder.drafts.insert(w.group.clone(), group);
}

/// The command changed nothing. Its response waits only if it depends on the group's batch in this
/// entry.
fn respond_without_records(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    attempt: &Attempt,
    group: Option<Arc<Group>>,
    response: Option<Response>,
    effects: Vec<Effect>,
) {
    let w = attempt.command;
    apply_effects(view, builder, w, group.as_deref(), effects);
    if let Some(response) = response.filter(|_| w.ticket.is_some()) {
        attempt.renew_session(view, builder, group.as_deref(), Some(&response));
        if let Some(pending) = pending_response(w, group.as_deref(), view.limits, Ok(response)) {
            if builder.batches.contains_key(&w.group) {
                builder.remember(w, attempt.saved);
                builder.replies.push(pending);
            } else {
                respond_or_wait(view.leader, view.out, pending);
            }
        }
    }
    // The deadline must not be in the past, which would mean that the driver was late, and move all
    // timers.
    let at = attempt.next_assignment.max(builder.now.mono_ms);
    arm_assign(view.leader, &w.group, group.as_deref(), at);
    if attempt.reuses_draft {
        builder.drafts.insert(w.group.clone(), group);
    }
}

/// Refuses a command. If the refusal depends on the group's batch in this entry, it is sent when
/// the entry is applied.
fn refuse_after_batch(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    attempt: &Attempt,
    error: GroupError,
) {
    let w = attempt.command;
    if !builder.batches.contains_key(&w.group) {
        return reply(view.out, w.ticket, Err(error));
    }
    if let Some(pending) = pending_response(w, None, view.limits, Err(error)) {
        builder.remember(w, attempt.saved);
        builder.replies.push(pending);
    }
}

/// Whether further commands of the group must wait until this record is applied. Only then does the
/// leader drop the jobs, timers and other volatile state of a deleted or converted group.
fn ends_batch(record: &Record) -> bool {
    let Record::Classic(c) = record else { return matches!(record, Record::Deleted) };
    matches!(
        **c,
        ClassicRecord::Closed | ClassicRecord::Upgraded { .. } | ClassicRecord::Downgraded(_)
    )
}

/// Whether the record depends on topics or settings.
fn needs_metadata(record: &Record) -> bool {
    matches!(
        record,
        Record::Joined(_)
            | Record::Replaced(_)
            | Record::Regex { resolved: Some(_), .. }
            | Record::MemberUpdated { .. }
            | Record::Session { .. }
            | Record::Topics { .. }
            | Record::Config { .. }
    )
}
