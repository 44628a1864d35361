//! Properties of the client-side assignors: valid for any reported partitions, balanced, sticky,
//! and independent of the order of topics and partitions. The cooperative one never assigns a
//! partition before its owner has released it.
use baton_coordinator::{assign::Assignment, consumer_protocol::*, types::ids::*};
use baton_shard_harness::client_assignors::{self, *};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const ALL: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];
const STICKY: [&str; 2] = ["sticky", "cooperative-sticky"];

prop_compose! {
    /// A group in which no member owns a partition.
    fn groups()(members in 1usize..8, topics in 1usize..5)
        (same in any::<bool>(), subs in prop::collection::vec(prop::collection::btree_set(0..topics, 0..=topics), members), parts in prop::collection::vec(0i32..12, topics),
         places in prop::collection::vec(
             (prop::option::of(0..3u8), prop::option::of(0..9u8)),
             members
         ), with_racks in any::<bool>(),
         racks in prop::collection::vec(
             prop::collection::btree_set(0..3u8, 0..3),
             12
         )) -> ClientGroup {
        let names = |s: &BTreeSet<usize>| s.iter().map(
            |t| TopicName::from(format!("t{t}"))
        ).collect();
        let member = |(m, (rack, instance)): (usize, &(Option<u8>, Option<u8>))| {
            let topics = names(&subs[if same { 0 } else { m }]);
            let subscription = ConsumerProtocolSubscription {
                topics,
                rack: rack.filter(|_| with_racks).map(|r| format!("r{r}")),
                ..ConsumerProtocolSubscription::default()
            };
            (
                MemberId::from(format!("m{m}")),
                ClientMember { instance: instance.map(|i| format!("i{i}").into()), subscription }
            )
        };
        ClientGroup {
            members: places.iter().enumerate().map(member).collect(),
            topics: parts.iter().enumerate().map(|(t, n)| (
                TopicName::from(format!("t{t}")),
                ClientTopic {
                    partitions: *n,
                    racks: racks.iter().map(
                        |r| r.iter().map(|z| format!("r{z}")).collect()
                    ).collect()
                }
            )).collect(),
        }
    }
}

prop_compose! {
    /// A group in which members report arbitrary partitions and generations, also unknown
    /// partitions and those of others.
    fn groups_with_reported_partitions()(
        group in groups(),
        claims in prop::collection::vec((0..4u8, 0..12i32, 0..8u8), 0..40),
        generations in prop::collection::vec(-1..3i32, 8)
    ) -> ClientGroup {
        let mut owned: BTreeMap<MemberId, Vec<Partition>> = BTreeMap::new();
        for (t, p, m) in claims {
            owned.entry(format!("m{m}").into()).or_default().push(
                Partition::new(format!("t{t}"), p)
            );
        }
        let mut group = group;
        for ((id, m), generation) in group.members.iter_mut().zip(generations) {
            claim(m, owned.remove(id).unwrap_or_default(), generation);
        }
        group
    }
}

/// Sets the previous assignment of a member. `sticky` reads it from the user data, the other
/// assignors from the subscription.
fn claim(m: &mut ClientMember, owned: Vec<Partition>, generation: i32) {
    m.subscription.user_data =
        StickyData { owned: owned.clone(), generation: Some(generation) }.encode().ok();
    (m.subscription.owned, m.subscription.generation) = (owned, generation);
}
fn next_round(group: &ClientGroup, out: &Assignment, generation: i32) -> ClientGroup {
    let mut next = group.clone();
    for (id, m) in &mut next.members {
        claim(m, out[id].iter().cloned().collect(), generation);
    }
    next
}

fn run(name: &str, group: &ClientGroup) -> Assignment {
    client_assignors::assign(name, group).expect("a known assignor")
}

