//! What deleting a group or a topic takes with it, and what it leaves for a restore.

use super::*;

const SESSION: &str = "consumer.session.timeout.ms";

fn own_settings(operator: &Operator, group: &str) -> Vec<Value> {
    let path = format!("/v1/groups/{group}/settings");
    let list = Client::plain(&operator.http).call(Method::GET, &path).unwrap();
    let list: Value = serde_json::from_str(&list).unwrap();
    let all = list["settings"].as_array().unwrap().iter();
    all.filter(|s| !s["value"].is_null()).map(|s| s["name"].clone()).collect()
}

#[test]
fn a_group_takes_its_settings_along_except_the_session_of_a_skipped_hold() {
    let operator = Operator::start("deletions");
    let configure = format!("group config g --set {SESSION}=30m --set offsets.retention.minutes=9");
    for (has_group, option) in [(true, "--keys"), (true, "--force"), (false, "--keys")] {
        operator.expect(&configure, true, "");
        if has_group {
            operator.expect("keys add g acme", true, "");
            operator.expect("group delete g --yes", false, "--keys");
        }
        operator.expect(&format!("group delete g {option}"), false, "--yes");
        assert_eq!(own_settings(&operator, "g").len(), 2, "a refusal changes nothing");
        operator.expect(&format!("group delete g {option} --yes"), true, "deleted");
        assert_eq!(own_settings(&operator, "g").len(), 0);
    }
    operator.expect("group delete g --yes", false, "does not exist");

    operator.expect("keys add g acme", true, "");
    operator.expect(&configure, true, "");
    operator.join("g", json!({"keys": true}));
    operator.expect("group delete g --force --yes", false, "member");
    operator.expect("member remove g m", true, "");
    operator.expect("group delete g --force --yes", true, &format!("{SESSION} stays"));
    assert_eq!(own_settings(&operator, "g"), [SESSION]);

    operator.expect("backup long", true, "");
    operator.expect("group delete g --yes", true, "deleted the settings of g");
    operator.expect("backup short", true, "");
    operator.expect("restore short --data short.data", true, "The longest session is 15 s");
    let cause = "The group g has the longest session, 600 s";
    operator.expect("restore long --data long.data", true, cause);

    let [http, peer] = addresses();
    let options = format!("--node-id 1 --data long.data --http {http} --peers 1={peer}");
    drop(operator.node);
    let _restored = Node::with_options(&operator.dir, &options);
    eventually("the wait is shown", || {
        let (_, printed) = operator.dir.run(&["health", "--servers", &http], &[]);
        printed.contains("assigns partitions in 5") && printed.contains(cause)
    });
}

#[test]
fn a_script_needs_yes_only_for_a_topic_with_offsets() {
    let operator = Operator::start("topics");
    for topic in ["unused", "read", "committed"] {
        operator.expect(&format!("topic declare {topic} --partitions 1"), true, "");
    }
    operator.expect("offsets reset g --topic committed --to 7 --yes", true, "");
    operator.expect("topic delete committed", false, "--yes");
    operator.join("g", json!({"subscribed_topics": ["read", "committed"]}));
    operator.expect("topic delete committed", false, "--yes");
    operator.expect("offsets list g", true, "committed");
    for line in ["topic delete unused", "topic delete read", "topic delete committed --yes"] {
        operator.expect(line, true, "deleted");
    }
}
