//! Bugs of Kafka that Baton does not have. The behavior of each is predicted from the state and
//! checked. Where Kafka computes another target, it replaces Baton's in the log, so that the rest
//! of the trace can be compared exactly.

use super::{trace::TraceStep, trace_replay::TraceReplay};
use baton_coordinator::{
    assign::{Assignment, AssignmentInput},
    command::MemberState,
    records::{Reconciled, Record},
    replay,
    types::ids::*,
    types::shared::PartitionSet,
    types::state::{Group, Member},
    types::topics::Metadata,
};
use baton_shard_harness::run_assignor;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A member returns with another instance id. Kafka keeps the old id for this member, even after it
/// has left, and rejects other members that join under it until the group is loaded again. Baton
/// forgets the old id. Kafka also looks up the member's target under the new id, finds none and
/// revokes all its partitions until the next target. Baton's member keeps its target.
pub const RENAMED_INSTANCE: &str = "renamed-instance";
/// A request triggers a target without bumping the epoch. Kafka then uses an outdated view of
/// whether all subscriptions are equal, from before the request and before regular expressions
/// changed. If it wrongly considers them equal, all members get partitions of the topics of the
/// first member. Baton uses the current subscriptions.
pub const KIND_BEFORE: &str = "kind-before";
/// A member changes the assignor that the group uses. Kafka starts no target for it: the assignor
/// is used after the next change of members, subscriptions or topics (KAFKA-20434). Baton starts a
/// target at once.
pub const ASSIGNOR_WAITS: &str = "assignor-waits";

/// The member that Kafka associates with each instance id.
#[derive(Clone, Debug, Default)]
pub struct Instances(BTreeMap<String, String>);
impl Instances {
    /// Follows Kafka's group from one step to the next. `fired` contains the timers of the step.
    /// Members that they removed may have joined again.
    pub fn follow(&mut self, before: &Value, after: &Value, fired: &[String]) {
        let empty = serde_json::Map::new();
        let members = |g: &Value| {
            if g["type"] == "consumer" {
                g["members"].as_object().unwrap_or(&empty).clone()
            } else {
                empty.clone()
            }
        };
        if after["type"] != "consumer" {
            self.0.clear(); // a new or converted group starts with the ids of its members
        }
        let (old, new) = (members(before), members(after));
        let taken_out = |id: &str| fired.iter().any(|f| f.ends_with(&format!("timeout {id}")));
        for (_, m) in old.iter().filter(|(id, _)| !new.contains_key(*id) || taken_out(id)) {
            self.0.remove(m["inst"].as_str().unwrap_or(""));
        }
        for (id, m) in &new {
            if let Some(i) = m["inst"].as_str() {
                self.0.insert(i.to_string(), id.clone());
            }
        }
    }

    /// Another member took a place under a former instance id. The member's later id now belongs to
    /// the new holder.
    pub fn set_holder(&mut self, instance: String, member: String) {
        self.0.insert(instance, member);
    }

    /// Kafka's error for a request under a former instance id, if the id is one.
    pub fn kafka_refusal(&self, group: &Value, step: &TraceStep) -> Option<&'static str> {
        let (instance, join) = (step.maybe("inst")?, step.op == "hb" && step.number("e") == 0);
        let held_by = self.0.get(instance)?;
        let m = &group["members"][held_by];
        match (m.is_null(), join) {
            (true, true) => Some("UNKNOWN_MEMBER_ID"),
            // An empty group is reset, with its ids, for a classic member.
            (true, false) => (step.op == "join"
                && group["members"].as_object().is_some_and(|m| !m.is_empty()))
            .then_some("UNKNOWN_MEMBER_ID"),
            (false, true)
                if m["inst"].as_str() != Some(instance) && m["e"].as_i64() != Some(-2) =>
            {
                Some("UNRELEASED_INSTANCE_ID")
            }
            // A member sends a request under an id that belongs to another member.
            (false, false)
                if matches!(step.op.as_str(), "hb" | "heartbeat" | "sync")
                    && held_by != step.text("m")
                    && m["inst"].as_str() != Some(instance) =>
            {
                Some("FENCED_INSTANCE_ID")
            }
            (false, _) => None,
        }
    }
}

impl Instances {
    /// Whether a member sends a request under its own former instance id.
    pub fn is_own_former_id(&self, group: &Value, step: &TraceStep) -> bool {
        let (Some(instance), id) = (step.maybe("inst"), step.text("m")) else { return false };
        let m = &group["members"][id];
        step.op == "hb"
            && !matches!(step.number("e"), 0 | -2)
            && !m.is_null()
            && m["inst"].as_str() != Some(instance)
            && self.0.get(instance).is_some_and(|holder| holder == id)
    }

