//! Tests that the runbook, its drills and the alerts name the same sections.

use std::{collections::BTreeSet, fs, path::Path};

fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    fs::read_to_string(&path).expect(file)
}

/// The drills check this too, but only `cargo xtask soak` runs them.
#[test]
fn the_drills_name_each_section_of_the_runbook() {
    let modules = ["drill", "credentials", "process", "recovery", "resources", "tenants"];
    let drills = modules.map(|name| read(&format!("chaos-tests/runbook/{name}.py"))).concat();
    let page = read("docs/operations/runbook.md");
    for section in page.lines().filter_map(|line| line.strip_prefix("## ")) {
        assert!(drills.contains(&format!("{section:?}")), "{section} has no drill");
    }
}

#[test]
fn each_alert_has_a_section_in_the_runbook() {
    let (rules, page) = (read("deploy/alerts.yml"), read("docs/operations/runbook.md"));
    let after = |text: &str, start: &str| -> BTreeSet<String> {
        let names = text.lines().filter_map(|line| line.trim().strip_prefix(start));
        names.map(|name| name.trim().trim_matches('"').to_string()).collect()
    };
    let alerts = after(&rules, "- alert:");
    let sections = after(&page, "## ");
    assert!(!alerts.is_empty(), "no alert was found");
    let missing: Vec<_> = alerts.difference(&sections).collect();
    assert!(missing.is_empty(), "docs/operations/runbook.md has no section for {missing:?}");
    let old = sections.iter().filter(|name| name.starts_with("Baton") && !name.contains(' '));
    let old: Vec<_> = old.filter(|name| !alerts.contains(*name)).collect();
    assert!(old.is_empty(), "no alert has the name of the section {old:?}");
    // The rules may name the section of each alert.
    for section in after(&rules, "runbook_url:") {
        let anchor = section.rsplit_once("runbook.md#").map_or("", |(_, anchor)| anchor);
        let is_known = alerts.iter().any(|name| name.to_lowercase() == anchor);
        assert!(is_known, "{section:?} is no section for an alert");
    }
}
