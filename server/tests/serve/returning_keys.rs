//! A removed key is added again through the commands and the HTTP API. The core's tests cover every
//! state of its predecessor, and the libraries' scenarios cover the other interfaces.

use super::*;

const OLD: &str = "offset 7, weight 3, pool eu, value old";

/// The group has bolt. Its removed key acme is still owned. Returns the path of the owner's leave.
fn remove_running_key(operator: &Operator, group: &str) -> String {
    operator.expect(&format!("keys add {group} bolt"), true, "");
    operator.expect(&format!("keys add {group} acme --value old --pool eu --weight 3"), true, "");
    operator.expect(&format!("offsets reset {group} --key acme --to 7 --yes"), true, "");
    let leave = operator.join(group, json!({"keys": true, "pools": ["eu"]}));
    operator.expect(&format!("keys remove {group} acme"), true, "");
    leave
}

fn details(operator: &Operator, group: &str) -> Value {
    let printed = operator.expect(&format!("keys describe {group} acme -o json"), true, "");
    let key: Value = serde_json::from_str(&printed).unwrap();
    json!([key["offset"], key["value"], key["pool"], key["weight"]])
}

#[test]
fn a_fresh_start_waits_for_the_old_owner_and_says_so() {
    let operator = Operator::start("fresh");
    let client = Client::plain(&operator.http);
    fs::write(operator.dir.path("list"), "acme\nbolt\n").unwrap();
    for (group, command) in [("a", "keys add a acme"), ("b", "keys set b list")] {
        let leave = remove_running_key(&operator, group);
        let path = format!("/v1/groups/{group}/keys?restore=false");
        for (method, body) in [
            (Method::PATCH, json!({"add": [{"key": "acme"}]})),
            (Method::PUT, json!({"keys": ["acme", "bolt"]})),
        ] {
            let refusal = client.send(method, &path, &body).unwrap_err();
            assert!(refusal.contains("KEY_NOT_RELEASED"), "{refusal}");
        }
        let fresh = format!("{command} --restore=false");
        operator.expect(&format!("{fresh} --dry-run"), true, OLD);
        let mut waiting =
            Process::start(&mut operator.command(&fresh), &operator.dir.0.join(group));
        waiting.wait_for_line("waiting to start fresh: m has not released", PATIENCE);
        client.call(Method::DELETE, &leave).unwrap();
        waiting.wait_for_success();
        assert_eq!(details(&operator, group), json!([null, null, null, 1]));

        operator.expect(&format!("offsets reset {group} --key acme --to 8 --yes"), true, "");
        operator.expect(&fresh, true, "no change");
        assert_eq!(details(&operator, group), json!([8, null, null, 1]));
    }
}

#[test]
fn a_restored_key_is_shown_and_needs_force_for_another_value() {
    let operator = Operator::start("restored");
    fs::write(operator.dir.path("list"), r#"[{"key": "acme", "value": "new"}, "bolt"]"#).unwrap();
    for (group, is_released) in [("owned", false), ("released", true)] {
        let leave = remove_running_key(&operator, group);
        if is_released {
            Client::plain(&operator.http).call(Method::DELETE, &leave).unwrap();
        }
        let listed = operator.expect(&format!("keys list {group} --removed"), true, "VALUE");
        assert!(listed.contains(" eu ") && listed.contains(" old "), "{listed}");
        let add = format!("keys add {group} acme");
        for line in [format!("{add} --value new"), format!("keys set {group} list")] {
            let refusal = operator.expect(&line, false, "the removed key \"acme\"");
            let advice = ["keys add", "--force", "--restore=false"];
            assert!(advice.iter().all(|words| refusal.contains(words)), "{refusal}");
        }
        operator.expect(&format!("{add} --dry-run"), true, OLD);
        operator.expect(&format!("{add} --value new --force"), true, "weight 3, pool eu)");
        assert_eq!(details(&operator, group), json!([7, "new", "eu", 3]));
    }
}