    /// The member whose place Kafka gives to a new process under a former instance id: the member
    /// has left temporarily, or the new process uses the classic protocol, which does not check
    /// this.
    pub fn replaced_member(&self, group: &Value, step: &TraceStep) -> Option<String> {
        let held_by = self.0.get(step.maybe("inst")?)?;
        let m = group["members"].get(held_by)?;
        let asks = match step.op.as_str() {
            "hb" => step.number("e") == 0 && m["e"].as_i64() == Some(-2),
            "join" => step.text("m").is_empty(),
            _ => false,
        };
        (asks && m["inst"].as_str() != step.maybe("inst")).then(|| held_by.clone())
    }

    /// Whether Kafka finds no target for a joining member: it is a member under another instance id
    /// or none, and its new id was never used.
    pub fn has_no_target(&self, before: &Group, id: &MemberId, step: &TraceStep) -> bool {
        let (Some(instance), Some(m)) = (step.maybe("inst"), before.members.get(id)) else {
            return false;
        };
        let (as_before, settled) = (
            m.instance_id.as_ref().is_some_and(|i| i.as_str() == instance),
            m.epoch == before.target_epoch && m.state == MemberState::Stable,
        );
        step.op == "hb"
            && step.number("e") == 0
            && !as_before
            && !settled
            && !self.0.contains_key(instance)
    }
}

/// The former place of a member that takes over another one.
#[derive(Clone, Debug)]
pub struct FormerPlace {
    member: MemberId,
    target: BTreeSet<Partition>,
    pub had: BTreeSet<Partition>,
}
impl FormerPlace {
    /// Kafka compares the new target of the member with that of its former place. If they are
    /// equal, the member keeps the target of the new place. Returns whether that is a difference.
    pub fn replace_target_by_place(
        &self,
        before: Option<&Arc<Group>>,
        records: &mut [Record],
    ) -> bool {
        let place = records.iter().find_map(|r| {
            if let Record::Replaced(r) = r { before?.target.get(&r.old) } else { None }
        });
        let (Some(place), Some(assignment)) = (
            place,
            records.iter_mut().find_map(|r| {
                if let Record::Target { assignment, .. } = r { Some(assignment) } else { None }
            }),
        ) else {
            return false;
        };
        let (place, new) =
            (place.iter().cloned().collect(), assignment.entry(self.member.clone()).or_default());
        let differs = new.iter().eq(&self.target) && *new != place;
        if differs {
            *new = place;
        }
        differs
    }
}

/// A member takes over the place of another one that has left temporarily. Its former target has no
/// owner then. Baton computes a target at once. Kafka does not bump the epoch and assigns those
/// partitions with the next change. Returns the former place, and the record that removes the
/// member from it. Kafka keeps a regular expression that only this member used.
pub fn leaves_former_place(
    world: &TraceReplay,
    i: usize,
    step: &TraceStep,
) -> Result<Option<(FormerPlace, Record)>, String> {
    let Some(g) = world.group().filter(|_| step.op == "hb" && step.number("e") == 0) else {
        return Ok(None);
    };
    let id = world.names.id(step.text("m"));
    let holder = step.maybe("inst").and_then(|i| g.instances.get(&InstanceId::from(i)));
    let (Some(m), Some(holder)) = (g.members.get(&id), holder.filter(|h| **h != id)) else {
        return Ok(None);
    };
    let after = world.after_step(i, step)?.group();
    let Some(after) = after.filter(|a| {
        a.instances.get(&InstanceId::from(step.text("inst"))) == Some(&id)
            && !a.members.contains_key(holder)
    }) else {
        return Ok(None);
    };
    let target: BTreeSet<Partition> = g.target.get(&id).into_iter().flatten().cloned().collect();
    let given: BTreeSet<&Partition> = after.target.values().flatten().collect();
    let wanted = after
        .topics
        .iter()
        .filter(|(t, _)| after.members.values().any(|m| after.subscribes(m, t)))
        .flat_map(|(t, f)| (0..f.partitions).map(|p| Partition::new(t.clone(), p)));
    let complete =
        after.target_epoch < after.epoch || wanted.into_iter().all(|p| given.contains(&p));
    let computed = after.epoch == g.epoch + 1 && complete;
    if !target.is_empty() && !computed {
        return Err(format!(
            "{id} gave up its own place, and the epoch went from {} to {}, with the target {:?}",
            g.epoch, after.epoch, after.target
        ));
    }
    let had: BTreeSet<Partition> = m.grants().map(|(p, ..)| p.clone()).collect();
    let removed = Record::Removed {
        member: id.clone(),
        freed: had.iter().cloned().collect(),
        held: Vec::new(),
        fence: false,
        keeps_topic_ids: false,
    };
    Ok(Some((FormerPlace { member: id, target, had }, removed)))
}

