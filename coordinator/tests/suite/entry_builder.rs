//! Several commands in one log entry, and commands that wait for an entry in flight.

use crate::common::*;

/// Both batches draw tokens from one counter in any order of the groups.
#[test]
fn batches_of_two_groups_share_one_entry() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.queue(901, "zeta", Command::Heartbeat(HttpMember::new("a", &["t"]).join_request()));
    w.queue(902, "alpha", Command::Heartbeat(HttpMember::new("b", &["t"]).join_request()));
    w.queue(903, "zeta", Command::Heartbeat(HttpMember::new("c", &["t"]).join_request()));
    w.run();
    for t in [901, 902, 903] {
        assert!(matches!(w.response(Ticket(t)), Some(Ok(Response::Heartbeat(_)))));
    }
    assert_eq!(w.log.len(), 1, "one entry");
    assert!(w.shard.state().groups.values().all(|g| g.quarantined.is_none()));
}

#[test]
fn commands_of_one_entry_build_on_each_other() {
    let mut w = ShardHarness::new(&[("t", 6)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.advance(200);
    let mut unknown = HttpMember::new("b", &["t"]).join_request();
    (unknown.subscribed_topics, unknown.subscribed_regex) =
        (Some(Default::default()), Some("(".into()));
    w.queue(901, "g", Command::Heartbeat(HttpMember::new("c", &["t"]).join_request()));
    w.queue(902, "g", Command::Heartbeat(unknown));
    w.queue(903, "g", Command::Heartbeat(HttpMember::new("d", &["t"]).join_request()));
    w.queue(904, "g", Command::Heartbeat(a.heartbeat_request()));
    w.run();
    assert!(
        matches!(w.response(Ticket(902)), Some(Err(GroupError::InvalidRegex { .. }))),
        "a rejected command leaves no records"
    );
    for t in [901, 903, 904] {
        assert!(matches!(w.response(Ticket(t)), Some(Ok(Response::Heartbeat(_)))), "{t}");
    }
    assert_eq!(w.group().members.keys().map(|m| m.as_str()).collect::<Vec<_>>(), ["a", "c", "d"]);
    assert_eq!(w.log.len(), 2, "one entry for the first join, one for the others");
    assert_eq!((w.shard.stats().refused_batches, w.shard.stats().skipped), (0, 0));
}

/// A consumer member joins a classic group and leaves it in the same entry. Without its timers the
/// rebalance would never end.
#[test]
fn group_converted_in_both_directions_by_one_entry_has_the_timers_of_its_phase() {
    let (mut w, mut a, mut b) = (
        crate::conversion::harness(|_| {}),
        ClassicClient::consumer(1),
        ClassicClient::consumer(2),
    );
    crate::conversion::stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    w.queue(901, "g", crate::conversion::consumer_request("m", 0, Some(&[])));
    w.queue(902, "g", crate::conversion::consumer_request("m", -1, None));
    w.run();
    for t in [901, 902] {
        assert!(matches!(w.response(Ticket(t)), Some(Ok(Response::ConsumerGroupHeartbeat(_)))));
    }
    assert_eq!(
        w.group().classic.as_ref().map(|c| (c.phase, c.members.len())),
        Some((ClassicPhase::Preparing, 2))
    );
    let due: Vec<Timer> = timers(&w.shard).into_iter().map(|(_, timer)| timer).collect();
    assert!(
        due.contains(&Timer::EndJoinPhase)
            && [&a, &b]
                .iter()
                .all(|c| due.contains(&Timer::ExpireClassicSession { member: c.id.clone() })),
        "{due:?}"
    );
}

/// Rule 1.
#[test]
fn heartbeat_waits_for_a_removal_in_flight() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.auto_commit = false;
    let removal = w.send(Command::RemoveMember { member: a.id.clone() });
    let heartbeat = w.send(Command::Heartbeat(a.heartbeat_request()));
    assert_eq!((w.response(removal), w.response(heartbeat)), (None, None));
    w.commit();
    w.run();
    assert_eq!(w.response(removal), Some(Ok(Response::Removed)));
    assert!(matches!(w.response(heartbeat), Some(Err(GroupError::FencedRemoved { .. }))));
}

/// Rules 4 and 24: an entry proposed by a deposed leader.
#[test]
fn entry_decided_on_another_state_is_a_no_op() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.auto_commit = false;
    w.send(Command::RemoveMember { member: a.id.clone() });
    let late = w.log.pop().expect("a proposal");
    w.shard.step_down();
    w.run();
    w.shard.lead(1, 2, w.now);
    w.auto_commit = true;
    a.owned.clear();
    w.join(&mut a);
    let before = w.group().clone();
    w.shard.replay(&late);
    w.run();
    assert_eq!(*w.group(), before);
}

