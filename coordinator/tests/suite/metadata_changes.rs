//! A change of the metadata reaches every group that it affects, and costs little else.

use crate::{common::*, streams};
use baton_coordinator::footprint;

/// The first two are those of the Streams topology.
const TOPICS: [&str; 5] = ["t", "g-count-changelog", "a1", "a2", "b"];
const GROUPS: [&str; 5] = ["http", "kafka", "streams", "classic", "empty"];

fn random_change(rng: &mut Rng) -> MetaCommand {
    let name = TopicName::from(*rng.pick(&TOPICS).unwrap());
    match rng.below(6) {
        0 => MetaCommand::DeleteTopic { name },
        1 => {
            let zone = *rng.pick(&["x", "y"]).unwrap();
            MetaCommand::SetLayout { name, layout: layout(&[zone], &[rng.range(1, 4) as u32]) }
        }
        2 => {
            let value = rng.pct(70).then(|| rng.range(1, 9));
            let group = (*rng.pick(&GROUPS).unwrap()).into();
            MetaCommand::SetGroupConfig { group, settings: [(Setting::MovesMax, value)].into() }
        }
        _ => {
            let (partitions, id_if_new) = (rng.range(1, 6) as i32, rng.bits().into());
            MetaCommand::DeclareTopic { name, partitions, id_if_new }
        }
    }
}

/// A request to one of the groups, which a member derives from its state in the shard.
fn random_request(rng: &mut Rng, shard: &Shard) -> Request {
    let (group, name) = (*rng.pick(&GROUPS).unwrap(), *rng.pick(&["m1", "m2"]).unwrap());
    let (topic, regex) = (*rng.pick(&TOPICS).unwrap(), rng.one_in(4).then(|| "a.*".to_string()));
    let assignor = Some((*rng.pick(&["uniform", "weighted"]).unwrap()).into());
    let member = shard.group(&group.into()).and_then(|g| g.members.get(&name.into()));
    let member = member.filter(|_| !rng.one_in(10));
    let epoch = member.map_or(0, |member| member.epoch);
    let command = match group {
        "empty" => admin_commit(topic, 0, 1),
        "http" => {
            let mut worker = HttpMember::new(name, &[topic]);
            if let Some(member) = member {
                (worker.epoch, worker.revision) = (epoch, member.assignment_revision);
                worker.owned = member.assigned.keys().cloned().collect();
            }
            let join = Heartbeat { subscribed_regex: regex, assignor, ..worker.join_request() };
            match member {
                None => Command::Heartbeat(join),
                Some(_) if rng.one_in(5) => worker.leave_request(),
                Some(_) => Command::Heartbeat(worker.heartbeat_request()),
            }
        }
        "kafka" => {
            let consumer = KafkaMember { epoch, regex, ..KafkaMember::new(name, &[topic]) };
            let heartbeat = if epoch == 0 { consumer.join() } else { consumer.heartbeat() };
            Command::ConsumerGroupHeartbeat(Box::new(heartbeat))
        }
        "streams" => {
            let tasks = (epoch == 0).then(Default::default);
            let heartbeat = streams::heartbeat(&name.into(), epoch, name, tasks.as_ref());
            Command::StreamsHeartbeat(Box::new(heartbeat))
        }
        _ => ClassicClient::with_instance(name).join(),
    };
    Request::new(group.into(), command)
}

/// With `scans`, every change of the metadata examines all groups.
fn random_step(w: &mut ShardHarness, rng: &mut Rng, step: u64, scans: bool) {
    match rng.below(20) {
        0..8 => {
            let request = random_request(rng, &w.shard);
            w.shard.handle_long_poll(Ticket(step), request, rng.below(2) * 3_000, w.now);
        }
        8..15 => {
            for _ in 0..rng.range(1, 3) {
                let _ = w.metadata.apply(&random_change(rng));
            }
            if scans {
                w.shard.mark_all_groups();
            }
            w.pass_metadata();
        }
        15..17 => w.advance(rng.below(4_000)),
        17 => w.auto_commit = false,
        18 if rng.one_in(3) => {
            w.commit_all();
            w.shard.lead(1, step + 1, w.now);
        }
        _ => w.commit_all(),
    }
    w.run();
}