/// The partitions of a member that keeps its target after a join: those that it owned before or
/// that are free.
pub fn kept_partitions(before: &Group, after: &Group, id: &MemberId) -> BTreeSet<Partition> {
    let Some(m) = after.members.get(id) else { return BTreeSet::new() };
    let exists = |p: &&Partition| {
        after.topics.get(&p.topic).is_some_and(|t| (0..t.partitions).contains(&p.partition))
            && after.subscribes(m, &p.topic)
    };
    let free = |p: &&Partition| before.owners.get(*p).is_none_or(|o| o.member == *id);
    after.target.get(id).into_iter().flatten().filter(exists).filter(free).cloned().collect()
}

/// The record that revokes all partitions of a member.
pub fn revoke_all_record(m: &Member, id: &MemberId) -> Record {
    reconciled_record(m, id, m.assigned.keys().cloned().collect(), MemberState::Stable)
}
/// The record after which a member waits for partitions that were assigned to it.
pub fn waiting_record(m: &Member, id: &MemberId, released: Vec<Partition>) -> Record {
    reconciled_record(m, id, released, MemberState::UnreleasedPartitions)
}
fn reconciled_record(
    m: &Member,
    id: &MemberId,
    released: Vec<Partition>,
    state: MemberState,
) -> Record {
    Record::Reconciled(Box::new(Reconciled {
        member: id.clone(),
        epoch: m.epoch,
        previous_epoch: m.previous_epoch,
        state,
        revision: m.assignment_revision,
        released,
        revoked: Vec::new(),
        granted: Vec::new(),
        standby: None,
    }))
}

/// Checks on copies that Baton handles such a join like one under an unused instance id. In the
/// replayed trace the join did not happen.
pub fn check_join_under_unused_id(
    world: &TraceReplay,
    i: usize,
    step: &TraceStep,
) -> Result<(), String> {
    // No other id sorts between the two.
    let new_id = format!("{}'", step.text("inst"));
    let (own, new) = (world.outcome(i, step, None)?, world.outcome(i, step, Some(&new_id))?);
    let renamed: Value = serde_json::from_str(&new.to_string().replace(&new_id, step.text("inst")))
        .map_err(|e| e.to_string())?;
    // Only a join is accepted under an unused id.
    let expected =
        if step.op == "hb" && step.number("e") == 0 { "NONE" } else { "UNKNOWN_MEMBER_ID" };
    let accepted = step.op == "join" || own[0][0]["err"] == expected;
    if own == renamed && accepted {
        Ok(())
    } else {
        Err(format!(
            "a join under an id that a member has given up: Baton did {own}, under a new id \
             {renamed}"
        ))
    }
}

