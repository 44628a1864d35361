//! The state budget: what is refused when it is used up, and what still works.

use crate::{common::*, keys, overview::problem};
use baton_coordinator::footprint;

const BUDGET: u64 = 256 << 10;

fn limited(topics: &[(&str, i32)], limits: Limits) -> ShardHarness {
    let mut w = ShardHarness::with_limits(topics, limits);
    w.budget = BUDGET;
    w
}

/// The response to a command for any group. None: it waits.
fn send_to(w: &mut ShardHarness, group: &str, c: Command) -> Option<Result<Response, GroupError>> {
    w.queue(u64::MAX, group, c);
    w.run();
    w.response(Ticket(u64::MAX))
}

fn commit(partition: i32, metadata: usize) -> Command {
    let offset =
        CommitOffset { metadata: "x".repeat(metadata), ..commit_offset("t", partition, 1) };
    Command::Commit(Commit { member: None, offsets: vec![offset] })
}

fn join(name: &str, topics: &[&str]) -> Command {
    Command::Heartbeat(HttpMember::new(name, topics).join_request())
}

fn withheld(w: &ShardHarness) -> Vec<&str> {
    w.history.values().filter(|h| h.kind.as_str() == "withheld").map(|h| h.cause.as_str()).collect()
}

/// A command that adds state, with its group, for the number of a repetition.
type Growth = fn(usize) -> (String, Command);

const GROWTHS: [(&str, Growth); 9] = [
    ("groups by commits", |n| (format!("g{n}"), commit(0, 0))),
    ("offsets", |n| ("g".into(), commit(n as i32, 4_000))),
    ("groups by joins", |n| (format!("g{n}"), join("a", &["small"]))),
    ("members", |n| ("g".into(), join(&format!("m{n}"), &["small"]))),
    ("subscriptions", |n| {
        let names: Vec<String> = (0..1_000 * n.min(20)).map(|t| format!("missing-{t}")).collect();
        let mut join = HttpMember::new("a", &[]).join_request();
        join.subscribed_topics = Some(names.iter().map(|t| t.as_str().into()).collect());
        (join.incarnation, join.predecessor_dead) = (Incarnation(n as u128), true);
        ("g".into(), Command::Heartbeat(join))
    }),
    ("expressions", |n| {
        let mut join = HttpMember::new(&format!("m{n}"), &[]).join_request();
        join.subscribed_regex = Some(format!("{n}{}", "a".repeat(16_000)));
        ("g".into(), Command::Heartbeat(join))
    }),
    ("Kafka members", |n| {
        let join = KafkaMember::new(&format!("m{n}"), &["small"]).join();
        ("g".into(), Command::ConsumerGroupHeartbeat(Box::new(join)))
    }),
    ("classic groups", |n| (format!("g{n}"), ClassicClient::with_instance("a").join())),
    ("classic members", |n| {
        let mut client = ClassicClient::with_instance(&format!("m{n}"));
        client.protocols = vec![("range".into(), opaque(&"x".repeat(9_000)))];
        ("g".into(), client.join())
    }),
];

#[test]
fn every_growth_is_refused_near_the_budget() {
    for (what, growth) in GROWTHS {
        let mut w = limited(&[("t", 1_000), ("small", 4)], Limits::default());
        let refusal = (1..400).find_map(|n| {
            let (before, (group, command)) = (w.log.len(), growth(n));
            w.queue(n as u64, &group, command);
            w.run();
            let error = w.response(Ticket(n as u64))?.err()?;
            assert_eq!(w.log.len(), before, "{what}: a refused request changes nothing");
            Some(error)
        });
        let refusal = refusal.unwrap_or_else(|| panic!("{what}: never refused"));
        assert!(refusal.is_over_budget() && refusal.retriable(), "{what}: {refusal}");
        let bytes = w.shard.state_bytes();
        assert!((BUDGET * 3 / 4..BUDGET * 5 / 2).contains(&bytes), "{what}: {bytes} bytes");
    }
}

