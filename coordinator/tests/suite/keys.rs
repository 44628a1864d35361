//! Named keys: their table, their owners, and what goes when a key is removed.

use crate::common::*;
use baton_coordinator::{
    routes::{Routes, Selection},
    types::keys::*,
};

fn harness() -> ShardHarness {
    ShardHarness::new(&[("t", 2)])
}

pub fn change(add: &[&str], remove: &[&str]) -> KeysChange {
    KeysChange {
        add: add.iter().map(|name| ((*name).into(), None)).collect(),
        remove: remove.iter().map(|name| (*name).into()).collect(),
        restores: true,
        ..KeysChange::default()
    }
}

pub fn send(harness: &mut ShardHarness, change: KeysChange) -> Result<KeysChangeView, GroupError> {
    match harness.request(Command::Keys(KeysCommand::Change(change)))? {
        Response::KeysChanged(view) => Ok(view),
        other => panic!("{other:?}"),
    }
}

pub fn partition(harness: &ShardHarness, name: &str) -> Partition {
    key_partition(harness.group().keys.as_ref().unwrap().find(&name.into()).unwrap().0)
}

pub fn names(harness: &ShardHarness, member: &HttpMember) -> Vec<String> {
    let mut names: Vec<_> = member.owned.iter().map(|p| harness.group().label(p)).collect();
    names.sort();
    names
}

pub fn commit(
    harness: &mut ShardHarness,
    member: &HttpMember,
    name: &str,
) -> Result<Response, GroupError> {
    let token = harness.group().owners[&partition(harness, name)].token;
    let offset = CommitOffset { token, ..commit_offset(KEYS_TOPIC, 0, 7) };
    let Command::Commit(commit) = member.commit_request(1, vec![offset]) else { unreachable!() };
    harness.request(Command::Keys(KeysCommand::Commit { keys: vec![name.into()], commit }))
}

/// A group with these keys and one member that owns them.
pub fn start(keys: &[&str]) -> (ShardHarness, HttpMember) {
    let (mut h, mut a) = (harness(), HttpMember::new("a", &[KEYS_TOPIC]));
    send(&mut h, change(keys, &[])).unwrap();
    h.join(&mut a);
    h.settle(&mut [&mut a]);
    (h, a)
}

#[test]
fn only_subscribers_get_keys_and_they_get_them_evenly_with_their_names() {
    let (mut h, mut a) = start(&["acme", "bolt", "cato", "a/../b", "zoo"]);
    send(&mut h, change(&[], &["bolt"])).unwrap();
    let (mut b, mut other) = (HttpMember::new("b", &[KEYS_TOPIC]), HttpMember::new("c", &["t"]));
    h.join(&mut b);
    h.join(&mut other);
    h.settle(&mut [&mut a, &mut b, &mut other]);
    assert_eq!(
        (names(&h, &a), names(&h, &b)),
        (vec!["a/../b".into(), "acme".into()], vec!["cato".into(), "zoo".into()])
    );
    assert!(other.owned.iter().all(|p| !p.topic.is_keys()));
    let stale = Heartbeat { assignment_revision: AssignmentRevision(0), ..b.heartbeat_request() };
    let told: Vec<_> = h.heartbeat(stale).unwrap().keys.into_values().collect();
    assert_eq!(told, ["cato".into(), "zoo".into()]);
}

#[test]
fn a_name_that_returns_before_its_release_waits_for_its_owner() {
    let (mut h, mut a) = start(&["acme"]);
    let (p, mut b) = (partition(&h, "acme"), HttpMember::new("b", &[KEYS_TOPIC]));
    let token = h.group().owners[&p].token;
    h.join(&mut b);
    send(&mut h, change(&[], &["acme"])).unwrap();
    assert_eq!(h.heartbeat(a.heartbeat_request()).unwrap().pending_revocation, [p.clone()].into());
    h.request(Command::RemoveMember { member: a.id.clone() }).unwrap();
    send(&mut h, change(&["acme"], &[])).unwrap();
    h.advance(200);
    h.renew(&mut b);
    assert_eq!((partition(&h, "acme"), b.owned.len()), (p.clone(), 0), "a may still use it");
    a.revision = AssignmentRevision(u64::MAX);
    h.request(a.leave_request()).unwrap();
    h.settle(&mut [&mut b]);
    assert!(b.owned.contains(&p) && h.group().owners[&p].token > token);
}

