use super::*;
use baton_api_types::NextFeatureLevel;

fn cluster(alive: [bool; 3]) -> ClusterView {
    let nodes = alive
        .iter()
        .zip(1..)
        .map(|(alive, id)| NodeView {
            node_id: id,
            http: Some(format!("127.0.0.1:760{id}")),
            alive: *alive,
            voter: true,
            ..NodeView::default()
        })
        .collect();
    let quorum = alive.iter().filter(|alive| **alive).count() > 1;
    let leader = quorum.then_some(1);
    let shard = ShardView { quorum, leader, voters: vec![1, 2, 3], ..ShardView::default() };
    ClusterView {
        node_id: 1,
        nodes,
        meta: shard.clone(),
        shards: vec![shard],
        spare_nodes: quorum.then_some(u64::from(alive == [true; 3])),
        ..ClusterView::default()
    }
}

#[test]
fn the_cluster_says_whether_another_node_can_fail() {
    let text = |alive| describe(&cluster(alive));
    assert!(text([true; 3]).contains("can fail: yes"));
    assert!(text([true; 3]).contains("1 shard   1 shard"), "{}", text([true; 3]));
    let two = text([true, true, false]);
    assert!(two.contains("can fail: NO") && two.contains("DEAD"), "{two}");
    let lost = text([true, false, false]);
    assert!(lost.contains("NO QUORUM: requests fail. Start the dead nodes (2, 3)"));
    assert_eq!(exit(&cluster([true; 3])), Exit::Success);
    assert_eq!(exit(&cluster([true, true, false])), Exit::Unhealthy);
    assert_eq!(exit(&cluster([true, false, false])), Exit::NoQuorum);
}

#[test]
fn an_interrupted_addition_must_be_repeated() {
    let mut c = ClusterView { spare_nodes: Some(0), ..cluster([true; 3]) };
    c.nodes[2].voter = false;
    c.nodes[2].peer = "n3:7700".into();
    let text = describe(&c);
    assert!(text.contains("`baton node add n3:7700`") && !text.contains("wait"), "{text}");
}

#[test]
fn a_nearly_full_state_budget_is_reported() {
    let text = |used_mib: u64| {
        let state_budget = Some(Usage { used_bytes: used_mib << 20, total_bytes: 128 << 20 });
        describe(&ClusterView { state_budget, ..cluster([true; 3]) })
    };
    assert!(!text(100).contains("budget"), "{}", text(100));
    assert!(text(127).contains("The state budget of 128 MiB is 99 % full"), "{}", text(127));
}

#[test]
fn the_answer_of_the_server_comes_first() {
    let mut c = ClusterView { spare_nodes: Some(0), ..cluster([true; 3]) };
    assert!(describe(&c).contains("can fail: NO. Some shards"), "{}", describe(&c));
    c.next_feature_level = Some(NextFeatureLevel { level: 4, begins_at_ms: 1_800_000_000_000 });
    let text = describe(&c);
    for part in ["be rolled back until 2027-01-15", "`baton upgrade finish`"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    c.node_id = 4;
    assert!(describe(&c).contains("Node 4 was REMOVED"));
    assert_eq!(exit(&c), Exit::Unhealthy);
}

#[test]
fn the_name_and_the_versions_are_shown() {
    let mut c = ClusterView { name: Some("prod".into()), ..cluster([true; 3]) };
    (c.nodes[0].cluster_name, c.nodes[0].version) = (c.name.clone(), Some("0.3.0".into()));
    let text = describe(&c);
    assert!(text.starts_with("cluster prod (") && text.contains(" 0.3.0\n"), "{text}");
    assert!(!text.contains("--cluster-name"), "a node without a name is no conflict");
    c.nodes[2].cluster_name = Some("test".into());
    assert!(describe(&c).contains("Node 3 calls the cluster test"));
}

#[test]
fn stalls_and_wrong_clocks_are_named() {
    let mut c = cluster([true; 3]);
    c.nodes[0].clock_offset_ms = Some(-9_400);
    c.nodes[1].clock_offset_ms = Some(900);
    assert!(describe(&c).contains("The clock of node 1 is 9 s behind the others"));
    assert!(!describe(&c).contains("clock of node 2"));
    assert_eq!(exit(&c), Exit::Success);
    c.nodes[2].stall = Some("its disk".into());
    assert!(describe(&c).contains("STALLED") && describe(&c).contains("3 is stalled: its disk"));
    assert_eq!(exit(&c), Exit::Unhealthy);
}

#[test]
fn problems_of_the_upstream_are_listed() {
    let mut c = cluster([true; 3]);
    assert_eq!(problems_text(&c), None);
    let problem = |group: Option<&str>, text: &str| ClusterProblem {
        group: group.map(String::from),
        text: text.into(),
        topics: Vec::new(),
    };
    c.problems = vec![problem(None, "quotas are low"), problem(Some("billing"), "not locked")];
    let text = "Needs attention:\n  quotas are low\n  billing: not locked";
    assert_eq!(problems_text(&c).as_deref(), Some(text));
}

#[test]
fn lost_shards_are_named() {
    let mut c = cluster([true; 3]);
    c.shards = (0..5).map(|shard| ShardView { shard, ..c.shards[0].clone() }).collect();
    assert_eq!(lost_quorum(&c), None);
    for shard in [1, 2, 4] {
        c.shards[shard].quorum = false;
    }
    let text = lost_quorum(&c).expect("three shards have no quorum");
    assert!(text.contains("for the groups of shards 1-2, 4 fail. Wait for"), "{text}");
    c.meta.leader = None;
    let text = lost_quorum(&c).expect("topics cannot change");
    assert!(text.contains("shards 1-2, 4 fail, and changes to topics"), "{text}");
}

#[test]
fn the_cluster_says_whether_a_zone_can_fail() {
    let text = |zone_can_fail, advice: Option<&str>| {
        let zone_advice = advice.map(String::from);
        let mut c = ClusterView { zone_can_fail, zone_advice, ..cluster([true; 3]) };
        c.nodes[0].zone = zone_can_fail.map(|_| "east\u{1b}[2J".into());
        assert_eq!(exit(&c), Exit::Success);
        describe(&c)
    };
    assert!(!text(None, None).to_lowercase().contains("zone"));
    assert!(text(None, Some("Set it.")).contains("A zone can fail: unknown. Set it."));
    assert!(text(Some(false), Some("Wait.")).contains("A zone can fail: NO. Wait."));
    let yes = text(Some(true), None);
    assert!(yes.contains("A zone can fail: yes") && yes.contains("ZONE"), "{yes}");
    assert!(yes.contains("east") && !yes.contains('\u{1b}'), "{yes}");
}

#[test]
fn a_stuck_move_is_named() {
    let mut cluster = cluster([true; 3]);
    assert!(!describe(&cluster).contains("stuck"));
    cluster.shards[0].stuck_targets = vec![3];
    assert!(describe(&cluster).contains("Copying shard 0 to node 3 is stuck"));
}
