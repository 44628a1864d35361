//! Long polls of Kafka members, on a shard whose entries are committed at once.

use super::*;
use crate::{
    command::classic::*,
    consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, VERSION_MAX},
    types::{
        config::{GroupConfig, Setting},
        encoding::FeatureLevel,
        topics::{MetaCommand, Metadata},
    },
};

const WAIT_MS: Millis = 900;

struct Harness {
    shard: Shard,
    metadata: Metadata,
    now: Now,
    last_ticket: u64,
    responses: BTreeMap<Ticket, Result<Response, GroupError>>,
    /// If false, entries stay in flight until `commit`.
    commits: bool,
    in_flight: Vec<LogEntry>,
}

impl Harness {
    fn new(partitions: i32) -> Self {
        let now = Now { mono_ms: 1_000, wall_us: 5_000_000 };
        let mut w = Self {
            shard: Shard::new(1, Limits::default()),
            metadata: Metadata::default(),
            now,
            last_ticket: 0,
            responses: BTreeMap::new(),
            commits: true,
            in_flight: Vec::new(),
        };
        w.shard.lead(1, 1, now);
        w.change_metadata(MetaCommand::DeclareTopic { name: "t".into(), partitions, id_if_new: 7 });
        w
    }

    fn change_metadata(&mut self, change: MetaCommand) {
        self.metadata.apply(&change).expect("a valid change");
        self.shard.update_metadata(Arc::new(self.metadata.clone()), self.now);
        self.run();
    }

    fn run(&mut self) {
        while let Some(action) = self.shard.poll(self.now) {
            match action {
                Action::Propose(entry) if self.commits => self.shard.replay(&entry),
                Action::Propose(entry) => self.in_flight.push(entry),
                Action::RunJob(job) => self.shard.complete_job(job.run(), self.now),
                Action::Reply { ticket, result } => {
                    assert!(self.responses.insert(ticket, result).is_none(), "a second response");
                }
            }
        }
    }

    fn commit(&mut self) {
        self.commits = true;
        for entry in std::mem::take(&mut self.in_flight) {
            self.shard.replay(&entry);
        }
        self.run();
    }

    fn advance(&mut self, ms: Millis) {
        let end = self.now.mono_ms + ms;
        while let Some(due) = self.shard.poll_timeout().filter(|due| *due <= end) {
            self.set_time(due.max(self.now.mono_ms));
            self.shard.handle_timeout(self.now);
            self.run();
        }
        self.set_time(end);
    }

    fn set_time(&mut self, at: Millis) {
        self.now.wall_us += (at - self.now.mono_ms) * 1_000;
        self.now.mono_ms = at;
    }

    fn send(&mut self, command: Command, wait_ms: Millis) -> Ticket {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        let request = Request {
            group: "g".into(),
            command,
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
        };
        self.shard.handle_held(ticket, request, wait_ms, self.now);
        self.run();
        ticket
    }

    fn is_held(&self, ticket: Ticket) -> bool {
        !self.responses.contains_key(&ticket)
    }

    /// The response to a heartbeat of the consumer protocol.
    fn view(&self, ticket: Ticket) -> &ConsumerView {
        match self.responses.get(&ticket) {
            Some(Ok(Response::ConsumerGroupHeartbeat(view))) => view,
            other => panic!("{other:?}"),
        }
    }

    fn group(&self) -> &Group {
        self.shard.group(&"g".into()).expect("the group exists")
    }
}

/// A member of the consumer protocol, with the partitions that it uses.
struct Consumer {
    id: &'static str,
    epoch: Epoch,
    owned: PartitionsById,
}

impl Consumer {
    fn join(w: &mut Harness, id: &'static str) -> Self {
        let join = ConsumerHeartbeat {
            version: 1,
            member: id.into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topics: Some(["t".into()].into()),
            owned: Some(PartitionsById::new()),
            ..ConsumerHeartbeat::default()
        };
        let ticket = w.send(Command::ConsumerGroupHeartbeat(Box::new(join)), 0);
        let mut consumer = Self { id, epoch: 0, owned: PartitionsById::new() };
        consumer.apply(w.view(ticket));
        consumer
    }

