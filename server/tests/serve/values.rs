//! An operator loads keys with values and pools from a file, and restores a backup of them.

use super::*;

#[test]
fn a_list_sets_values_pools_and_weights_which_survive_a_removal_and_a_restore() {
    let (old, new) = (Dir::new("values"), Dir::new("values-restored"));
    let (node, http) = Node::single(&old);
    let baton = |http: &str, line: &str| {
        old.run(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", http)])
    };
    let expect = |line: &str, succeeds: bool, text: &str| {
        let (done, printed) = baton(&http, line);
        assert!(done == succeeds && printed.contains(text), "{line}: {printed}");
    };
    expect("keys add g acme bolt", true, "added 2 keys");
    let csv = "name,url,region,size\nacme,\"https://a/?x=1,2\",eu,3\nbolt,https://b,,\n";
    fs::write(old.path("list"), csv).unwrap();
    let set = "keys set g list --column name --value-column url --pool-column region \
               --weight-column size";
    expect(&format!("{set} --dry-run"), false, "would change the pool of 1 key: acme");
    expect(&format!("{set} --dry-run --force"), true, "would change the pool of 1 key: acme");
    expect(set, false, "--force");
    expect(&format!("{set} --force"), true, "changed the value of 2 keys: acme, bolt");
    expect(set, true, "no change");
    expect("keys set g list --column name", true, "no change");
    expect("keys add g bolt --pool a/b", false, "pool");
    let listed = baton(&http, "keys list g -o json").1;

    expect("keys remove g acme", true, "removed 1 key");
    expect("keys add g acme", true, "added 1 key");
    expect("keys list g", true, "https://a/?x=1,2");
    let acme: Value =
        serde_json::from_str(&baton(&http, "keys describe g acme -o json").1).unwrap();
    assert_eq!(
        json!([acme["value"], acme["pool"], acme["weight"]]),
        json!(["https://a/?x=1,2", "eu", 3])
    );
    expect("backup saved", true, "");
    let saved = std::fs::read_to_string(old.path("saved")).unwrap();
    assert!(saved.starts_with(r#"{"backup":{"format":2,"#), "0.8 would drop the values: {saved}");

    let join = json!({"incarnation": "1".repeat(32), "member_epoch": 0, "keys": true});
    let path = "/v1/groups/g/members/m/heartbeat";
    let joined = Client::plain(&http).send(Method::POST, path, &join).unwrap();
    assert!(joined.contains(r#""value":"https://b""#) && !joined.contains("acme"), "{joined}");
    expect("group why g", false, "Pools without members: eu (1 key)");

    drop(node);
    assert!(new.run(&["restore", &old.path("saved"), "--data", "d1"], &[]).0);
    let (_node, http) = Node::single(&new);
    assert_eq!(baton(&http, "keys list g -o json").1, listed);
}
