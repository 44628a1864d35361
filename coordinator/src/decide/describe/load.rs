//! The description of a group's load.

use crate::{
    assign::{
        AssignmentInput,
        load::{Measurements, Weighed},
    },
    command::*,
    load::{History, OVERLOADED, RECENT_SLOTS, Row, SLOT_MS},
    types::{history::list_members, ids::*, load::*, shared::Shared, state::*, topics::Metadata},
};

/// The partitions that are listed.
const LARGEST_MAX: usize = 500;
/// The maximum number of hot partitions that are listed as problems.
const HOT_MAX: usize = 10;

/// `per_member` is the load that one member should carry. With `pool`, only its keys and members
/// count.
pub fn load_view(
    group: &Group,
    default_assignor: &str,
    image: &Metadata,
    of: &Measurements,
    per_member: Option<f64>,
    only_key: Option<KeyName>,
    pool: Option<&PoolName>,
) -> LoadView {
    if let Some(problem) = unused(group, default_assignor) {
        return LoadView { problems: vec![problem], ..LoadView::default() };
    }
    let history = &of.measured.history;
    let mut view = LoadView { problems: missing_measurements(group, of), ..LoadView::default() };
    let mut input = AssignmentInput::of(group, &group.topics, image);
    if let Some(pool) = pool
        && !input.restrict_to(pool)
    {
        let detail = format!("the pool {pool} has no keys or no members");
        view.problems = vec![LoadProblem { kind: LoadProblemKind::NoReports, detail }];
        return view;
    }
    let Some(w) = Weighed::of(group, &input, of) else { return view };
    let owners = w.present_owners();
    view.unit = Some(w.shares.unit);
    view.total = w.shares.recent.iter().map(|load| f64::from(*load)).sum();
    view.members = members(&w, &owners, history);
    view.largest = largest(group, &w, &owners, only_key.as_ref());
    view.peaks = history.slots.iter().rev().map(|slot| (slot.ended_ms, slot.peak)).collect();
    let is_known =
        history.slots.iter().take(RECENT_SLOTS).filter(|s| s.is_reported).count() == RECENT_SLOTS;
    let stalled = w.members.iter().zip(w.stalled(&owners, &w.shares.recent));
    let stalled: Vec<MemberId> = stalled.filter(|(_, is)| *is).map(|(m, _)| (*m).clone()).collect();
    // The load of a stalled member is missing, which is no reason to scale in.
    let failing = failing(group, of, pool);
    let is_missing = !stalled.is_empty() || failing.is_some();
    view.problems.extend(failing);
    let least = if !is_missing { 1 } else { w.members.len() };
    let least = least.max(members_with_room(group, w.partitions.len(), pool)) as u64;
    view.problems.extend((!stalled.is_empty()).then(|| LoadProblem {
        kind: LoadProblemKind::NoReports,
        detail: format!(
            "almost no load is being reported by {}, which gets no further partitions by load: \
             check whether its handlers are stuck",
            list_members(&stalled)
        ),
    }));
    view.members_needed = per_member.filter(|_| is_known).map(|per_member| {
        // One hot partition asks for one member.
        let needs = w.shares.recent.iter().map(|load| (f64::from(*load) / per_member).min(1.0));
        ((needs.sum::<f64>() - 1e-3).ceil() as u64).max(least)
    });
    let hot = view.largest.iter().take(HOT_MAX).filter(|x| x.share > OVERLOADED);
    view.problems.extend(hot.map(|x| LoadProblem {
        kind: LoadProblemKind::HotPartition,
        detail: format!(
            "{} alone has {:.2} of a member's share: neither moves nor more members will help, so \
             split it",
            group.label(&x.partition),
            x.share
        ),
    }));
    view
}

/// The load is a mean of the last minute, so it is too low for that long after a failure.
fn failing(group: &Group, of: &Measurements, pool: Option<&PoolName>) -> Option<LoadProblem> {
    let checkup = &of.checkup;
    let is_recent = |at| checkup.now < at + (RECENT_SLOTS as u64 + 1) * SLOT_MS;
    let counts = |p: &Partition| pool.is_none_or(|pool| group.pool_of(p) == pool);
    let is_failing =
        checkup.health.stalls(group).any(|(p, stall)| stall.error.is_some() && counts(p));
    (is_failing || checkup.health.recovered_at.is_some_and(is_recent)).then(|| LoadProblem {
        kind: LoadProblemKind::NoReports,
        detail: "handlers are failing or have just recovered, so some load is missing".into(),
    })
}

/// The number of members that the partitions need if each takes the highest `max_partitions`.
fn members_with_room(group: &Group, partitions: usize, pool: Option<&PoolName>) -> usize {
    let maximum = |m: &Shared<Member>| m.profile.max_partitions.map_or(usize::MAX, |n| n as usize);
    let members = group.members.values().filter(|m| pool.is_none_or(|pool| m.profile.serves(pool)));
    partitions.div_ceil(members.map(maximum).max().unwrap_or(usize::MAX).max(1))
}