    fn apply(&mut self, view: &ConsumerView) {
        self.epoch = view.epoch;
        if let Some(assignment) = &view.assignment {
            self.owned = assignment.clone();
        }
    }

    fn heartbeat(&self, owned: Option<PartitionsById>) -> Command {
        Command::ConsumerGroupHeartbeat(Box::new(ConsumerHeartbeat {
            version: 1,
            member: self.id.into(),
            epoch: self.epoch,
            rebalance_timeout_ms: -1,
            owned,
            ..ConsumerHeartbeat::default()
        }))
    }

    /// Sends a heartbeat that may be held.
    fn wait(&self, w: &mut Harness) -> Ticket {
        w.send(self.heartbeat(None), WAIT_MS)
    }

    /// Sends heartbeats until the member has its share.
    fn settle(&mut self, w: &mut Harness) {
        for _ in 0..4 {
            w.advance(100);
            let ticket = w.send(self.heartbeat(Some(self.owned.clone())), 0);
            self.apply(w.view(ticket));
        }
    }
}

#[test]
fn a_change_reaches_held_members_at_once() {
    let mut w = Harness::new(4);
    let mut a = Consumer::join(&mut w, "a");
    w.advance(50);
    let waits = a.wait(&mut w);
    assert!(w.is_held(waits));
    let mut b = Consumer::join(&mut w, "b");
    // The assignment interval has not passed. Nobody sends a heartbeat that computes the target.
    assert!(w.is_held(waits));
    w.advance(100);
    let view = w.view(waits);
    assert_eq!(view.assignment.as_ref().map(|a| a[&7].len()), Some(2), "two are to be revoked");
    a.apply(&view.clone());
    let unrevoked = a.wait(&mut w);
    assert!(!w.is_held(unrevoked), "it soon reports that it has revoked them");
    let new_epoch = b.wait(&mut w);
    b.apply(&w.view(new_epoch).clone());
    let b_waits = b.wait(&mut w);
    assert!(w.is_held(b_waits), "it waits for partitions of another member");
    w.send(a.heartbeat(Some(a.owned.clone())), 0);
    b.apply(&w.view(b_waits).clone());
    assert_eq!(b.owned[&7].len(), 2);
}

#[test]
fn a_change_of_a_large_group_wakes_only_members_whose_partitions_move() {
    let mut w = Harness::new(3);
    w.shard.limits.step_partitions = PARTITIONS_PER_HEARTBEAT;
    let (mut a, mut b) = (Consumer::join(&mut w, "a"), Consumer::join(&mut w, "b"));
    a.settle(&mut w);
    b.settle(&mut w);
    assert_eq!((a.owned[&7].len(), b.owned[&7].len()), (2, 1));
    let (a_waits, b_waits) = (a.wait(&mut w), b.wait(&mut w));
    Consumer::join(&mut w, "c");
    w.advance(100);
    assert_eq!(w.view(a_waits).assignment.as_ref().map(|a| a[&7].len()), Some(1));
    assert!(w.is_held(b_waits));
    w.advance(WAIT_MS - 100);
    assert_eq!(w.view(b_waits).epoch, b.epoch + 1, "the response is not the old one");
}

#[test]
fn a_response_is_held_until_its_limit_or_another_request() {
    let mut w = Harness::new(4);
    let mut a = Consumer::join(&mut w, "a");
    a.settle(&mut w);
    let waits = a.wait(&mut w);
    w.advance(WAIT_MS - 1);
    assert!(w.is_held(waits));
    w.advance(1);
    assert_eq!((w.view(waits).epoch, &w.view(waits).assignment), (a.epoch, &None));

    let long = w.send(a.heartbeat(None), 60_000);
    w.advance(4_249);
    assert!(w.is_held(long));
    w.advance(1);
    assert!(!w.is_held(long), "a third of the lease of 12,750 ms");

    let waits = a.wait(&mut w);
    w.shard.release(&"g".into(), &"a".into(), w.now);
    w.run();
    assert!(!w.is_held(waits));
    let waits = a.wait(&mut w);
    assert!(w.is_held(waits), "the next one is held again");
    let other_connection = a.wait(&mut w);
    assert!(!w.is_held(waits) && w.is_held(other_connection));
    w.shard.cancel_request(other_connection);
    w.advance(5_000);
    assert!(w.is_held(other_connection), "nobody waits for a response");
}