type Release = fn(&mut ShardHarness, &mut HttpMember);
/// Every way in which a partition leaves the owner map.
pub const RELEASES: [Release; 6] = [
    |h, a| h.settle(&mut [a]),
    |h, a| drop(h.request(a.leave_request()).unwrap()),
    |h, _| h.advance(16_000),
    |h, a| drop(h.heartbeat(a.join_request()).unwrap()),
    |h, a| {
        h.request(Command::RemoveMember { member: a.id.clone() }).unwrap();
        h.advance(16_000);
    },
    |h, a| {
        h.renew(a);
        let Command::Leave(leave) = a.leave_request() else { unreachable!() };
        h.request(Command::Leave(Leave { is_static: true, ..leave })).unwrap();
    },
];

#[test]
fn the_next_name_of_a_number_inherits_nothing() {
    for (n, release) in RELEASES.into_iter().enumerate() {
        let (mut h, mut a) = (harness(), HttpMember::new("a", &[KEYS_TOPIC]));
        let heavy = KeysChange { add: [("old".into(), Some(9))].into(), ..Default::default() };
        send(&mut h, heavy).unwrap();
        let join = Heartbeat { instance_id: Some("i".into()), ..a.join_request() };
        a.apply(&h.heartbeat(join).unwrap());
        h.settle(&mut [&mut a]);
        let p = partition(&h, "old");
        let give_up = [(p.clone(), "broken".into())].into();
        let owned = Some(Default::default());
        h.heartbeat(Heartbeat { obeys_taken: true, give_up, owned, ..a.heartbeat_request() })
            .unwrap();
        h.settle(&mut [&mut a]);
        send(&mut h, change(&[], &["old"])).unwrap();
        let accepted = Ok(Response::Committed(vec![(p.clone(), Ok(()))]));
        assert_eq!(commit(&mut h, &a, "old"), accepted, "the last owner may commit");
        let token = h.group().owners[&p].token;
        let late = CommitOffset { token, ..commit_offset(KEYS_TOPIC, p.partition, 8) };
        release(&mut h, &mut a);
        let stale = Ok(Response::Committed(vec![(p.clone(), Err(CommitError::StaleToken))]));
        assert_eq!(h.request(a.commit_request(2, vec![late])), stale, "release {n}");
        assert!(h.group().keys.is_none() && h.group().offsets.is_empty(), "release {n}");
        send(&mut h, change(&["new"], &[])).unwrap();
        let g = h.group();
        assert_eq!(g.keys.as_ref().unwrap().live(p.partition).unwrap().weight, 1);
        assert!(g.members.values().flat_map(|m| &m.stated).all(|s| s.given_up.is_empty()));
    }
}

#[test]
fn a_replacement_keeps_what_stays_and_needs_force_for_more_than_half() {
    let (mut h, a) = start(&["a", "b", "c", "d"]);
    commit(&mut h, &a, "a").unwrap();
    let set = |keys| KeysChange { replaces: true, ..change(keys, &[]) };
    let (before, refused) =
        (h.group().clone(), GroupError::TooManyKeysRemoved { removed: 3, count: 4 });
    assert_eq!(send(&mut h, set(&["a", "x", "y", "z"])), Err(refused));
    let planned = send(&mut h, KeysChange { dry_run: true, ..set(&["a", "x"]) }).unwrap();
    assert_eq!((planned.added.first, planned.removed.count), (vec!["x".into()], 3));
    assert_eq!(send(&mut h, set(&["a", "b", "c", "d"])).unwrap().count, 4);
    assert_eq!(*h.group(), before);
    assert_eq!(send(&mut h, set(&["a", "b"])).unwrap().count, 2);
    let p = partition(&h, "a");
    assert_eq!((&h.group().owners[&p], h.group().offsets[&p].offset), (&before.owners[&p], 7));
    assert_eq!(send(&mut h, KeysChange { force: true, ..set(&[]) }).unwrap().count, 0);
}