/// Whether Kafka considers all subscriptions equal. It updates this when a member record is
/// written.
#[derive(Clone, Copy, Debug)]
pub struct SubscriptionType {
    equal: bool,
}
impl Default for SubscriptionType {
    fn default() -> Self {
        Self { equal: true }
    }
}
impl SubscriptionType {
    /// Follows a batch of records that starts at the group `before`.
    pub fn follow(
        &mut self,
        before: Option<&Arc<Group>>,
        records: &[Record],
    ) -> Result<(), String> {
        let (mut draft, mut token) = (before.cloned(), 0);
        for r in records {
            replay::apply_record(&mut draft, r, &mut token).map_err(|e| e.to_string())?;
            let written = matches!(
                r,
                Record::Joined(_)
                    | Record::MemberUpdated { .. }
                    | Record::StaticMemberLeft { .. }
                    | Record::Replaced(_)
                    | Record::Instance { .. }
                    | Record::Reconciled(_)
                    | Record::Removed { .. }
                    | Record::Classic(_)
            );
            match &draft {
                None => *self = Self::default(),
                Some(g) if g.classic.is_some() => *self = Self::default(),
                Some(g) if written => self.equal = homogeneous(g),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Replaces Baton's target by Kafka's if Kafka used its outdated view. Returns whether the
    /// targets differ.
    pub fn retarget(
        self,
        before: Option<&Arc<Group>>,
        image: &Metadata,
        default_assignor: &str,
        records: &mut [Record],
    ) -> Result<bool, String> {
        let Some(before) = before.filter(|g| g.classic.is_none()) else { return Ok(false) };
        let Some(at) = records.iter().position(|r| matches!(r, Record::Target { .. })) else {
            return Ok(false);
        };
        let (earlier, rest) = records.split_at_mut(at);
        let Some(Record::Target { assignment, .. }) = rest.first_mut() else { return Ok(false) };
        if earlier.iter().any(|r| matches!(r, Record::Epoch { .. })) {
            return Ok(false); // it looked at the group as it is
        }
        let (mut draft, mut token) = (Some(before.clone()), 0);
        for r in earlier.iter() {
            replay::apply_record(&mut draft, r, &mut token).map_err(|e| e.to_string())?;
        }
        let Some(now) = draft else { return Ok(false) };
        let name = now.assignor(default_assignor).to_string();
        let input = AssignmentInput::of(&now, &now.topics, image);
        let own = shared(run_assignor(&name, &input));
        if filled(&own) != filled(assignment) {
            return Err(format!("the target is {assignment:?}, by itself {name} gives {own:?}"));
        }
        let kafkas = shared(if self.equal {
            assign_with_first_subscription(&name, &input)
        } else {
            run_assignor(&name, &AssignmentInput { mixed: true, ..input.clone() })
        });
        let differs = filled(&own) != filled(&kafkas);
        if differs {
            *assignment = kafkas;
        }
        Ok(differs)
    }
}

/// Whether Kafka considers all subscriptions equal: all members name every topic, or all use one
/// regular expression, no names, and no other expression matches its topics.
fn homogeneous(g: &Group) -> bool {
    let members = g.members.len();
    let matched = |t: &TopicName| g.regexes.values().filter(|r| r.topics.contains(t)).count();
    let named = |t: &TopicName| g.members.values().filter(|m| m.subscribed.contains(t)).count();
    let topics = g.subscribed_topics();
    match g.regex_subscribers.values().next() {
        None => topics.iter().all(|t| named(t) == members),
        Some(count) => {
            *count == members as u64 && topics.iter().all(|t| matched(t) == 1 && named(t) == 0)
        }
    }
}

/// The assignment if the subscription of the first member applies to all. `range` starts with
/// static members.
fn assign_with_first_subscription(name: &str, input: &AssignmentInput) -> Assignment {
    let first_static =
        input.instances.iter().filter(|_| name == "range").min_by_key(|(_, i)| *i).map(|(m, _)| m);
    let first = first_static.or_else(|| input.subscriptions.keys().next());
    let topics = first.and_then(|m| input.subscriptions.get(m)).cloned().unwrap_or_default();
    let all = input.subscriptions.keys().map(|m| (m.clone(), topics.clone())).collect();
    run_assignor(name, &AssignmentInput { subscriptions: all, mixed: false, ..input.clone() })
}

/// The assignment as records contain it.
fn shared(a: Assignment) -> BTreeMap<MemberId, PartitionSet> {
    a.into_iter().map(|(m, partitions)| (m, partitions.into_iter().collect())).collect()
}

fn filled(a: &BTreeMap<MemberId, PartitionSet>) -> BTreeMap<&MemberId, &PartitionSet> {
    a.iter().filter(|(_, ps)| !ps.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn step(text: Value) -> TraceStep {
        serde_json::from_value(text).expect("a step")
    }

    #[test]
    fn former_instance_id_stays_with_its_member() {
        let group = |members: Value| json!({"type": "consumer", "members": members});
        let (first, second) = (
            group(json!({"a": {"e": 1, "inst": "i1"}})),
            group(json!({"a": {"e": 2, "inst": "i2"}})),
        );
        let join = |inst: &str| step(json!({"t": 1, "op": "hb", "m": "b", "e": 0, "inst": inst}));
        let mut kept = Instances::default();
        kept.follow(&Value::Null, &first, &[]);
        assert_eq!(kept.kafka_refusal(&first, &join("i1")), None, "the ordinary error is no bug");
        kept.follow(&first, &second, &[]);
        assert_eq!(
            (kept.kafka_refusal(&second, &join("i1")), kept.kafka_refusal(&second, &join("i2"))),
            (Some("UNRELEASED_INSTANCE_ID"), None)
        );
        kept.follow(&second, &group(json!({})), &[]);
        assert_eq!(
            (
                kept.kafka_refusal(&group(json!({})), &join("i1")),
                kept.kafka_refusal(&group(json!({})), &join("i2"))
            ),
            (Some("UNKNOWN_MEMBER_ID"), None)
        );
        kept.follow(&group(json!({})), &Value::Null, &[]);
        assert_eq!(kept.kafka_refusal(&Value::Null, &join("i1")), None);
    }

    #[test]
    fn outdated_view_applies_the_first_subscription_to_all_members() {
        let names = |l: &[&str]| l.iter().map(|t| TopicName::from(*t)).collect::<BTreeSet<_>>();
        let input = AssignmentInput {
            subscriptions: [("a".into(), names(&["t"])), ("b".into(), names(&[]))].into(),
            topics: [("t".into(), 2)].into(),
            instances: [("b".into(), "i".into())].into(),
            ..AssignmentInput::default()
        };
        assert!(
            filled(&shared(assign_with_first_subscription("range", &input))).is_empty(),
            "the static member comes first and has no subscription"
        );
        assert_eq!(
            assign_with_first_subscription("uniform", &input)[&MemberId::from("b")].len(),
            1,
            "a member without a subscription gets partitions"
        );
        assert_eq!(run_assignor("range", &input)[&MemberId::from("a")].len(), 2);
    }
}