#[test]
fn requests_of_one_entry_share_the_budget() {
    let mut w = limited(&[("t", 100)], Limits::default());
    (0..100).for_each(|n| w.queue(n, &format!("g{n}"), join("a", &["t"])));
    w.run();
    assert_eq!(w.responses.iter().filter(|(_, result)| result.is_ok()).count(), 4);
    assert!(w.shard.state_bytes() <= BUDGET);
}

/// As after an upgrade, or a move to smaller machines.
#[test]
fn state_far_above_the_budget_keeps_working() {
    let (mut w, mut a, mut b) = two_stable_members(100);
    send_to(&mut w, "idle", commit(0, 4_000)).unwrap().unwrap();
    w.budget = 1_000;
    assert!(send_to(&mut w, "new", commit(0, 0)).unwrap().unwrap_err().is_over_budget());
    send_to(&mut w, "idle", commit(0, 4_000)).unwrap().expect("an overwriting commit");
    for round in 0..20 {
        let mut next = HttpMember::new(&format!("c{round}"), &["t"]);
        w.join(&mut next);
        w.settle(&mut [&mut a, &mut b, &mut next]);
        w.request(a.leave_request()).expect("a leave");
        (a, b) = (b, next);
        w.settle(&mut [&mut a, &mut b]);
        assert_eq!((a.owned.len(), b.owned.len()), (50, 50));
        w.request(w.first_commit(&b)).expect("the commit of a member");
    }
    for m in [&a, &b] {
        w.request(m.leave_request()).expect("a leave");
    }
    let mut returned = HttpMember::new("returned", &["t"]);
    w.join(&mut returned);
    w.settle(&mut [&mut returned]);
    assert_eq!(returned.owned.len(), 100, "all members were stopped first");
    send_to(&mut w, "idle", Command::DeleteGroup { force: false }).unwrap().expect("a deletion");

    let follower = Shard::restore(1, Limits::default(), &w.shard.snapshot()).expect("a snapshot");
    assert_eq!(follower.state_bytes(), w.shard.state_bytes());
}

#[test]
fn group_keeps_its_partitions_when_a_topic_outgrows_the_budget() {
    for limits in [Limits::default(), offload_all()] {
        let mut w = limited(&[("t", 4)], limits);
        let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
        w.join(&mut a);
        w.settle(&mut [&mut a]);
        w.declare("t", 2_000);
        w.join(&mut b);
        w.settle(&mut [&mut a, &mut b]);
        assert_eq!((a.owned.len(), b.owned.len()), (2, 2));
        assert!(withheld(&w)[0].starts_with("no member gets 1996 partitions: the state budget"));

        w.budget = 10 * BUDGET;
        w.advance(3_000);
        w.settle(&mut [&mut a, &mut b]);
        assert_eq!((a.owned.len(), b.owned.len()), (1_000, 1_000));
    }
}