fn queue_join(w: &mut ShardHarness, ticket: u64, group: &str, member: &str) {
    w.queue(ticket, group, Command::Heartbeat(HttpMember::new(member, &["t"]).join_request()))
}

#[test]
fn group_limit_counts_new_groups_of_the_same_entry() {
    let mut w =
        ShardHarness::with_limits(&[("t", 4)], Limits { groups_max: 3, ..Limits::default() });
    queue_join(&mut w, 901, "one", "a");
    queue_join(&mut w, 902, "two", "a");
    w.run();
    // Two existing groups change and one is created. That reaches the limit.
    for (t, group, member) in [
        (903, "one", "b"),
        (904, "two", "b"),
        (905, "three", "a"),
        (906, "four", "a"),
        (907, "one", "c"),
        (908, "three", "b"),
    ] {
        queue_join(&mut w, t, group, member);
    }
    w.run();
    for t in [901, 902, 903, 904, 905, 907, 908] {
        assert!(matches!(w.response(Ticket(t)), Some(Ok(Response::Heartbeat(_)))), "{t}");
    }
    assert_eq!(
        w.response(Ticket(906)),
        Some(Err(GroupError::LimitReached { limit: "groups".into(), max: 3 }))
    );
    queue_join(&mut w, 909, "four", "a");
    w.queue(910, "five", Command::Describe);
    w.run();
    assert!(
        matches!(w.response(Ticket(909)), Some(Err(GroupError::LimitReached { .. }))),
        "rejected in its own entry too"
    );
    assert!(
        matches!(w.response(Ticket(910)), Some(Err(GroupError::UnknownGroup { .. }))),
        "the limit applies only to commands that create a group"
    );
}

#[test]
fn long_queue_is_split_into_entries_of_limited_size() {
    let mut w =
        ShardHarness::with_limits(&[("t", 4)], Limits { entry_bytes: 4_000, ..Limits::default() });
    for n in 0..40 {
        queue_join(&mut w, 900 + n, ["one", "two"][n as usize % 2], &format!("m{n:02}"));
    }
    w.run();
    let records: Vec<usize> =
        w.log.iter().map(|e| e.batches.iter().map(|b| b.records.len()).sum()).collect();
    // 20 records of about 200 bytes, and those of the last command.
    assert!(records.len() > 3 && records.iter().all(|n| *n < 20 + 20), "{records:?}");
    for n in 0..40 {
        assert!(matches!(w.response(Ticket(900 + n)), Some(Ok(Response::Heartbeat(_)))), "{n}");
    }
    for group in ["one", "two"] {
        let joined: Vec<MemberId> = w
            .log
            .iter()
            .flat_map(|e| &e.batches)
            .filter(|b| b.group.as_str() == group)
            .flat_map(|b| &b.records)
            .filter_map(|r| if let Record::Joined(j) = r { Some(j.member.clone()) } else { None })
            .collect();
        assert!(joined.is_sorted() && joined.len() == 20, "{group}: {joined:?}");
    }
}

