//! Follows the manual's rebalance with curl, and compares the output that it shows.

use super::*;

const PAGE: &str = include_str!("../../../docs/getting-started/rebalance.md");
const END_OF_STEP: &str = "end-of-step";

/// `…` stands for any text, and columns may have other widths.
fn is_shown_as(printed: &str, shown: &str) -> bool {
    let parts: Vec<String> = shown.replace(' ', "").split('…').map(regex::escape).collect();
    let pattern = regex::Regex::new(&format!("(?m)^{}$", parts.join(".*"))).unwrap();
    pattern.is_match(&printed.replace(' ', ""))
}

#[test]
fn c1_stops_the_partition_before_c3_starts_it() {
    if launcher::command("curl").arg("--version").output().is_err() {
        return baton_testkit::skip("the walkthrough needs curl").unwrap();
    }
    let dir = Dir::new("walkthrough");
    let (_node, http) = Node::single(&dir);
    // A busy machine can cause a 503.
    let mut script =
        "baton() { \"$PROGRAM\" \"$@\"; }\ncurl() { command curl --retry 5 \"$@\"; }\n".to_string();
    let mut outputs = Vec::new();
    for block in PAGE.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("sh", commands) => script += &commands.replace("127.0.0.1:7600", &http),
            (_, shown) => {
                script += &format!("echo {END_OF_STEP}\n");
                outputs.push(shown);
            }
        }
    }
    let mut shell = launcher::command("sh");
    shell.args(["-ec", &script]).current_dir(&*dir.0).env("PROGRAM", launcher::baton_path());
    let result = output(shell.env("BATON_SERVERS", &http).env("no_proxy", "*"));
    assert!(result.status.success() && !outputs.is_empty(), "{result:?}");
    for (printed, shown) in String::from_utf8_lossy(&result.stdout).split(END_OF_STEP).zip(outputs)
    {
        for line in shown.lines() {
            assert!(is_shown_as(printed, line), "the page shows:\n{line}\nprinted:\n{printed}");
        }
    }
}
