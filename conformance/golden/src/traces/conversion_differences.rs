//! What members keep when their group is converted. Baton never assumes that a member has stopped:
//! a partition that a member may use stays with it until it is revoked. Kafka uses only the last
//! assignment. As in `kafka_bugs`, Baton's behavior is predicted and checked, and then Kafka's
//! replaces it in the log.

use super::{
    trace::{TraceStep, partitions, ranges},
    trace_replay::TraceReplay,
};
use baton_coordinator::{
    command::MemberState,
    consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    records::ClassicRecord,
    records::{Reconciled, Record},
    replay,
    types::classic::{ClassicGroup, ClassicMember, Opaque},
    types::ids::*,
    types::state::Group,
    types::topics::Metadata,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Classic to consumer group: a member keeps the partitions that it reported in its last join,
/// unless they were assigned since (a cooperative member uses them until its next assignment).
/// Consumer to classic group: a member keeps partitions beyond its target, and no partition is
/// assigned while another member has it. Kafka adopts the last assignment, or the target, without
/// topics that do not exist. It leaves other partitions unassigned until the next change. Baton
/// assigns them.
pub const KEPT_AT_CONVERSION: &str = "kept-at-conversion";

type Parts = BTreeSet<Partition>;

fn assigned(m: &ClassicMember) -> Result<Parts, String> {
    let a = ConsumerProtocolAssignment::decode(&m.assignment.0).map_err(|e| format!("{e:?}"))?;
    Ok(a.partitions.into_iter().filter(|p| p.partition >= 0).collect())
}

/// The partitions that each member reports and that are assigned to no member.
fn claims(c: &ClassicGroup) -> Result<BTreeMap<MemberId, Parts>, String> {
    let mut given = Parts::new();
    for m in c.members.values() {
        given.extend(assigned(m)?);
    }
    let mut out = BTreeMap::new();
    for (id, m) in &c.members {
        let Some(said) = c
            .protocol
            .as_deref()
            .and_then(|p| m.metadata(p))
            .or(m.protocols.first().map(|(_, said)| said))
        else {
            continue;
        };
        let owned =
            ConsumerProtocolSubscription::decode(&said.0).map_err(|e| format!("{e:?}"))?.owned;
        let mine: Parts =
            owned.into_iter().filter(|p| p.partition >= 0 && given.insert(p.clone())).collect();
        if !mine.is_empty() {
            out.insert(id.clone(), mine);
        }
    }
    Ok(out)
}

/// Checks on a copy that a join that converts the group keeps these partitions. Returns records
/// that remove them from the members' metadata, for Kafka's behavior.
pub fn check_upgrade(
    world: &TraceReplay,
    i: usize,
    step: &TraceStep,
) -> Result<Option<Vec<Record>>, String> {
    let Some((before, c)) = world.group().and_then(|g| g.classic.clone().map(|c| (g, c))) else {
        return Ok(None);
    };
    if step.op != "hb" || step.number("e") != 0 {
        return Ok(None);
    }
    let claims = claims(&c)?;
    let after = world.after_step(i, step)?.group();
    let Some(after) = after.filter(|g| g.classic.is_none() && !claims.is_empty()) else {
        return Ok(None);
    };
    for (id, m) in c
        .members
        .iter()
        .filter(|(id, _)| after.members.get(*id).is_some_and(|m| m.classic.is_some()))
    {
        // Partitions without a topic are removed from the record below.
        let all = assigned(m)?.into_iter().chain(claims.get(id).into_iter().flatten().cloned());
        let expected: Parts =
            all.filter(|p| world.harness.metadata.topics.contains_key(&p.topic)).collect();
        let has: Parts = after.members[id].grants().map(|(p, ..)| p.clone()).collect();
        if has != expected {
            return Err(format!(
                "{id} was to keep {expected:?} at the conversion of {}, and has {has:?}",
                before.epoch
            ));
        }
    }
    claims.keys().map(|id| without_owned_record(&c, id)).collect::<Result<Vec<_>, _>>().map(Some)
}

/// The record of a member that reports no partitions.
fn without_owned_record(c: &ClassicGroup, id: &MemberId) -> Result<Record, String> {
    let mut said = ClassicMember::clone(&c.members[id]);
    for (_, metadata) in &mut said.protocols {
        let version = metadata.0.first_chunk::<2>().map_or(0, |v| i16::from_be_bytes(*v));
        let less = ConsumerProtocolSubscription {
            owned: Vec::new(),
            ..ConsumerProtocolSubscription::decode(&metadata.0).map_err(|e| format!("{e:?}"))?
        };
        *metadata = Opaque::from(less.encode(version).map_err(|e| format!("{e:?}"))?);
    }
    let protocol_type = c.protocol_type.clone().unwrap_or_default();
    Ok(Record::Classic(Box::new(ClassicRecord::Joined {
        member: id.clone(),
        protocol_type,
        state: Box::new(said),
    })))
}

/// A classic member of a consumer group joins and reports partitions of a topic that was deleted or
/// recreated. Kafka does not find the topic and assumes that the member has released them. Baton
/// revokes them. Returns the step as Kafka interprets it, if it differs.
pub fn without_unknown_topics(
    world: &TraceReplay,
    i: usize,
    step: &TraceStep,
) -> Result<Option<TraceStep>, String> {
    let (Some(g), id) = (
        world.group().filter(|g| step.op == "join" && g.classic.is_none()),
        world.names.id(step.text("m")),
    ) else {
        return Ok(None);
    };
    let (Some(m), Some(protocols)) =
        (g.members.get(&id), step.fields.get("protocols").and_then(Value::as_array))
    else {
        return Ok(None);
    };
    let gone: Parts = m
        .assigned
        .iter()
        .filter(|(p, x)| {
            world.harness.metadata.topics.get(&p.topic).is_none_or(|t| t.id != x.topic_id)
        })
        .map(|(p, _)| p.clone())
        .collect();
    let owned = |p: &Value| partitions(&p["own"]);
    let is_gone = |(t, p): &(String, i32)| gone.contains(&Partition::new(t.as_str(), *p));
    let says: Parts = protocols
        .first()
        .map(owned)
        .into_iter()
        .flatten()
        .filter(is_gone)
        .map(|(t, p)| Partition::new(t.as_str(), p))
        .collect();
    if says.is_empty() {
        return Ok(None);
    }
    let after = world.after_step(i, step)?.group();
    let keeps = |g: &Group| {
        g.members.get(&id).is_some_and(|m| {
            says.iter().all(|p| m.assigned.contains_key(p) || m.pending.contains_key(p))
        })
    };
    if after.is_some_and(|g| g.classic.is_none() && !keeps(&g)) {
        return Err(format!(
            "{id} says to own {says:?} of a topic that is gone, and was not asked for it"
        ));
    }
    let mut less = step.clone();
    let read = protocols.iter().map(|p| {
        let mut p = p.clone();
        p["own"] = ranges(&owned(&p).into_iter().filter(|x| !is_gone(x)).collect());
        p
    });
    less.fields.insert("protocols".into(), read.collect());
    Ok(Some(less))
}

/// Removes partitions of unknown topics from a batch that converts a classic group, as Kafka does.
/// This includes the tokens of a static member that is replaced. Returns whether there were any.
pub fn remove_unknown_topics(image: &Metadata, records: &mut [Record]) -> bool {
    let mut differs = false;
    let converts = records
        .iter()
        .any(|r| matches!(r, Record::Classic(c) if matches!(**c, ClassicRecord::Upgraded { .. })));
    for r in records.iter_mut().filter(|_| converts) {
        if let Record::Replaced(r) = r {
            r.tokens.retain(|(p, _)| image.topics.contains_key(&p.topic));
        }
        let Record::Classic(c) = r else { continue };
        let ClassicRecord::Upgraded { members, .. } = &mut **c else { continue };
        for m in members {
            let all = m.assigned.len();
            m.assigned.retain(|(p, ..)| image.topics.contains_key(&p.topic));
            differs |= m.assigned.len() < all;
        }
    }
    differs
}

/// Handles a batch that converts a classic group without changing a subscription, or that confirms
/// the topics of a regular expression. Baton assigns partitions that have no owner, and there must
/// be some. Kafka neither bumps the epoch nor assigns them, so the records for that are removed.
/// Returns the joining member, which keeps the target.
pub fn remove_assignment_of_free_partitions(
    before: Option<&Arc<Group>>,
    image: &Metadata,
    records: &mut Vec<Record>,
) -> Result<Option<MemberId>, String> {
    let upgraded = |r: &Record| {
        matches!(
            r,
            Record::Classic(c) if matches!(**c, ClassicRecord::Upgraded { .. })
        )
    };
    let (converts, looks) = (
        records.iter().any(upgraded),
        records.iter().any(|r| matches!(r, Record::Regex { resolved: Some(_), .. })),
    );
    let Some(at) = records
        .iter()
        .position(|r| matches!(r, Record::Epoch { .. }))
        .filter(|_| converts || looks)
    else {
        return Ok(None);
    };
    let Some((draft, previous_subscription, joiner)) = replay_before_epoch(before, &records[..at])?
    else {
        return Ok(None);
    };
    let Some(g) = draft.filter(|g| {
        g.classic.is_none()
            && g.epoch > 0
            && g.epoch == g.target_epoch
            && (converts || g.members.values().any(|m| m.classic.is_some()))
    }) else {
        return Ok(None);
    };
    let joiner = joiner.filter(|_| converts);
    let changed = joiner
        .as_ref()
        .and_then(|id| g.members.get(id))
        .is_some_and(|m| previous_subscription.as_ref() != Some(&*m.subscribed));
    let news = g.subscribed_topics().iter().any(|t| image.topics.get(t) != g.topics.get(t));
    if changed || news || (converts && joiner.is_none()) {
        return Ok(None);
    }
    if !has_unassigned_partitions(&g) {
        return Err("a conversion bumped the epoch although all partitions were assigned".into());
    }
    records.truncate(at);
    if let Some((id, m)) = joiner.as_ref().and_then(|id| Some((id, g.members.get(id)?))) {
        let (member, revision) = (id.clone(), m.assignment_revision);
        let step = Reconciled {
            member,
            epoch: g.epoch,
            previous_epoch: 0,
            state: MemberState::Stable,
            revision,
            released: Vec::new(),
            revoked: Vec::new(),
            granted: Vec::new(),
            standby: None,
        };
        records.push(Record::Reconciled(Box::new(step)));
    }
    Ok(Some(joiner.unwrap_or_default()))
}

/// The group before the epoch is bumped, the previous subscription of the member that joins, and
/// its id.
type BeforeEpoch = (Option<Arc<Group>>, Option<BTreeSet<TopicName>>, Option<MemberId>);

/// Replays the records before an epoch record. `None`: the topics of a regular expression changed,
/// so Kafka bumps the epoch too.
fn replay_before_epoch(
    before: Option<&Arc<Group>>,
    records: &[Record],
) -> Result<Option<BeforeEpoch>, String> {
    let (mut draft, mut token, mut subscription, mut joiner) = (before.cloned(), 0, None, None);
    for r in records {
        let subscribed = |id: &MemberId| {
            draft.as_ref().and_then(|g| g.members.get(id)).map(|m| BTreeSet::clone(&m.subscribed))
        };
        match r {
            Record::Joined(j) => {
                (subscription, joiner) = (Some(Default::default()), Some(j.member.clone()))
            }
            Record::Replaced(r) => {
                (subscription, joiner) = (subscribed(&r.old), Some(r.new.clone()))
            }
            _ => {}
        }
        if let (Record::Regex { regex, resolved: Some(now) }, Some(g)) = (r, &draft)
            && g.regexes.get(regex).map_or(!now.topics.is_empty(), |b| b.topics != now.topics)
        {
            return Ok(None);
        }
        replay::apply_record(&mut draft, r, &mut token).map_err(|e| e.to_string())?;
    }
    Ok(Some((draft, subscription, joiner)))
}

/// Whether a partition of a subscribed topic is in no target.
fn has_unassigned_partitions(g: &Group) -> bool {
    let given: BTreeSet<&Partition> = g
        .target
        .iter()
        .filter_map(|(id, ps)| g.members.get(id).map(|m| (m, ps)))
        .flat_map(|(m, ps)| ps.iter().filter(|p| g.subscribes(m, &p.topic)))
        .collect();
    g.topics
        .iter()
        .filter(|(t, _)| g.members.values().any(|m| g.subscribes(m, t)))
        .flat_map(|(t, f)| (0..f.partitions).map(|n| Partition::new(t.clone(), n)))
        .any(|p| !given.contains(&p))
}

/// Handles a batch that converts a consumer group: checks Baton's assignments and replaces them by
/// Kafka's. Returns whether they differ.
pub fn replace_downgrade(
    before: Option<&Arc<Group>>,
    image: &Metadata,
    records: &mut [Record],
) -> Result<bool, String> {
    let is =
        |r: &Record| matches!(r, Record::Classic(c) if matches!(**c, ClassicRecord::Downgraded(_)));
    let Some(at) = records.iter().position(is) else { return Ok(false) };
    let (earlier, rest) = records.split_at_mut(at);
    let (mut draft, mut token) = (before.cloned(), 0);
    for r in earlier.iter() {
        replay::apply_record(&mut draft, r, &mut token).map_err(|e| e.to_string())?;
    }
    let (Some(g), Some(Record::Classic(record))) = (draft, rest.first_mut()) else {
        return Ok(false);
    };
    let ClassicRecord::Downgraded(back) = &mut **record else { return Ok(false) };
    let mut differs = false;
    for (id, m) in &mut back.members {
        let target: Parts = g.target.get(id).into_iter().flatten().cloned().collect();
        let others = |p: &Partition| {
            g.members.iter().any(|(other, o)| other != id && o.grants().any(|(x, ..)| x == p))
        };
        let held = g.members.get(id).into_iter().flat_map(|m| m.grants()).map(|(p, ..)| p.clone());
        let expected: Parts = target.iter().filter(|p| !others(p)).cloned().chain(held).collect();
        let has = assigned(m)?;
        if has != expected {
            return Err(format!(
                "{id} was to be assigned {expected:?} at the conversion, and is {has:?}"
            ));
        }
        let exists = |p: &Partition| {
            image
                .topics
                .get(&p.topic)
                .is_some_and(|t| g.target_topics.get(&p.topic).is_some_and(|x| x.id == t.id))
        };
        let target: Parts = target.into_iter().filter(exists).collect();
        if has != target {
            differs = true;
            let version = m.assignment.0.first_chunk::<2>().map_or(0, |v| i16::from_be_bytes(*v));
            m.assignment = ConsumerProtocolAssignment {
                partitions: target.into_iter().collect(),
                user_data: None,
            }
            .encode(version)
            .map(Opaque::from)
            .map_err(|e| format!("{e:?}"))?;
        }
    }
    Ok(differs)
}