#[test]
fn a_request_can_arrive_before_the_heartbeat_is_decided() {
    let mut w = Harness::new(4);
    let mut a = Consumer::join(&mut w, "a");
    a.settle(&mut w);
    w.commits = false;
    w.change_metadata(MetaCommand::SetGroupConfig {
        group: "g".into(),
        settings: [(Setting::PendingInterval, Some(200))].into(),
    });
    let waits = a.wait(&mut w);
    w.shard.release(&"g".into(), &"a".into(), w.now);
    w.commit();
    assert!(!w.is_held(waits));
}

/// The member has been told to use partition 1 and has not begun, so its heartbeat does not name
/// it. While the response is held it begins, and then the partition is to go to another member.
#[test]
fn a_held_heartbeat_does_not_free_what_its_member_uses_by_now() {
    let mut w = Harness::new(2);
    let mut a = Consumer::join(&mut w, "a");
    a.settle(&mut w);
    let waits = w.send(a.heartbeat(Some([(7, [0].into())].into())), WAIT_MS);
    assert!(w.is_held(waits));
    let b = Consumer::join(&mut w, "b");
    w.advance(100);
    assert!(w.view(waits).assignment.is_some(), "it has to revoke one");
    w.send(b.heartbeat(None), 0);
    let owners: BTreeSet<&str> = w.group().owners.values().map(|o| o.member.as_str()).collect();
    assert_eq!(owners, ["a"].into());
}

#[test]
fn changes_of_the_group_do_not_extend_the_session_of_a_silent_member() {
    let mut w = Harness::new(4);
    let mut a = Consumer::join(&mut w, "a");
    a.settle(&mut w);
    let session_ms = GroupConfig::default().session_timeout_ms;
    let waits = w.send(a.heartbeat(None), 60_000);
    for interval in 1..40 {
        w.advance(100);
        w.change_metadata(MetaCommand::SetGroupConfig {
            group: "g".into(),
            settings: [(Setting::PendingInterval, Some(interval))].into(),
        });
        assert!(w.is_held(waits), "no news for the member");
    }
    w.advance(session_ms - 39 * 100 - 1);
    assert!(w.group().members.contains_key(&"a".into()));
    w.advance(1);
    assert!(!w.group().members.contains_key(&"a".into()));
}

#[test]
fn held_members_learn_of_changed_topics() {
    let mut w = Harness::new(2);
    let mut a = Consumer::join(&mut w, "a");
    a.settle(&mut w);
    let waits = a.wait(&mut w);
    w.change_metadata(MetaCommand::DeclareTopic { name: "t".into(), partitions: 5, id_if_new: 8 });
    assert_eq!(w.view(waits).assignment.as_ref().map(|a| a[&7].len()), Some(5));
}

/// A proxy may close the old connection of a member after the member has used a new one.
#[test]
fn a_held_member_has_a_connection() {
    for is_held in [true, false] {
        let mut w = Harness::new(2);
        w.metadata.feature_level = FeatureLevel::V0_2;
        w.change_metadata(MetaCommand::SetGroupConfig {
            group: "g".into(),
            settings: [(Setting::DisconnectTimeout, Some(3_000))].into(),
        });
        let mut a = Consumer::join(&mut w, "a");
        a.settle(&mut w);
        w.send(a.heartbeat(None), if is_held { 5_000 } else { 0 });
        w.shard.connection_ended(&"g".into(), &"a".into(), w.now.mono_ms, w.now);
        w.advance(4_000);
        assert_eq!(w.group().members.contains_key(&"a".into()), is_held);
    }
}

/// The first join of a classic member. `random` is part of its id.
fn classic_join(random: u128, instance_id: Option<&str>) -> Command {
    let topics = ConsumerProtocolSubscription { topics: vec!["t".into()], ..Default::default() };
    let metadata = topics.encode(VERSION_MAX).expect("a short subscription");
    Command::Classic(ClassicCommand::Join(Box::new(JoinGroup {
        random,
        instance_id: instance_id.map(Into::into),
        client_id: "c".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), metadata.into())],
        ..JoinGroup::default()
    })))
}

