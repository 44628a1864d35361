//! Groups with classic and consumer members, and conversions between the two kinds of groups.

mod downgrade;
mod group_reset;
mod inherited_epoch;
mod random_walks;
mod slow_entries;
mod static_members;
mod topics;
mod upgrade;

use crate::common::*;

/// A heartbeat of Kafka's consumer protocol. `owned` contains partitions of topic t.
pub(crate) fn consumer_request(member: &str, epoch: Epoch, owned: Option<&[i32]>) -> Command {
    let joins = epoch == 0;
    let by_id = |ps: &[i32]| match ps {
        [] => PartitionsById::new(),
        _ => [(1_000, ps.iter().copied().collect())].into(),
    };
    Command::ConsumerGroupHeartbeat(Box::new(ConsumerHeartbeat {
        version: 1,
        member: member.into(),
        epoch,
        rebalance_timeout_ms: if joins { 20_000 } else { -1 },
        subscribed_topics: joins.then(|| ["t".into()].into()),
        owned: owned.map(by_id),
        ..ConsumerHeartbeat::default()
    }))
}
/// The same for a static member with instance id i. It reports no partitions.
fn static_member_request(member: &str, epoch: Epoch) -> Command {
    let Command::ConsumerGroupHeartbeat(h) = consumer_request(member, epoch, Some(&[])) else {
        unreachable!()
    };
    Command::ConsumerGroupHeartbeat(Box::new(ConsumerHeartbeat {
        instance_id: Some("i".into()),
        ..*h
    }))
}
fn consumer_heartbeat(
    w: &mut ShardHarness,
    member: &str,
    epoch: Epoch,
    owned: Option<&[i32]>,
) -> ConsumerView {
    match w.request(consumer_request(member, epoch, owned)) {
        Ok(Response::ConsumerGroupHeartbeat(v)) => v,
        other => panic!("{other:?}"),
    }
}
pub(crate) fn error_code(w: &mut ShardHarness, c: Command) -> &'static str {
    match w.request(c) {
        Err(e) => e.to_kafka_code().name,
        Ok(_) => "NONE",
    }
}
/// A harness without an initial rebalance delay and assignment interval.
pub(crate) fn harness(change: impl FnOnce(&mut Limits)) -> ShardHarness {
    let mut limits = Limits::default();
    limits.classic.initial_rebalance_delay_ms = 0;
    change(&mut limits);
    let mut w = ShardHarness::with_limits(&[("t", 4)], limits);
    w.set_config(Setting::AssignmentInterval, Some(0));
    w
}
/// A stable classic group with these assignments. The first client is the group leader.
pub(crate) fn stable_group(
    w: &mut ShardHarness,
    members: &mut [&mut ClassicClient],
    assignments: &[&[i32]],
) {
    let tickets: Vec<Ticket> = members.iter_mut().map(|c| w.start_join(c)).collect();
    w.advance(1);
    for (c, t) in members.iter_mut().zip(tickets) {
        c.joined(w.response(t).expect("the join phase is over"));
    }
    let all: Vec<(&ClassicClient, &[i32])> =
        members.iter().zip(assignments).map(|(c, ps)| (&**c, *ps)).collect();
    w.request(members[0].sync_partitions(&all)).expect("the first client is the group leader");
    for (c, ps) in members.iter_mut().zip(assignments) {
        w.request(c.sync(&[])).expect("the assignment is complete");
        c.owned = ps.iter().map(|p| Partition::new("t", *p)).collect();
    }
}
/// The partitions that a client gets from its sync.
fn synced_partitions(w: &mut ShardHarness, c: &ClassicClient) -> BTreeSet<Partition> {
    match w.request(c.sync(&[])) {
        Ok(Response::Classic(ClassicResponse::Synced { assignment, .. })) => {
            ConsumerProtocolAssignment::decode(&assignment.0)
                .expect("a valid assignment")
                .partitions
                .into_iter()
                .collect()
        }
        other => panic!("{other:?}"),
    }
}
/// The client joins again, syncs and adopts its assignment.
fn rejoin(w: &mut ShardHarness, c: &mut ClassicClient) {
    c.joined(w.request(c.join()));
    c.owned = synced_partitions(w, c);
}
fn member<'a>(w: &'a ShardHarness, id: &MemberId) -> &'a Member {
    &w.group().members[id]
}
fn assigned(w: &ShardHarness, id: &MemberId) -> BTreeSet<Partition> {
    member(w, id).assigned.keys().cloned().collect()
}
