//! Translates requests, responses and groups of the classic protocol between the format of a trace
//! and the coordinator's types.

use super::{member_symbols::MemberSymbols, trace::*, trace_replay::*};
use baton_coordinator::{
    command::classic::*, command::*, consumer_protocol::*, decide::classic::VolatileState,
    types::classic::*, types::ids::*,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The request of a step.
pub fn command(w: &TraceReplay, s: &TraceStep) -> Result<Command, String> {
    let (member, instance_id) = (w.names.id(s.text("m")), s.maybe("inst").map(InstanceId::from));
    let generation = s.number("gen") as i32;
    // For some members the recording contains random ids that sort last. Baton's ids get a prefix
    // that sorts last too, because assignors depend on the order.
    let client =
        if s.res.as_ref().and_then(|r| r["m"].as_str()).is_some_and(|m| m.starts_with("zu*")) {
            "zu"
        } else {
            s.text("client")
        };
    let command = match s.op.as_str() {
        "join" => ClassicCommand::Join(Box::new(JoinGroup {
            member,
            instance_id,
            client_id: client.into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: s.number("session") as u64,
            rebalance_timeout_ms: s.number("rt") as u64,
            protocol_type: "consumer".into(),
            protocols: protocols(s)?,
            version: s.number("v") as i16,
            random: u128::from(s.t) << 32,
            reason: None,
            expected: None,
        })),
        "sync" => {
            let assignments = s
                .fields
                .get("assignments")
                .and_then(Value::as_object)
                .into_iter()
                .flatten()
                .map(|(m, p)| Ok((w.names.id(m), assigned(p)?)));
            let assignments = assignments.collect::<Result<_, String>>()?;
            ClassicCommand::Sync(SyncGroup {
                member,
                instance_id,
                generation,
                protocol_type: Some("consumer".into()),
                protocol: s.maybe("protocol").map(String::from),
                assignments,
            })
        }
        "heartbeat" => ClassicCommand::Heartbeat(ClassicHeartbeat {
            member,
            instance_id,
            generation,
            ignores_leaves: false,
        }),
        "leave" => ClassicCommand::Leave(vec![Leaver { member, instance_id, reason: None }]),
        other => return Err(format!("unknown operation {other}")),
    };
    Ok(Command::Classic(command))
}

fn partition_list(ranges: &Value) -> Vec<Partition> {
    partitions(ranges).into_iter().map(|(t, p)| Partition::new(t, p)).collect()
}
fn assigned(ranges: &Value) -> Result<Opaque, String> {
    ConsumerProtocolAssignment { partitions: partition_list(ranges), user_data: None }
        .encode(VERSION_MAX)
        .map(Opaque::from)
        .map_err(|e| format!("{e:?}"))
}
fn protocols(s: &TraceStep) -> Result<Vec<(String, Opaque)>, String> {
    let one = |p: &Value| {
        let topics = p["subs"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(TopicName::from)
            .collect();
        let subscription = ConsumerProtocolSubscription {
            topics,
            owned: partition_list(&p["own"]),
            generation: p["gen"].as_i64().unwrap_or(-1) as i32,
            ..ConsumerProtocolSubscription::default()
        };
        let bytes = subscription.encode(VERSION_MAX).map_err(|e| format!("{e:?}"))?;
        Ok((p["name"].as_str().unwrap_or("").to_string(), Opaque::from(bytes)))
    };
    s.fields.get("protocols").and_then(Value::as_array).into_iter().flatten().map(one).collect()
}

fn assignment(o: &Opaque) -> Value {
    let partitions =
        ConsumerProtocolAssignment::decode(&o.0).map(|a| a.partitions).unwrap_or_default();
    ranges(
        &partitions
            .into_iter()
            .map(|p| (p.topic.to_string(), p.partition))
            .collect::<BTreeSet<_>>(),
    )
}

/// The member id in a response to a join.
pub fn response_member(result: &Result<Response, GroupError>) -> Option<MemberId> {
    match result {
        Ok(Response::Classic(ClassicResponse::Joined(j))) => Some(j.member.clone()),
        Err(GroupError::Classic { member, .. }) => member.clone(),
        _ => None,
    }
}

/// The response in the format of a trace. `None` if Kafka sends none, because the client is gone or
/// has sent another request.
pub fn response(
    names: &mut MemberSymbols,
    op: &str,
    result: &Result<Response, GroupError>,
) -> Option<Value> {
    Some(match result {
        Ok(Response::Classic(ClassicResponse::Joined(j))) => {
            let members: BTreeSet<String> =
                j.members.iter().map(|m| names.symbol(&m.member)).collect();
            let mut out = json!({
                "err": "NONE",
                "m": names.symbol(&j.member),
                "gen": j.generation,
                "leader": names.symbol(&j.assigning_member),
                "protocol": j.protocol,
                "members": members
            });
            if j.skip_assignment {
                out["skip"] = json!(true);
            }
            out
        }
        Ok(Response::Classic(ClassicResponse::Synced { assignment: a, .. })) => {
            json!({"err": "NONE", "asg": assignment(a)})
        }
        Ok(Response::Classic(ClassicResponse::Heartbeat)) => json!({"err": "NONE"}),
        Ok(Response::Classic(ClassicResponse::Left(results))) => {
            let of = |r: &Result<(), ClassicCode>| r.map_or_else(ClassicCode::name, |()| "NONE");
            json!({"err": "NONE", "member_err": results.first().map(|(_, r)| of(r))})
        }
        Err(GroupError::Classic { code, member }) => match member {
            Some(m) if op == "join" => json!({"err": code.name(), "m": names.symbol(m)}),
            _ => json!({"err": code.name()}),
        },
        Err(GroupError::Unavailable { .. }) => return None,
        other => json!({"err": format!("{other:?}")}),
    })
}

/// The group in the format of a trace.
pub fn view(
    names: &mut MemberSymbols,
    c: &ClassicGroup,
    volatile: Option<&VolatileState>,
) -> Value {
    let none = VolatileState::default();
    let volatile = volatile.unwrap_or(&none);
    let state = match c.phase {
        ClassicPhase::Empty => "Empty",
        ClassicPhase::Preparing => "PreparingRebalance",
        ClassicPhase::Completing => "CompletingRebalance",
        ClassicPhase::Stable => "Stable",
    };
    let mut members = Map::new();
    for (id, m) in &c.members {
        let mut one = json!({"own": assignment(&m.assignment)});
        if let Some(i) = &m.instance_id {
            one["inst"] = json!(i.as_str());
        }
        if volatile.joining.contains_key(id) {
            one["joining"] = json!(true);
        }
        if volatile.syncing.contains_key(id) {
            one["syncing"] = json!(true);
        }
        members.insert(names.symbol(id), one);
    }
    let leader = c.assigning_member.as_ref().map(|m| names.symbol(m));
    json!({
        "type": "classic",
        "state": state,
        "gen": c.generation,
        "protocol": c.protocol,
        "leader": leader,
        "pending": volatile.pending_joins.len(),
        "members": members
    })
}