#[test]
fn invalid_changes_are_refused_whole() {
    let (mut h, _) = start(&["a"]);
    let (long, before) = ("x".repeat(250), h.group().clone());
    let weight = |w| KeysChange { add: [("b".into(), Some(w))].into(), ..Default::default() };
    let names = ["", "a\nb", &long].map(|name| change(&["fine", name], &[]));
    for invalid in names.into_iter().chain([change(&["b"], &["b"]), weight(0), weight(1_000_001)]) {
        assert!(matches!(send(&mut h, invalid), Err(GroupError::Invalid { .. })));
    }
    let add = (0..KEYS_MAX).map(|n| (n.to_string().into(), None)).collect();
    let too_many = send(&mut h, KeysChange { add, ..Default::default() });
    assert!(matches!(too_many, Err(GroupError::LimitReached { .. })));
    assert_eq!(*h.group(), before);
}

#[test]
fn a_group_with_keys_and_its_offsets_never_expire_and_are_deleted_only_by_force() {
    let (mut h, a) = start(&["acme"]);
    commit(&mut h, &a, "acme").unwrap();
    h.request(a.leave_request()).unwrap();
    h.advance(8 * 24 * 3_600_000);
    assert_eq!((h.group().keys_count(), h.group().offsets.len()), (1, 1));
    let refused = h.request(Command::DeleteGroup { force: false });
    assert_eq!(refused, Err(GroupError::GroupHasKeys { count: 1 }));
    assert_eq!(h.request(Command::DeleteGroup { force: true }), Ok(Response::Deleted));
}

#[test]
fn keys_and_kafka_members_exclude_each_other() {
    let join = || {
        let join = ConsumerHeartbeat {
            version: 1,
            member: "k".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topics: Some(topics(&[KEYS_TOPIC])),
            owned: Some(Default::default()),
            ..Default::default()
        };
        Command::ConsumerGroupHeartbeat(Box::new(join))
    };
    assert!(matches!(start(&["acme"]).0.request(join()), Err(GroupError::Invalid { .. })));
    let mut h = harness();
    h.request(join()).unwrap();
    assert!(matches!(send(&mut h, change(&["acme"], &[])), Err(GroupError::Invalid { .. })));
}

#[test]
fn a_singleton_job_has_one_key_and_never_shares_a_group_with_others() {
    let join = |m: &HttpMember| Heartbeat { singleton: true, ..m.join_request() };
    let [mut a, mut b] = ["a", "b"].map(|id| HttpMember::new(id, &[KEYS_TOPIC]));
    let mut h = harness();
    a.apply(&h.heartbeat(join(&a)).unwrap());
    b.apply(&h.heartbeat(join(&b)).unwrap());
    h.settle(&mut [&mut a, &mut b]);
    assert_eq!((names(&h, &a), b.owned.len()), (vec![GROUP.to_string()], 0));
    let empty = KeysChange { replaces: true, force: true, ..KeysChange::default() };
    for change in [change(&["acme"], &[]), change(&[], &[GROUP]), empty] {
        assert!(matches!(send(&mut h, change), Err(GroupError::Invalid { .. })));
    }
    let (mut tenants, _) = start(&["acme"]);
    assert!(matches!(tenants.heartbeat(join(&b)), Err(GroupError::Invalid { .. })));
    assert!(!tenants.group().has_member(&b.id));
}

#[test]
fn the_assignor_weighted_uses_the_weights_of_keys() {
    let (mut h, mut a) = start(&["big", "x", "y", "z"]);
    let mut b = HttpMember::new("b", &[KEYS_TOPIC]);
    b.apply(
        &h.heartbeat(Heartbeat { assignor: Some("weighted".into()), ..b.join_request() }).unwrap(),
    );
    h.settle(&mut [&mut a, &mut b]);
    send(&mut h, KeysChange { add: [("big".into(), Some(3))].into(), ..Default::default() })
        .unwrap();
    h.settle(&mut [&mut a, &mut b]);
    assert!([names(&h, &a), names(&h, &b)].contains(&vec!["big".to_string()]));
}

#[test]
fn one_more_key_in_a_large_group_writes_only_that_key() {
    let all: Vec<String> = (0..6_000).map(|n| format!("tenant-{n}")).collect();
    let (mut h, mut a) = start(&all.iter().map(String::as_str).collect::<Vec<_>>());
    let from = h.log.len();
    send(&mut h, change(&["new"], &["tenant-7"])).unwrap();
    h.settle(&mut [&mut a]);
    assert!(a.owned.len() == 6_000 && a.owned.contains(&partition(&h, "new")));
    let records = h.records(from).collect::<Vec<_>>();
    assert!(!records.iter().any(|r| r.is_target()));
    assert!(FeatureLevel::NEWEST.encode_body(&records).len() < 2_000);
}

