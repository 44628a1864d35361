//! Commands that change topics, layouts and settings: limits and validation.

use crate::common::*;

fn invalid_field(r: Result<u64, MetaError>) -> Option<String> {
    if let Err(MetaError::Invalid { field, .. }) = r { Some(field) } else { None }
}

fn empty_metadata() -> Metadata {
    Metadata { feature_level: FeatureLevel::NEWEST, ..Metadata::default() }
}

fn declare(metadata: &mut Metadata, name: &str, partitions: i32) -> Result<u64, MetaError> {
    metadata.apply(&MetaCommand::DeclareTopic { name: name.into(), partitions, id_if_new: 7 })
}

#[test]
fn node_keeps_its_registered_directory() {
    let mut m = empty_metadata();
    let register = |directory| MetaCommand::RegisterDirectory { node: 1, directory };
    let revision = m.apply(&register(5)).expect("the first");
    assert_eq!(m.apply(&register(5)).expect("again"), revision, "nothing changed");
    assert!(matches!(m.apply(&register(6)), Err(MetaError::OtherDirectory { node: 1 })));
}

#[test]
fn cluster_is_created_once_and_topics_only_grow() {
    let mut m = empty_metadata();
    let create = |cluster_id| MetaCommand::CreateCluster {
        cluster_id,
        shards: 8,
        floors: CounterFloors::default(),
    };
    m.apply(&create(5)).expect("the first");
    assert_eq!(m.apply(&create(6)), Err(MetaError::ClusterExists));
    assert_eq!((m.cluster_id, m.shards), (5, 8));
    let revision = declare(&mut m, "t", 4).expect("declared");
    assert_eq!(declare(&mut m, "t", 4), Ok(revision), "nothing changed");
    assert!(matches!(
        declare(&mut m, "t", 3),
        Err(MetaError::TopicCannotShrink { have: 4, asked: 3, .. })
    ));
    assert_eq!(declare(&mut m, "t", 5), Ok(revision + 1));
    assert_eq!(
        (m.topics[&TopicName::from("t")].partitions, m.topics_made_at),
        (5, revision),
        "no topic was created"
    );
    let layout = MetaCommand::SetLayout {
        name: "t".into(),
        layout: Layout { zones: Vec::new(), weights: vec![2; 5] },
    };
    let set = m.apply(&layout).expect("a valid layout");
    assert_eq!(m.apply(&layout), Ok(set), "no change");
}

#[test]
fn topic_names_follow_the_rules_of_kafka() {
    let long = "a".repeat(249);
    for name in ["a", "a.b_c-9", "...", long.as_str()] {
        assert!(declare(&mut empty_metadata(), name, 1).is_ok(), "{name:?}");
    }
    let too_long = "a".repeat(250);
    for name in ["", ".", "..", "a b", "ä", "a/b", too_long.as_str()] {
        assert_eq!(
            invalid_field(declare(&mut empty_metadata(), name, 1)).as_deref(),
            Some("topic"),
            "{name:?}"
        );
    }
}

#[test]
fn limits_apply_to_new_topics_and_settings_only() {
    let mut m = empty_metadata();
    *m.topics = (0..TOPICS_MAX)
        .map(|i| (format!("t{i}").as_str().into(), TopicMetadata { id: i as u128, partitions: 1 }))
        .collect();
    assert!(matches!(declare(&mut m, "one-more", 1), Err(MetaError::LimitReached { .. })));
    assert!(declare(&mut m, "t0", 2).is_ok(), "existing topics can grow");
    let settings = |v| [(Setting::SessionTimeout, v)].into();
    let have = [(Setting::SessionTimeout, 20_000)];
    *m.group_configs =
        (0..GROUP_CONFIGS_MAX).map(|i| (format!("g{i}").as_str().into(), have.into())).collect();
    let mut set = |group: &str, v| {
        m.apply(&MetaCommand::SetGroupConfig { group: group.into(), settings: settings(v) })
    };
    assert!(matches!(set("one-more", Some(30_000)), Err(MetaError::LimitReached { .. })));
    let changed = set("g0", Some(30_000)).expect("a group with settings");
    assert_eq!(set("g0", Some(30_000)), Ok(changed), "no change");
    assert_eq!(set("g0", None), Ok(changed + 1));
    assert!(set("one-more", Some(30_000)).is_ok(), "below the limit again");
}