fn members(weighed: &Weighed, owners: &[Option<usize>], history: &History) -> Vec<MemberLoad> {
    let rows = weighed.member_rows(owners.iter().copied());
    let view = |(member, row): (&&MemberId, &Row)| {
        let slots = history.slots.iter().zip(row);
        let overloaded = slots.take_while(|(_, share)| **share > OVERLOADED).last();
        MemberLoad {
            member: (*member).clone(),
            load: 0.0,
            share: weighed.shares.recent_mean(row),
            partitions: 0,
            overloaded_since_ms: overloaded.map(|(slot, _)| slot.ended_ms.saturating_sub(SLOT_MS)),
            limit: history.limit_of(member),
        }
    };
    let mut members: Vec<MemberLoad> = weighed.members.iter().zip(&rows).map(view).collect();
    for (m, load) in owners.iter().zip(&weighed.shares.recent).filter_map(|(m, x)| Some(((*m)?, x)))
    {
        members[m].load += load;
        members[m].partitions += 1;
    }
    members
}

fn largest(
    group: &Group,
    weighed: &Weighed,
    owners: &[Option<usize>],
    only_key: Option<&KeyName>,
) -> Vec<PartitionLoad> {
    let shares = weighed.shares.rows.iter().map(|row| weighed.shares.recent_mean(row));
    let mut ranked: Vec<(usize, f32)> = shares.enumerate().collect();
    ranked.retain(|(i, _)| only_key.is_none() || group.key_of(&weighed.partitions[*i]) == only_key);
    ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
    let view = |(i, share): (usize, f32)| PartitionLoad {
        partition: weighed.partitions[i].clone(),
        key: group.key_of(&weighed.partitions[i]).cloned(),
        member: owners[i].map(|m| weighed.members[m].clone()),
        load: weighed.shares.recent[i],
        share,
    };
    ranked.into_iter().take(LARGEST_MAX).map(view).collect()
}

/// Why the group is not balanced by load.
fn unused(group: &Group, default_assignor: &str) -> Option<LoadProblem> {
    use LoadProblemKind::*;
    let (kind, detail) = match (group.kind(), group.assignor(default_assignor)) {
        (GroupKind::Classic(_), _) => (
            ClientsAssign,
            "it is a classic group, whose clients assign the partitions: set \
             group.protocol=consumer in the consumers to balance by load"
                .into(),
        ),
        (GroupKind::Streams(_), _) => {
            (OtherAssignor, "a Kafka Streams application has its own assignor".into())
        }
        (GroupKind::Consumer, LOAD_ASSIGNOR) => return None,
        (GroupKind::Consumer, _) if group.members.is_empty() => {
            (OtherAssignor, "it has no members, so no load is measured".into())
        }
        (GroupKind::Consumer, name) if group.config.chosen_assignor() == Some(LOAD_ASSIGNOR) => (
            OtherAssignor,
            format!("its members request the {name} assignor, which topic joins depend on"),
        ),
        (GroupKind::Consumer, name) => (
            OtherAssignor,
            format!("it uses the assignor {name}: set consumer.assignor=load to measure its load"),
        ),
    };
    Some(LoadProblem { kind, detail })
}

fn missing_measurements(group: &Group, of: &Measurements) -> Vec<LoadProblem> {
    let history = &of.measured.history;
    let problem = |kind, detail| LoadProblem { kind, detail };
    if group.has_kafka_members() {
        let detail = |why| format!("the load of the consumers is unknown: {why}");
        let unreadable = |why| problem(LoadProblemKind::OffsetsUnreadable, detail(why));
        return history.offsets_problem().map(unreadable).into_iter().collect();
    }
    let (mut silent, mut other) = (Vec::new(), Vec::new());
    for (id, m) in group.members.iter().filter(|(_, m)| !m.assigned.is_empty()) {
        // A member is judged when two slots have ended since its join.
        let is_new = (of.wall_ms.saturating_sub(2 * SLOT_MS)..=of.wall_ms + SLOT_MS)
            .contains(&(m.joined_at.0 / 1_000));
        match history.reporters.get(id) {
            None if history.closed >= 2 && !is_new => silent.push(id.clone()),
            Some((unit, _)) if Some(*unit) != history.unit => other.push(id.clone()),
            _ => {}
        }
    }
    let silent = (!silent.is_empty()).then(|| {
        let detail = format!(
            "no load reports from {}: they need client library 0.3 or later",
            list_members(&silent)
        );
        problem(LoadProblemKind::NoReports, detail)
    });
    let other = (!other.is_empty()).then(|| {
        let members = list_members(&other);
        let detail = format!(
            "the reports of {members} are ignored, because most members use another unit: call \
             add_load in all workers or in none"
        );
        problem(LoadProblemKind::OtherUnit, detail)
    });
    silent.into_iter().chain(other).collect()
}