/// Checks that the assignment is disjoint and contains only existing partitions of subscribed
/// topics. Returns the subscribed partitions without an owner.
fn valid(group: &ClientGroup, out: &Assignment) -> Result<BTreeSet<Partition>, TestCaseError> {
    let mut left: BTreeSet<Partition> = group
        .members
        .values()
        .flat_map(|m| &m.subscription.topics)
        .filter_map(|t| Some((t, group.topics.get(t)?)))
        .flat_map(|(t, n)| (0..n.partitions).map(|p| Partition::new(t.clone(), p)))
        .collect();
    for (m, parts) in out {
        for p in parts {
            prop_assert!(
                group.members[m].subscription.topics.contains(&p.topic),
                "{} at {}, which is not subscribed",
                p,
                m
            );
            prop_assert!(left.remove(p), "{} has two owners or does not exist", p);
        }
    }
    prop_assert_eq!(out.len(), group.members.len(), "every member is listed");
    Ok(left)
}
fn same_subscriptions(group: &ClientGroup) -> bool {
    group.members.values().map(|m| &m.subscription.topics).collect::<BTreeSet<_>>().len() == 1
}
fn without_racks(group: &ClientGroup) -> bool {
    group.members.values().all(|m| m.subscription.rack.is_none())
}
fn spread(sizes: impl Iterator<Item = usize> + Clone) -> usize {
    sizes.clone().max().unwrap_or(0) - sizes.min().unwrap_or(0)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        failure_persistence: None,
        max_global_rejects: 100_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_assignor_is_valid_for_any_reported_partitions(group in groups_with_reported_partitions()) {
        for name in ALL {
            let left = valid(&group, &run(name, &group))?;
            if name == "cooperative-sticky" {
                let claimed: BTreeSet<&Partition> = group.members.values()
                    .flat_map(|m| &m.subscription.owned)
                    .collect();
                prop_assert!(
                    left.iter().all(|p| claimed.contains(p)),
                    "{:?} have no owner to wait for",
                    left
                );
            } else {
                prop_assert!(left.is_empty(), "{}: {:?} without an owner", name, left);
            }
        }
    }

    #[test]
    fn cooperatively_moved_partition_waits_for_its_release(group in groups_with_reported_partitions()) {
        let out = run("cooperative-sticky", &group);
        for (m, parts) in &out {
            for p in parts {
                let claimants: Vec<&MemberId> = group.members.iter().filter(
                    |(_, c)| c.subscription.owned.contains(p)
                ).map(|(id, _)| id).collect();
                if let [only] = claimants.as_slice() {
                    prop_assert_eq!(*only, m, "{} moves in one round", p);
                }
            }
        }
    }

    #[test]
    fn cooperative_moves_end_in_the_second_round(group in groups_with_reported_partitions()) {
        // With racks, partitions in other racks are still exchanged.
        prop_assume!(same_subscriptions(&group) && without_racks(&group));
        let first = run("cooperative-sticky", &group);
        let second_group = next_round(&group, &first, 5);
        let second = run("cooperative-sticky", &second_group);
        prop_assert!(valid(&second_group, &second)?.is_empty());
        for (m, parts) in &first {
            prop_assert!(parts.is_subset(&second[m]), "{} loses partitions that it just got", m);
        }
    }

    #[test]
    fn sticky_assignors_are_balanced_and_a_second_run_moves_nothing(group in groups()) {
        for name in STICKY {
            let first = run(name, &group);
            if same_subscriptions(&group) {
                prop_assert!(spread(first.values().map(BTreeSet::len)) <= 1, "{}", name);
            }
            // With racks, a partition in another rack can be exchanged later.
            if without_racks(&group) {
                prop_assert_eq!(&run(name, &next_round(&group, &first, 3)), &first, "{}", name);
            }
        }
    }

    #[test]
    fn range_is_balanced_within_each_topic_and_roundrobin_overall(group in groups()) {
        let (range, round) = (run("range", &group), run("roundrobin", &group));
        for t in group.topics.keys() {
            let sizes = group.members.iter().filter(|(_, m)| m.subscription.topics.contains(t)).map(
                |(id, _)| range[id].iter().filter(|p| p.topic == *t).count()
            );
            prop_assert!(spread(sizes) <= 1);
        }
        if same_subscriptions(&group) {
            prop_assert!(spread(round.values().map(BTreeSet::len)) <= 1);
        }
    }

    #[test]
    fn order_of_topics_and_partitions_does_not_matter(group in groups_with_reported_partitions()) {
        let mut turned = group.clone();
        for m in turned.members.values_mut() {
            // Kafka treats a partition that one member reports twice as a conflict, so duplicates
            // are removed.
            let unique: Vec<Partition> = m.subscription.owned.iter()
                .cloned()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .rev()
                .collect();
            let generation = m.subscription.generation;
            claim(m, unique, generation);
            m.subscription.topics.reverse();
        }
        let mut straight = turned.clone();
        for m in straight.members.values_mut() {
            m.subscription.topics.reverse();
            m.subscription.owned.reverse();
        }
        for name in ALL { prop_assert_eq!(run(name, &turned), run(name, &straight), "{}", name); }
    }
}

#[test]
fn unknown_assignor_is_rejected_and_an_empty_group_gets_nothing() {
    assert_eq!(client_assignors::assign("no-such", &ClientGroup::default()), None);
    for name in ALL {
        assert_eq!(
            client_assignors::assign(name, &ClientGroup::default()),
            Some(Assignment::new())
        );
    }
}

/// Balancing this group makes a move and reverses it in every pass.
#[test]
fn sticky_assignor_ends_although_moves_go_in_circles() {
    let topic = |partitions| {
        let racks = (0..partitions).map(|p| [format!("r{}", p.min(1))].into()).collect();
        ClientTopic { partitions, racks }
    };
    let topics = [("a", 4), ("b", 10), ("c", 8)].map(|(t, n)| (t.into(), topic(n))).into();
    let mut group = ClientGroup { topics, members: BTreeMap::new() };
    for (id, topics, owned, generation) in [
        ("m0", &["b", "c"][..], &[][..], -1),
        ("m1", &["a"], &[("a", 0), ("b", 2)], 0),
        ("m2", &["a", "b", "c"], &[], 0),
        ("m3", &["a"], &[("a", 7)], 1),
        ("m4", &["c"], &[("a", 1), ("b", 2)], 0),
    ] {
        let subscription = ConsumerProtocolSubscription {
            topics: topics.iter().map(|t| (*t).into()).collect(),
            rack: (id == "m4").then(|| "r2".into()),
            ..Default::default()
        };
        let mut member = ClientMember { instance: None, subscription };
        claim(&mut member, owned.iter().map(|(t, p)| Partition::new(*t, *p)).collect(), generation);
        group.members.insert(id.into(), member);
    }
    group.topics.get_mut(&TopicName::from("b")).unwrap().racks[0] = ["r2".into()].into();
    let out = run("sticky", &group);
    assert_eq!(valid(&group, &out).unwrap(), BTreeSet::new());
    assert_eq!(out.values().map(|owned| owned.len()).collect::<Vec<_>>(), [6, 2, 6, 2, 6]);
}