#[test]
fn a_group_that_filled_an_entry_lets_others_go_first_in_the_next() {
    let mut w =
        ShardHarness::with_limits(&[("t", 4)], Limits { entry_bytes: 4_000, ..Limits::default() });
    for n in 0..100 {
        queue_join(&mut w, 900 + n, "large", &format!("m{n:02}"));
    }
    queue_join(&mut w, 1_000, "small", "a");
    w.run();
    let has_small = |e: &LogEntry| e.batches.iter().any(|b| b.group.as_str() == "small");
    assert!(w.log.len() > 5, "{} entries", w.log.len());
    assert_eq!(w.log.iter().position(has_small), Some(1));
}

/// The entry of another leader came first for one of the two groups.
#[test]
fn batch_that_is_not_applied_fails_only_its_own_commands() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    for group in ["lost", "kept"] {
        w.queue(900, group, admin_commit("t", 0, 7));
    }
    w.run();
    w.auto_commit = false;
    queue_join(&mut w, 901, "lost", "a");
    queue_join(&mut w, 902, "kept", "b");
    w.run();
    assert_eq!((w.response(Ticket(901)), w.response(Ticket(902))), (None, None), "in flight");
    queue_join(&mut w, 903, "lost", "c");
    w.queue(904, "kept", Command::Describe);
    w.run();
    assert_eq!(
        (w.response(Ticket(903)), w.response(Ticket(904))),
        (None, None),
        "waiting for the entry in flight"
    );
    // The proposed entry with another base revision for one group.
    let at = w.log.len() - 1;
    for b in w.log[at].batches.iter_mut().filter(|b| b.group.as_str() == "lost") {
        b.base_revision += 100;
    }
    w.commit_all();
    assert!(matches!(
        w.response(Ticket(901)),
        Some(Err(GroupError::Unavailable { reason })) if reason.contains("changed before")
    ));
    assert!(matches!(w.response(Ticket(902)), Some(Ok(Response::Heartbeat(_)))));
    assert!(
        matches!(w.response(Ticket(903)), Some(Ok(Response::Heartbeat(_)))),
        "decided on the current state"
    );
    assert!(matches!(w.response(Ticket(904)), Some(Ok(Response::Group(_)))));
    let members = |g: &str| {
        w.shard
            .group(&g.into())
            .map(|g| g.members.keys().map(ToString::to_string).collect::<Vec<_>>())
    };
    assert_eq!(
        (members("lost"), members("kept")),
        (Some(vec!["c".to_string()]), Some(vec!["b".to_string()]))
    );
}

#[test]
fn lost_batch_keeps_the_jobs_of_other_groups() {
    let mut w =
        ShardHarness::with_limits(&[("t", 4)], Limits { offload_from: 1, ..Limits::default() });
    w.queue(900, "lost", admin_commit("t", 0, 7));
    w.run();
    w.auto_jobs = false;
    queue_join(&mut w, 901, "g", "a");
    w.run();
    assert_eq!((w.jobs.len(), w.group().target.len()), (1, 0));
    w.auto_commit = false;
    w.queue(902, "lost", admin_commit("t", 1, 7));
    w.run();
    let at = w.log.len() - 1;
    w.log[at].batches[0].base_revision += 100;
    w.commit_all();
    assert!(matches!(w.response(Ticket(902)), Some(Err(GroupError::Unavailable { .. }))));
    w.auto_jobs = true;
    w.run();
    assert!(
        !w.group().target.is_empty() && w.group().target_epoch == w.group().epoch,
        "the result is applied"
    );
}

/// The token counter overflows, which panics only in a debug build.
#[test]
#[cfg(debug_assertions)]
fn panic_in_a_decision_fails_only_its_request() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let wall_us = std::mem::replace(&mut w.now.wall_us, u64::MAX);
    w.queue(1, "g", Command::Heartbeat(HttpMember::new("a", &["t"]).join_request()));
    w.queue(2, "other", admin_commit("t", 0, 7));
    w.run();
    let refusal = w.response(Ticket(1)).unwrap().unwrap_err();
    assert!(refusal.retriable() && refusal.to_string().contains("panicked"), "{refusal}");
    w.response(Ticket(2)).unwrap().expect("the commit of another group");
    w.now.wall_us = wall_us;
    w.join(&mut HttpMember::new("a", &["t"]));
}