#[test]
fn routes_follow_owners_and_their_addresses() {
    let (mut h, mut a) = start(&["acme", "bolt"]);
    let (all, before) = (Selection::Topic(keys_topic().clone()), h.group().clone());
    let mut join = a.join_request();
    join.client.address = Some("10.0.0.1:80".into());
    let late = Heartbeat { client: join.client.clone(), ..a.heartbeat_request() };
    assert!(matches!(h.heartbeat(late), Err(GroupError::Invalid { .. })), "only a join has one");
    a.apply(&h.heartbeat(join).unwrap());
    send(&mut h, change(&[], &["bolt"])).unwrap();
    let changes = Routes::changed(&before, h.group(), &all);
    let routes: Vec<_> =
        changes.routes.iter().map(|r| (r.key.clone(), r.address.clone())).collect();
    assert_eq!(routes, [(Some("acme".into()), Some("10.0.0.1:80".into()))]);
    assert_eq!(changes.removed, ["bolt".into()]);
    assert!(Routes::changed(h.group(), h.group(), &all).is_empty());
    h.request(Command::RemoveMember { member: a.id.clone() }).unwrap();
    assert_eq!(Routes::of(h.group(), &Selection::Key("acme".into())).routes[0].member, None);
}

#[test]
fn suspending_and_resuming_a_key_change_its_route() {
    let (mut h, _) = start(&["acme", "bolt"]);
    let suspend = KeysChange { suspend: ["acme".into()].into(), ..KeysChange::default() };
    let resume = KeysChange { resume: ["acme".into()].into(), ..KeysChange::default() };
    for (change, is_suspended) in [(suspend, true), (resume, false)] {
        let before = h.group().clone();
        send(&mut h, change).unwrap();
        let changes = Routes::changed(&before, h.group(), &Selection::Topic(keys_topic().clone()));
        let routes: Vec<_> = changes.routes.into_iter().map(|r| (r.key, r.is_suspended)).collect();
        assert_eq!(routes, [(Some("acme".into()), is_suspended)]);
    }
}

fn list(harness: &mut ShardHarness, first: &str, listing: Listing) -> Response {
    let list = KeysCommand::List { prefix: String::new(), first: first.into(), limit: 2, listing };
    harness.request(Command::Keys(list)).unwrap()
}

#[test]
fn suspended_keys_are_listed_by_name_without_the_others() {
    let (mut h, _) = start(&["b", "d", "e"]);
    send(&mut h, change(&["a", "c"], &[])).unwrap();
    let suspend = ["a", "c", "d", "e"].map(KeyName::from).into();
    send(&mut h, KeysChange { suspend, ..KeysChange::default() }).unwrap();
    let Response::Keys(keys) = list(&mut h, "b", Listing::Suspended) else { panic!() };
    assert_eq!(Vec::from_iter(keys.iter().map(|k| k.key.as_str())), ["c", "d"]);
}

#[test]
fn the_description_of_one_key_has_one_example_of_each_delay() {
    for limits in [Limits::default(), offload_all()] {
        let mut h = ShardHarness::with_limits(&[], limits);
        let mut a = HttpMember::new("a", &[KEYS_TOPIC]);
        send(&mut h, change(&["acme", "bolt", "cato", "dora"], &[])).unwrap();
        h.join(&mut a);
        h.settle(&mut [&mut a]);
        send(&mut h, change(&[], &["cato", "dora"])).unwrap();
        h.advance(200);
        h.heartbeat(a.heartbeat_request()).unwrap();
        let Response::Group(view) = list(&mut h, "bolt", Listing::Description) else { panic!() };
        assert_eq!(Vec::from_iter(view.keys.values().map(KeyName::as_str)), ["bolt", "cato"]);
        assert_eq!((view.omitted_keys, view.partitions.len()), (2, 2));
        assert_eq!(Vec::from_iter(&view.members[0].target), [&partition(&h, "bolt")]);
        let stuck = view.stuck_because.iter().map(|s| &s.partition);
        assert_eq!(Vec::from_iter(stuck), [&partition(&h, "cato")]);
    }
}