#[test]
fn leader_decides_as_if_it_examined_every_group() {
    let (mut examined, mut scanned) = (0, 0);
    for seed in 0..20 {
        let mut indexed = ShardHarness::new(&[("t", 2), ("g-count-changelog", 2), ("a1", 1)]);
        let mut scanning = indexed.clone();
        let (mut rng, mut same_rng) = (Rng(seed), Rng(seed));
        for step in 1..=150 {
            let from = indexed.log.len();
            random_step(&mut indexed, &mut rng, step, false);
            random_step(&mut scanning, &mut same_rng, step, true);
            let outcome = |w: &mut ShardHarness| {
                let responses = std::mem::take(&mut w.responses);
                (w.log[from..].to_vec(), responses, w.shard.due_timers(u64::MAX))
            };
            assert_eq!(outcome(&mut indexed), outcome(&mut scanning), "seed {seed}, step {step}");
        }
        examined += indexed.shard.stats().examined_groups;
        scanned += scanning.shard.stats().examined_groups;
    }
    assert!(examined < scanned * 3 / 4, "{examined} of {scanned} groups were examined");
}

fn declare(name: &str, partitions: i32) -> MetaCommand {
    MetaCommand::DeclareTopic { name: name.into(), partitions, id_if_new: 1 }
}

/// The number of groups that a change examines, after earlier changes have had their effects.
fn count_examined(w: &mut ShardHarness, change: MetaCommand) -> u64 {
    w.update_metadata();
    let before = w.shard.stats().examined_groups;
    w.change_metadata(change);
    w.shard.stats().examined_groups - before
}

#[test]
fn change_examines_only_the_groups_that_it_affects() {
    let mut w = ShardHarness::new(&[]);
    for i in 0..100 {
        let topic = format!("t{i}");
        w.declare(&topic, 1);
        let join = HttpMember::new("m", &[&topic]).join_request();
        let command = if i < 50 { Command::Heartbeat(join) } else { admin_commit(&topic, 0, 1) };
        w.queue(i, &format!("g{i}"), command);
    }
    w.run();
    let settings = [(Setting::SessionTimeout, Some(20_000))].into();
    for (change, expected) in [
        (declare("unused", 1), 0),
        (declare("t1", 2), 1),
        (MetaCommand::SetLayout { name: "t2".into(), layout: layout(&[], &[2]) }, 1),
        (MetaCommand::DeleteTopic { name: "t3".into() }, 1),
        (MetaCommand::DeleteTopic { name: "t50".into() }, 1),
        (MetaCommand::SetGroupConfig { group: "g4".into(), settings }, 1),
        (declare("unused", 2), 0),
    ] {
        assert_eq!(count_examined(&mut w, change.clone()), expected, "{change:?}");
    }
    let before = w.shard.stats();
    w.queue(100, "g60", admin_commit("t60", 0, 2));
    w.run();
    w.update_metadata();
    let after = w.shard.stats();
    assert_eq!(
        (after.commits - before.commits, after.examined_groups),
        (1, before.examined_groups)
    );
}

#[test]
fn unrelated_change_does_not_examine_a_streams_group() {
    let mut w = ShardHarness::new(&[("t", 2), ("g-count-changelog", 2)]);
    let join = streams::heartbeat(&"a".into(), 0, "a", Some(&Default::default()));
    w.streams_heartbeat(join).expect("the join is accepted");
    assert_eq!(count_examined(&mut w, declare("unused", 1)), 0);
    assert_eq!(count_examined(&mut w, declare("t", 3)), 1);
}

#[test]
fn size_of_the_metadata_follows_its_changes() {
    let mut image = Metadata { feature_level: FeatureLevel::NEWEST, ..Metadata::default() };
    let (mut rng, mut bytes) = (Rng(1), 0);
    for _ in 0..500 {
        let before = image.clone();
        for _ in 0..rng.range(1, 3) {
            let _ = image.apply(&random_change(&mut rng));
        }
        bytes += footprint::metadata_change(&before, &image);
        assert_eq!(bytes, footprint::metadata_change(&Metadata::default(), &image));
    }
    assert!(bytes > 0);
}

#[test]
fn change_copies_only_its_surroundings() {
    let mut before = Metadata { feature_level: FeatureLevel::NEWEST, ..Metadata::default() };
    for i in 0..2_000 {
        let name = TopicName::from(format!("t{i}"));
        let declare = MetaCommand::DeclareTopic { name: name.clone(), partitions: 1, id_if_new: i };
        before.apply(&declare).unwrap();
        before.apply(&MetaCommand::SetLayout { name, layout: layout(&["x"], &[]) }).unwrap();
    }
    let mut after = before.clone();
    after.apply(&MetaCommand::SetLayout { name: "t7".into(), layout: layout(&[], &[2]) }).unwrap();
    assert!(after.topics.is_same(&before.topics));
    assert!(after.layouts.changed_since(&before.layouts).count() <= 256);
    assert_eq!(after.layouts.differences(&before.layouts, Shared::is_same).count(), 1);
}
