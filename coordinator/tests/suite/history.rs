//! The history of a group (rule 29).

use crate::common::*;

#[test]
fn history_is_limited_and_deleted_with_its_group() {
    let mut w =
        ShardHarness::with_limits(&[("t", 4)], Limits { history_max: 5, ..Default::default() });
    let mut a = HttpMember::new("a", &["t"]);
    for round in 0..3 {
        for _ in 0..4 {
            w.join(&mut a);
            w.advance(200);
            let leave = Leave {
                member: "a".into(),
                incarnation: a.incarnation,
                assignment_revision: a.revision,
                is_static: false,
            };
            w.request(Command::Leave(leave)).expect("the leave is accepted");
            a = HttpMember {
                incarnation: Incarnation(a.incarnation.0 + 1),
                ..HttpMember::new("a", &["t"])
            };
        }
        let mark = w.group().history.clone();
        let numbers: Vec<u64> = w.history.keys().map(|(_, n)| *n).collect();
        assert_eq!(
            numbers,
            (mark.first..mark.next).collect::<Vec<_>>(),
            "the stored numbers match the state"
        );
        assert_eq!(numbers.len(), 5);
        assert!(
            w.history
                .values()
                .zip(w.history.values().skip(1))
                .all(|(a, b)| 0 < a.revision && a.revision <= b.revision),
            "{:?}",
            w.history
        );
        assert_eq!(
            w.request(Command::History { since: 0, key: None, until: None }),
            Ok(Response::HistoryAt { first: mark.first, next: mark.next, unwritten: None })
        );
        if round == 1 {
            w.request(Command::DeleteGroup { force: false }).expect("an empty group is deleted");
            assert!(w.history.is_empty(), "the history is deleted with its group");
        }
    }
}

#[test]
fn history_keeps_names_of_current_and_recent_members_only() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let keeper = HttpMember::new("keeper", &["t"]);
    w.heartbeat(keeper.join_request()).expect("accepted");
    w.set_config(Setting::SessionTimeout, Some(60_000));
    for i in 0..40 {
        let mut m = HttpMember::new(&format!("m{i}"), &["t"]);
        w.join(&mut m);
        w.request(m.leave_request()).expect("the leave is accepted");
        let named = &w.group().history.named;
        let most = 2 * (w.group().members.len() + w.group().holds.len()) + 16;
        assert!(named.len() <= most + 1, "{} names", named.len());
        if i == 10 {
            assert!(named.len() > 8, "names are kept until there are many: {}", named.len());
        }
    }
    assert!(w.group().history.named.contains_key(&keeper.id), "a current member");
}

#[test]
fn history_names_the_old_and_new_owner_of_a_partition() {
    let (w, _, b) = two_stable_members(2);
    let moved: Vec<&Moved> = w.history.values().flat_map(|r| &r.moved).collect();
    let given: &Partition = b.owned.first().expect("b owns a partition");
    assert!(
        moved.iter().any(|m| m.partition == *given && m.from == Some("a".into()) && m.to.is_none()),
        "{moved:?}"
    );
    assert!(
        moved.iter().any(|m| m.partition == *given && m.from.is_none() && m.to == Some("b".into())),
        "{moved:?}"
    );
    assert_eq!(
        w.history.values().filter(|r| r.kind.as_str() == "revoking").count(),
        1,
        "one record for one revocation"
    );
    assert!(w.history.values().all(|r| r.at_ms >= 5_000), "wall-clock time in ms");
}

#[test]
fn history_has_the_duration_of_each_rebalance() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.settle(&mut [&mut a]);
    let (began, epoch) = (w.now.wall_us / 1000, w.group().epoch);
    w.join(&mut b);
    w.advance(1_000);
    let before = w.history.values().filter(|h| h.kind.as_str() == "stable").count();
    w.settle(&mut [&mut a, &mut b]);
    let all: Vec<&HistoryRecord> =
        w.history.values().filter(|h| h.kind.as_str() == "stable").collect();
    assert_eq!(all.len(), before + 1, "one record for each rebalance");
    let last = all.iter().max_by_key(|h| h.revision).expect("a record");
    assert!(last.cause.contains(&format!("epoch {}", epoch + 1)), "{last:?}");
    assert_eq!(Some(last.at_ms - began), last.took_ms, "{last:?}");
    assert!(last.took_ms >= Some(1_000), "{last:?}");
    w.advance(5_000);
    w.renew(&mut a);
    assert_eq!(
        w.history.values().filter(|h| h.kind.as_str() == "stable").count(),
        before + 1,
        "no new record"
    );
}

#[test]
fn history_names_the_administrator() {
    let (mut w, _, b) = two_stable_members(2);
    let drain = Drain { members: [b.id.clone()].into(), draining: true, ..Drain::default() };
    for (ticket, command, action) in [
        (901, Command::Rebalance, "requested a rebalance"),
        (902, Command::Drain(drain), "drains b"),
        (903, Command::Pause { for_ms: 5_000 }, "paused rebalancing for 5 s"),
        (904, Command::Resume, "resumed rebalancing"),
        (905, Command::RemoveMember { member: b.id }, "removed b"),
    ] {
        let principal = Some("alice".into());
        let group = "g".into();
        let request = Request { principal, ..Request::new(group, command) };
        w.shard.handle(Ticket(ticket), request, w.now);
        w.run();
        let cause = format!("administrator alice {action}");
        assert!(w.history.values().any(|r| r.cause == cause), "{cause}: {:?}", w.history);
    }
}

/// The simulations check the same for every kind of change, but only in small groups.
#[test]
fn history_of_a_large_group_gives_the_real_owners_or_says_that_it_cannot() {
    for (size, is_complete) in [(1_000, true), (1_001, true), (9_000, true), (25_001, false)] {
        let (mut w, mut a) = (ShardHarness::new(&[("t", size)]), HttpMember::new("a", &["t"]));
        let is_true = |w: &ShardHarness| {
            let moves = w.history.values().flat_map(|r| &r.moved);
            let last: std::collections::BTreeMap<_, _> =
                moves.map(|m| (&m.partition, &m.to)).collect();
            let replayed = last.into_iter().filter_map(|(p, to)| Some((p, to.as_ref()?)));
            replayed.eq(w.group().owners.iter().map(|(p, o)| (p, &o.member)))
        };
        w.join(&mut a);
        w.settle(&mut [&mut a]);
        assert!(a.owned.len() == size as usize && is_true(&w), "{size}");
        w.advance(16_000);
        assert_eq!((w.group().owners.len(), is_true(&w)), (0, is_complete), "{size}");
        assert_eq!(w.history.values().any(HistoryRecord::is_incomplete), !is_complete);
        assert!(w.history.values().all(|r| r.moved.len() <= 1_000));
    }
}

#[test]
fn a_read_between_two_changes_ends_with_a_whole_revision() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let join = |name| Command::Heartbeat(HttpMember::new(name, &["t"]).join_request());
    w.queue(901, "g", join("a"));
    w.queue(902, "g", Command::History { since: 0, key: None, until: None });
    w.queue(903, "g", join("b"));
    w.run();
    let Some(Ok(Response::HistoryAt { next, .. })) = w.response(Ticket(902)) else { panic!() };
    let revision = |number| w.history[&("g".into(), number)].revision;
    assert!(revision(next - 1) < revision(next), "{:?}", w.history);
}