/// Forms a stable group of one classic member, and returns its heartbeat.
fn form_classic_group(w: &mut Harness, instance_id: Option<&str>) -> Command {
    form_with(w, classic_join(1, instance_id), instance_id, vec![1])
}

fn form_with(
    w: &mut Harness,
    join: Command,
    instance_id: Option<&str>,
    assignment: Vec<u8>,
) -> Command {
    let joins = w.send(join, 0);
    w.advance(10_000);
    let Some(Ok(Response::Classic(ClassicResponse::Joined(joined)))) = w.responses.get(&joins)
    else {
        panic!("{:?}", w.responses)
    };
    let (member, generation) = (joined.member.clone(), joined.generation);
    let heartbeat = Command::Classic(ClassicCommand::Heartbeat(ClassicHeartbeat {
        member: member.clone(),
        instance_id: instance_id.map(Into::into),
        generation,
    }));
    let completing = w.send(heartbeat.clone(), WAIT_MS);
    assert!(!w.is_held(completing), "the member has to sync");
    let assignments = [(member.clone(), assignment.into())].into();
    let sync = SyncGroup { member, generation, assignments, ..SyncGroup::default() };
    w.send(Command::Classic(ClassicCommand::Sync(sync)), 0);
    heartbeat
}

fn classic_code(w: &Harness, ticket: Ticket) -> ClassicCode {
    match &w.responses[&ticket] {
        Err(GroupError::Classic { code, .. }) => *code,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_process_of_a_static_member_ends_the_wait_of_the_old_one() {
    let mut w = Harness::new(2);
    let heartbeat = form_classic_group(&mut w, Some("pod-1"));
    let waits = w.send(heartbeat, WAIT_MS);
    assert!(w.is_held(waits));
    w.send(classic_join(2, Some("pod-1")), 0);
    assert_eq!(classic_code(&w, waits), ClassicCode::FencedInstanceId);
}

#[test]
fn a_classic_member_is_held_while_its_group_is_stable() {
    let mut w = Harness::new(2);
    let heartbeat = form_classic_group(&mut w, None);
    let waits = w.send(heartbeat.clone(), WAIT_MS);
    assert!(w.is_held(waits));
    w.advance(WAIT_MS);
    assert!(matches!(w.responses[&waits], Ok(Response::Classic(ClassicResponse::Heartbeat))));
    let waits = w.send(heartbeat.clone(), WAIT_MS);
    w.send(classic_join(2, None), 0);
    assert_eq!(classic_code(&w, waits), ClassicCode::RebalanceInProgress);
    let preparing = w.send(heartbeat, WAIT_MS);
    assert!(!w.is_held(preparing), "the member has to join again");
}

#[test]
fn a_cooperative_member_that_loses_partitions_is_not_held() {
    let partitions = |count| (0..count).map(|n| Partition::new("t", n)).collect();
    for (strategy, assigned, is_held) in
        [("cooperative-sticky", 1, false), ("cooperative-sticky", 2, true), ("sticky", 1, true)]
    {
        let claim = ConsumerProtocolSubscription { owned: partitions(2), ..Default::default() };
        let mut join = classic_join(1, None);
        if let Command::Classic(ClassicCommand::Join(join)) = &mut join {
            join.protocols = vec![(strategy.into(), claim.encode(VERSION_MAX).unwrap().into())];
        }
        let given =
            ConsumerProtocolAssignment { partitions: partitions(assigned), user_data: None };
        let mut w = Harness::new(2);
        let heartbeat = form_with(&mut w, join, None, given.encode(VERSION_MAX).unwrap());
        let waits = w.send(heartbeat, WAIT_MS);
        assert_eq!(w.is_held(waits), is_held, "{strategy} with {assigned} of 2");
    }
}

#[test]
fn a_classic_member_is_held_until_just_before_its_next_heartbeat() {
    let mut w = Harness::new(2);
    let heartbeat = form_classic_group(&mut w, None);
    let waits = w.send(heartbeat, 8_900);
    w.advance(2_899);
    assert!(w.is_held(waits), "the session has 10 s, and the usual interval 3 s");
    w.advance(1);
    assert!(!w.is_held(waits));
}