#[test]
fn layouts_have_limits_and_an_empty_layout_is_removed() {
    let mut m = empty_metadata();
    declare(&mut m, "t", 1).expect("declared");
    let mut set = |zones: Vec<Vec<String>>| {
        m.apply(&MetaCommand::SetLayout {
            name: "t".into(),
            layout: Layout {
                zones: zones.into_iter().map(|z| z.into_iter().collect()).collect(),
                weights: Vec::new(),
            },
        })
    };
    let names = |n: usize| (0..n).map(|i| format!("z{i}")).collect::<Vec<_>>();
    let before = set(Vec::new()).expect("an empty layout");
    assert_eq!(
        set(Vec::new()).expect("an empty layout"),
        before,
        "an empty layout changes nothing"
    );
    for (zones, fine) in [
        (names(16), true),
        (names(17), false),
        (vec!["z".repeat(249)], true),
        (vec!["z".repeat(250)], false),
        (vec![String::new()], false),
    ] {
        let r = set(vec![zones]);
        assert_eq!(r.is_ok(), fine, "{r:?}");
    }
    set(Vec::new()).expect("an empty layout");
    assert!(m.layouts.is_empty());
}

#[test]
fn invalid_layout_is_rejected_with_the_name_of_its_field() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let field = |w: &ShardHarness, l: Layout| match w
        .metadata
        .clone()
        .apply(&MetaCommand::SetLayout { name: "t".into(), layout: l })
    {
        Err(MetaError::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    assert_eq!(field(&w, layout(&["a", "b", "c"], &[])), "zones");
    assert_eq!(field(&w, layout(&[], &[1, 0])), "weights");
    assert_eq!(field(&w, layout(&[], &[1, 1, 1])), "weights");
    let unknown = w
        .metadata
        .clone()
        .apply(&MetaCommand::SetLayout { name: "none".into(), layout: Layout::default() });
    assert!(matches!(unknown, Err(MetaError::UnknownTopic { .. })));
    let m = HttpMember::new("a", &["t"]);
    assert!(matches!(
        w.heartbeat(Heartbeat { capacity: Some(1_000_001), ..m.join_request() }),
        Err(GroupError::Invalid { field, .. }) if field == "capacity"
    ));
    assert!(matches!(
        w.heartbeat(Heartbeat { assignor: Some("sticky".into()), ..m.join_request() }),
        Err(GroupError::UnsupportedAssignor { .. })
    ));
}

#[test]
fn layout_is_deleted_with_its_topic() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    w.set_layout("t", layout(&["a"], &[3]));
    w.delete_topic("t");
    assert!(w.metadata.layouts.is_empty());
}

#[test]
fn concurrent_changes_of_two_settings_are_both_kept() {
    let mut m = empty_metadata();
    let set = |s: Setting, v: Option<u64>| MetaCommand::SetGroupConfig {
        group: "g".into(),
        settings: [(s, v)].into(),
    };
    m.apply(&set(Setting::SessionTimeout, Some(9_000))).expect("a valid value");
    m.apply(&set(Setting::HeartbeatInterval, Some(500))).expect("a valid value");
    let c = m.config_of(&"g".into());
    assert_eq!(
        (c.session_timeout_ms, c.heartbeat_interval_ms, c.assignment_interval_ms),
        (9_000, 500, 100)
    );
    let revision = m.revision;
    m.apply(&set(Setting::HeartbeatInterval, Some(500))).expect("an unchanged value is accepted");
    assert_eq!(m.revision, revision, "no change");
    m.apply(&set(Setting::SessionTimeout, None)).expect("a reset to the default");
    m.apply(&set(Setting::HeartbeatInterval, None)).expect("a reset to the default");
    assert!(m.group_configs.is_empty());
}

