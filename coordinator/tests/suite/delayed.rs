//! A request that has waited on the leader never undoes a later renewal (`safety.md` 10).

use crate::{common::*, streams};

/// Joins one member, and returns a request that renews its session.
type Join = fn(&mut ShardHarness) -> Command;

const PROTOCOLS: [(&str, Join); 5] = [
    ("HTTP", join_http),
    ("consumer", join_consumer),
    ("classic heartbeat", |w| join_classic(w).heartbeat()),
    ("classic commit", |w| commit_of(join_classic(w))),
    ("Streams", join_streams),
];

fn join_http(w: &mut ShardHarness) -> Command {
    let mut member = HttpMember::new("a", &["t"]);
    w.join(&mut member);
    w.settle(&mut [&mut member]);
    Command::Heartbeat(member.heartbeat_request())
}

fn join_consumer(w: &mut ShardHarness) -> Command {
    let mut member = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut member);
    w.settle_kafka(&mut [&mut member]);
    Command::ConsumerGroupHeartbeat(Box::new(member.heartbeat()))
}

fn join_classic(w: &mut ShardHarness) -> ClassicClient {
    let mut member = ClassicClient::consumer(1);
    let joining = w.start_join(&mut member);
    w.advance(3_000);
    member.joined(w.response(joining).expect("the join phase is over"));
    w.request(member.sync_partitions(&[(&member, &[0, 1])])).expect("the assignment");
    member
}

fn commit_of(member: ClassicClient) -> Command {
    Command::KafkaCommit(KafkaCommit {
        version: 9,
        member: member.id,
        instance_id: None,
        epoch: member.generation,
        offsets: vec![commit_offset("t", 0, 5)],
    })
}

fn join_streams(w: &mut ShardHarness) -> Command {
    w.set_config(Setting::StreamsInitialDelay, Some(0));
    let heartbeat = |epoch| streams::heartbeat(&"a".into(), epoch, "p", Some(&Tasks::default()));
    let epoch = w.streams_heartbeat(heartbeat(0)).expect("it joins").epoch;
    Command::StreamsHeartbeat(Box::new(heartbeat(epoch)))
}

fn session_deadline(w: &ShardHarness) -> Millis {
    let is_session = |timer: &Timer| {
        matches!(timer, Timer::ExpireSession { .. } | Timer::ExpireClassicSession { .. })
    };
    timers(&w.shard).into_iter().find(|(_, timer)| is_session(timer)).expect("a session").0
}

fn renew(w: &mut ShardHarness, command: &Command, may_be_fast: bool) {
    let request = Request::new("g".into(), command.clone());
    let was_fast = may_be_fast
        && (w.shard.try_fast_heartbeat(&request, w.now).is_some()
            || w.shard.try_fast_offsets(&request, w.now).is_some());
    if !was_fast {
        w.request(command.clone()).expect("it is accepted");
    }
}

#[test]
fn thread_that_stalled_before_the_lock_does_not_shorten_a_session() {
    for (protocol, join) in PROTOCOLS {
        for paths @ [later, delayed] in [[false, false], [false, true], [true, false], [true, true]]
        {
            let limits = Limits { external_offsets: true, ..Limits::default() };
            let mut w = ShardHarness::with_limits(&[("t", 2)], limits);
            let command = join(&mut w);
            let stalled_at = w.now;
            w.advance(5_000);
            renew(&mut w, &command, later);
            let deadline = session_deadline(&w);
            w.now = stalled_at;
            renew(&mut w, &command, delayed);
            assert_eq!(session_deadline(&w), deadline, "{protocol}, {paths:?}");
            w.shard.lead(1, 1, stalled_at);
            assert_eq!(session_deadline(&w), deadline, "{protocol}: restarted timers");
        }
    }
}

#[test]
fn heartbeat_that_waited_for_an_entry_keeps_the_renewal_of_that_entry() {
    for join in [join_http, join_consumer] {
        let mut w = ShardHarness::new(&[("t", 2)]);
        let heartbeat = join(&mut w);
        let mut change = heartbeat.clone();
        match &mut change {
            Command::Heartbeat(h) => h.rebalance_timeout_ms = Some(70_000),
            Command::ConsumerGroupHeartbeat(h) => h.rebalance_timeout_ms = 70_000,
            other => panic!("{other:?}"),
        }
        w.auto_commit = false;
        w.send(change);
        let waiting = w.send(heartbeat);
        w.advance(5_000);
        w.commit_all();
        assert!(matches!(w.response(waiting), Some(Ok(_))));
        assert_eq!(session_deadline(&w), w.now.mono_ms + w.member("a").session_enforced_ms);
    }
}