/// A group with 200 keys, whose worker starts after another group has taken their room.
fn starved(limits: Limits) -> (ShardHarness, HttpMember) {
    let mut w = limited(&[("t", 1_000)], limits);
    let names: Vec<String> = (0..200).map(|n| format!("key-{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    keys::send(&mut w, keys::change(&names, &[])).expect("the keys fit");
    for partition in 0..50 {
        send_to(&mut w, "leftover", commit(partition, 4_000)).unwrap().expect("a commit");
    }
    let mut a = HttpMember::new("a", &["@keys"]);
    w.join(&mut a);
    w.settle(&mut [&mut a]);
    assert!(a.owned.is_empty());
    (w, a)
}

fn delete_leftover(w: &mut ShardHarness) {
    send_to(w, "leftover", Command::DeleteGroup { force: false }).unwrap().expect("a deletion");
}

/// Sends a heartbeat every second.
fn work(w: &mut ShardHarness, member: &mut HttpMember, seconds: u64) {
    for _ in 0..seconds {
        w.advance(1_000);
        w.renew(member);
    }
}

#[test]
fn starved_group_names_the_cause_and_recovers_after_a_cleanup() {
    let expected = Some(Withheld { partitions: 200, are_keys: true, group_max: None });
    for limits in [Limits::default(), offload_all()] {
        let (mut w, mut a) = starved(limits);
        let entries = w.log.len();
        work(&mut w, &mut a, 60);
        assert_eq!(w.log.len(), entries, "waiting for room writes nothing");
        assert!(problem(&w).unwrap().starts_with("no member gets 200 keys: the state budget"));
        assert_eq!(w.renew(&mut a).withheld, expected);
        let request = Request::new("g".into(), Command::Heartbeat(a.heartbeat_request()));
        let Some(Response::Heartbeat(fast)) = w.shard.try_fast_heartbeat(&request, w.now) else {
            panic!("the heartbeat does not take the fast path");
        };
        assert_eq!(fast.withheld, expected);

        delete_leftover(&mut w);
        work(&mut w, &mut a, 5);
        assert_eq!((a.owned.len(), w.renew(&mut a).withheld, problem(&w)), (200, None, None));
    }
}

#[test]
fn new_leader_finds_the_withheld_keys() {
    for cleans_up_first in [false, true] {
        let (mut w, mut a) = starved(Limits::default());
        if cleans_up_first {
            delete_leftover(&mut w);
        }
        w.lead_with_older_metadata(Metadata::clone(&w.metadata));
        assert!(w.renew(&mut a).withheld.is_some());
        if !cleans_up_first {
            work(&mut w, &mut a, 5);
            delete_leftover(&mut w);
        }
        work(&mut w, &mut a, 5);
        assert_eq!(a.owned.len(), 200);
    }
}

#[test]
fn withheld_keys_wait_for_the_end_of_a_pause() {
    let (mut w, mut a) = starved(Limits::default());
    w.request(Command::Pause { for_ms: 20_000 }).expect("a pause");
    delete_leftover(&mut w);
    work(&mut w, &mut a, 15);
    assert_eq!((a.owned.len(), w.group().epoch), (0, w.group().target_epoch));
    work(&mut w, &mut a, 10);
    assert_eq!(a.owned.len(), 200);
}

#[test]
fn partitions_without_an_owner_for_other_reasons_are_not_withheld() {
    let mut w = ShardHarness::new(&[("t", 6), ("u", 6)]);
    keys::send(&mut w, keys::change(&["without-subscriber"], &[])).expect("a key");
    let mut a = HttpMember::new("a", &["t", "u"]);
    let mut join = Heartbeat { assignor: Some("range".into()), ..a.join_request() };
    join.profile.max_partitions = Some(4);
    a.apply(&w.heartbeat(join).expect("a join"));
    work(&mut w, &mut a, 5);
    let epoch = w.group().epoch;
    work(&mut w, &mut a, 20);
    assert_eq!((a.owned.len(), w.renew(&mut a).withheld, w.group().epoch), (4, None, epoch));
}

#[test]
fn size_of_each_group_follows_its_changes() {
    let (mut w, mut a) = starved(Limits::default());
    let size = |shard: &Shard, group: &str| shard.group_bytes(&group.into());
    assert_eq!(size(&w.shard, "g") + size(&w.shard, "leftover"), w.shard.state_bytes());
    delete_leftover(&mut w);
    work(&mut w, &mut a, 5);
    let follower = Shard::restore(1, Limits::default(), &w.shard.snapshot()).expect("a snapshot");
    for shard in [&w.shard, &follower] {
        assert_eq!(size(shard, "g"), footprint::of_group(w.group()));
        assert_eq!(size(shard, "leftover"), 0);
    }
}

#[test]
fn target_of_a_job_is_dropped_if_others_have_taken_the_room() {
    let mut w = limited(&[("t", 300)], offload_all());
    w.auto_jobs = false;
    for group in ["g", "other"] {
        send_to(&mut w, group, join("a", &["t"])).unwrap().expect("a join");
    }
    w.auto_jobs = true;
    w.run();
    w.advance(1_000);
    assert!(w.shard.state_bytes() <= BUDGET);
    assert_eq!((w.group().target.values().flatten().count(), withheld(&w).len()), (300, 1));
}

#[test]
fn group_has_a_limit_of_partitions() {
    let names: Vec<String> = (0..11).map(|n| format!("t{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut w = ShardHarness::new(&names.iter().map(|t| (*t, 100_000)).collect::<Vec<_>>());
    let refusal = w.request(join("a", &names)).unwrap_err();
    assert_eq!(refusal.to_string(), "partitions of the group is limited to 1000000");

    let mut join = HttpMember::new("a", &[]).join_request();
    join.subscribed_regex = Some(".*".into());
    w.heartbeat(join).expect("the topics are not known yet");
    w.advance(1_000);
    assert!(withheld(&w)[0].contains("1100000 partitions: a group can have 1000000"));
    let plan = w.request(Command::Plan(PlanChanges::default())).unwrap_err();
    assert_eq!(plan.to_string(), "partitions of a plan is limited to 1000000");
}

/// Members come and go while the topic grows and the budget changes at random.
#[test]
fn refusals_and_withheld_partitions_never_cause_a_second_owner() {
    let (mut refused, mut withholdings) = (0, 0);
    for seed in 0..20 {
        let (mut rng, mut partitions) = (Rng(seed), 4);
        let limits = if seed % 2 == 0 { Limits::default() } else { offload_all() };
        let mut w = limited(&[("t", partitions)], limits);
        let mut members: Vec<HttpMember> = Vec::new();
        for step in 0..60 {
            let chosen = rng.below(members.len().max(1) as u64) as usize;
            match rng.below(8) {
                0 => w.budget = rng.range(0, 60_000),
                1 => {
                    partitions += rng.range(1, 20) as i32;
                    w.declare("t", partitions);
                }
                2 if !members.is_empty() => {
                    w.request(members.remove(chosen).leave_request()).expect("a leave");
                }
                3 | 4 => {
                    let mut new = HttpMember::new(&format!("m{step}"), &["t"]);
                    match w.heartbeat(new.join_request()) {
                        Ok(view) => new.apply(&view),
                        Err(error) if error.is_over_budget() => refused += 1,
                        Err(error) => panic!("seed {seed}: {error}"),
                    }
                    members.extend(Some(new).filter(|new| new.epoch > 0));
                }
                _ => members.iter_mut().skip(chosen).for_each(|m| _ = w.renew(m)),
            }
            w.advance(100);
            let owned: Vec<&Partition> = members.iter().flat_map(|m| &m.owned).collect();
            assert_eq!(owned.len(), BTreeSet::from_iter(&owned).len(), "seed {seed}");
        }
        w.budget = 100 * BUDGET;
        for _ in 0..10 {
            w.advance(1_000);
            members.iter_mut().for_each(|m| _ = w.renew(m));
        }
        let owned: usize = members.iter().map(|m| m.owned.len()).sum();
        assert!(members.is_empty() || owned == partitions as usize, "seed {seed}: {owned} owned");
        assert_eq!(w.shard.stats().refused_batches, 0, "seed {seed}");
        withholdings += withheld(&w).len();
    }
    assert!(refused > 0 && withholdings > 0, "{refused} refusals, {withholdings} withholdings");
}

#[test]
fn a_dry_run_is_refused_if_the_keys_would_not_fit() {
    let mut w = limited(&[], Limits::default());
    let mut preview = |count: usize| {
        let add = (0..count).map(|n| (format!("key-{n}").into(), None)).collect();
        keys::send(&mut w, KeysChange { add, dry_run: true, ..KeysChange::default() })
    };
    assert_eq!(preview(10).unwrap().added.count, 10);
    assert!(preview(10_000).unwrap_err().is_over_budget());
    assert!(w.log.is_empty());
}