#[test]
fn setting_out_of_range_is_rejected_with_its_name() {
    for s in Setting::CONSUMER {
        assert_eq!(Setting::named(s.name()), Some(s));
        let (lo, hi) = s.range().into_inner();
        for (v, fine) in [(lo, true), (hi, true), (hi + 1, false)]
            .into_iter()
            .chain(lo.checked_sub(1).map(|v| (v, false)))
        {
            let mut m = empty_metadata();
            // A long session, so that three heartbeat intervals always fit into it.
            let mut settings: std::collections::BTreeMap<Setting, Option<u64>> =
                [(Setting::SessionTimeout, Some(60_000)), (Setting::HeartbeatInterval, Some(200))]
                    .into();
            settings.insert(s, Some(v));
            match m.apply(&MetaCommand::SetGroupConfig { group: "g".into(), settings }) {
                Ok(_) => assert!(fine, "{} = {v}", s.name()),
                Err(MetaError::Invalid { field, detail }) => assert!(
                    !fine
                        && field == s.name()
                        && detail.contains(&v.to_string())
                        && m.group_configs.is_empty(),
                    "{} = {v}: {detail}",
                    s.name()
                ),
                Err(other) => panic!("{other:?}"),
            }
        }
    }
    let mut m = empty_metadata();
    let short = MetaCommand::SetGroupConfig {
        group: "g".into(),
        settings: [(Setting::HeartbeatInterval, Some(5_001))].into(),
    };
    assert!(
        matches!(
            m.apply(&short),
            Err(MetaError::Invalid { detail, .. }) if detail.contains("three heartbeat intervals")
        ),
        "15 s is less than three intervals of 5,001 ms"
    );
}

/// The clock of the new cluster is behind that of the lost one, and its log is empty.
#[test]
fn a_restored_cluster_continues_above_the_counters_of_the_lost_one() {
    let (mut old, mut a, _) = two_stable_members(4);
    old.advance(60_000);
    let (token, epoch) = (old.shard.state().last_token, old.group().epoch);

    let mut new = ShardHarness::new(&[]);
    new.change_metadata(MetaCommand::CreateCluster {
        cluster_id: 5,
        shards: 8,
        floors: CounterFloors::above(token, epoch, new.now.wall_us),
    });
    new.declare("t", 4);
    // The member still knows the revision of its last assignment.
    new.join(&mut a);
    new.settle(&mut [&mut a]);
    assert!(new.group().epoch > epoch + 1_000, "epoch {}", new.group().epoch);
    let tokens: Vec<u64> = new.member("a").assigned.iter().map(|(_, g)| g.token.0).collect();
    assert_eq!(tokens.len(), 4);
    assert!(tokens.iter().all(|t| *t > token + 1_000), "{tokens:?} after {token}");
}

#[test]
fn each_restore_starts_above_all_earlier_ones_whichever_backup_it_uses() {
    const MINUTE: u64 = 60_000_000;
    const START: u64 = 1_800_000_000_000_000;
    // Each digit of `choices` selects one of the backups that exist by then.
    for mut choices in 0..120 {
        let (mut backups, mut highest) = (vec![START], START);
        for restore in 1..=5 {
            let backup = backups[choices % restore];
            choices /= restore;
            let floor = CounterFloors::above(backup, 1, START + restore as u64 * MINUTE).token;
            assert!(floor > highest, "restore {restore} of {backup}: {floor} after {highest}");
            backups.push(floor + 1_000);
            highest = floor + 1_000_000;
        }
    }
    assert!(CounterFloors::above(START, 1, 0).token > START + 1_000 * MINUTE, "a clock at 1970");
}
