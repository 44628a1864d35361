//! Members and groups choose an assignor and its inputs: zones, weights, capacities and the limit
//! on moves.

use crate::common::*;

fn join_with_assignor(
    member: &HttpMember,
    assignor: &str,
    rack: Option<&str>,
    capacity: Option<u32>,
) -> Heartbeat {
    Heartbeat {
        assignor: Some(assignor.into()),
        rack: rack.map(String::from),
        capacity,
        ..member.join_request()
    }
}

#[test]
fn group_uses_the_assignor_that_most_members_request() {
    for (names, most) in
        [(["range", "range", "uniform"], "range"), (["range", "uniform", "uniform"], "uniform")]
    {
        let mut w = ShardHarness::new(&[("t", 4)]);
        for (i, name) in names.iter().enumerate() {
            w.heartbeat(Heartbeat {
                assignor: Some(name.to_string()),
                ..HttpMember::new(&format!("m{i}"), &["t"]).join_request()
            })
            .expect("accepted");
        }
        assert_eq!(w.group().assignor("weighted"), most);
    }
}

#[test]
fn rack_aware_assigns_partitions_in_the_zone_of_the_member() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.set_layout("t", layout(&["south", "north", "south", "north"], &[]));
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    for (m, rack) in [(&mut a, "north"), (&mut b, "south")] {
        let v = w
            .heartbeat(join_with_assignor(m, "rack-aware", Some(rack), None))
            .expect("a known assignor");
        m.apply(&v);
    }
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(
        (a.owned, b.owned),
        (partition_set(&[("t", 1), ("t", 3)]), partition_set(&[("t", 0), ("t", 2)]))
    );
}

#[test]
fn weighted_considers_weights_and_capacities() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.set_layout("t", layout(&[], &[1, 1, 1, 6]));
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    for (m, capacity) in [(&mut a, None), (&mut b, Some(2))] {
        let v = w
            .heartbeat(join_with_assignor(m, "weighted", None, capacity))
            .expect("a known assignor");
        m.apply(&v);
    }
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(
        (a.owned, b.owned),
        (partition_set(&[("t", 0), ("t", 1), ("t", 2)]), partition_set(&[("t", 3)]))
    );
    assert_eq!(w.member("b").capacity, Some(2), "stored with the member");
    assert_eq!(w.group().assignor("uniform"), "weighted");
}

#[test]
fn group_limits_the_partitions_that_move_at_once() {
    let mut w = ShardHarness::new(&[("t", 6)]);
    w.set_config(Setting::MovesMax, Some(1));
    let mut a = HttpMember::new("a", &["t"]);
    let v = w.heartbeat(join_with_assignor(&a, "weighted", None, None)).expect("accepted");
    a.apply(&v);
    w.settle(&mut [&mut a]);
    let mut b = HttpMember::new("b", &["t"]);
    let v = w.heartbeat(join_with_assignor(&b, "weighted", None, None)).expect("accepted");
    b.apply(&v);
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.owned.len(), b.owned.len()), (5, 1));
}

/// The assignor handles topics with many subscribers by another algorithm.
#[test]
fn weights_are_balanced_among_many_members() {
    let members = 70;
    let topic = |m: usize| if m < 68 { topics(&["t"]) } else { topics(&["u"]) };
    let weight = |p: i32| 1 + (p as u32 * 7) % 5;
    let input = AssignmentInput {
        subscriptions: (0..members)
            .map(|m| (format!("m{m:02}").as_str().into(), topic(m)))
            .collect(),
        topics: [("t".into(), 204), ("u".into(), 4)].into(),
        weights: (0..204).map(|p| (Partition::new("t", p), weight(p))).collect(),
        ..AssignmentInput::default()
    };
    let out = run_assignor("weighted", &input);
    let load = |m: usize| {
        out[&MemberId::from(format!("m{m:02}"))]
            .iter()
            .map(|p| if p.topic.as_str() == "t" { weight(p.partition) } else { 1 })
            .sum::<u32>()
    };
    let loads: Vec<u32> = (0..68).map(load).collect();
    assert_eq!(
        loads.iter().sum::<u32>(),
        (0..204).map(weight).sum::<u32>(),
        "all partitions are assigned to subscribers"
    );
    let (least, most) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
    assert!(most - least <= 1, "{loads:?}");
    assert_eq!((load(68), load(69)), (2, 2));
}
