//! Limits the length of the manual, so that an addition has to pay for itself.

/// The most that the limits of all pages may add up to.
const TOTAL_WORDS: usize = 73_000;

/// The pages that programs write, which have no limit.
const GENERATED: &[&str] = &[
    "docs/kafka/clients.md",
    "docs/reference/commands.md",
    "docs/reference/errors.md",
    "docs/reference/http.md",
    "docs/reference/metrics.md",
    "docs/reference/settings.md",
];

/// The most words that each hand-written page may have, as `wc -w` counts them.
pub const LIMITS: &[(&str, usize)] = &[
    ("CHANGELOG.md", 2_650),
    ("CONTRIBUTING.md", 915),
    ("README.md", 1_060),
    ("docs/README.md", 290),
    ("docs/concepts/README.md", 675),
    ("docs/concepts/guarantees.md", 1_683),
    ("docs/concepts/outages.md", 1_220),
    ("docs/getting-started/first-worker.md", 540),
    ("docs/getting-started/install.md", 410),
    ("docs/getting-started/rebalance.md", 336),
    ("docs/internals/adr/001-log-not-in-sled.md", 265),
    ("docs/internals/adr/002-openraft.md", 395),
    ("docs/internals/adr/003-mimalloc.md", 195),
    ("docs/internals/adr/004-messagepack.md", 140),
    ("docs/internals/adr/005-dashboard.md", 195),
    ("docs/internals/adr/006-three-replicas.md", 445),
    ("docs/internals/adr/007-verdict.md", 85),
    ("docs/internals/architecture.md", 2_715),
    ("docs/internals/assignors.md", 1_030),
    ("docs/internals/dashboard.md", 150),
    ("docs/internals/invariants.md", 1_320),
    ("docs/internals/safety.md", 11_380),
    ("docs/internals/storage.md", 1_080),
    ("docs/internals/testing.md", 1_655),
    ("docs/kafka/addresses.md", 640),
    ("docs/kafka/authentication.md", 775),
    ("docs/kafka/connect.md", 626),
    ("docs/kafka/gateway.md", 1_390),
    ("docs/kafka/groups.md", 875),
    ("docs/kafka/lag.md", 429),
    ("docs/kafka/limits.md", 660),
    ("docs/kafka/load.md", 420),
    ("docs/kafka/migrate.md", 595),
    ("docs/kafka/quick-start.md", 330),
    ("docs/operations/backup.md", 435),
    ("docs/operations/checklist.md", 485),
    ("docs/operations/configuration.md", 880),
    ("docs/operations/dashboard.md", 350),
    ("docs/operations/deploy.md", 1_215),
    ("docs/operations/events.md", 325),
    ("docs/operations/groups.md", 330),
    ("docs/operations/kubernetes.md", 1_505),
    ("docs/operations/monitoring.md", 270),
    ("docs/operations/nodes.md", 570),
    ("docs/operations/runbook.md", 4_490),
    ("docs/operations/scaling.md", 690),
    ("docs/operations/security.md", 1_535),
    ("docs/operations/storage.md", 540),
    ("docs/operations/stress.md", 565),
    ("docs/operations/upgrade.md", 540),
    ("docs/reference/README.md", 15),
    ("docs/reference/glossary.md", 665),
    ("docs/reference/performance.md", 2_146),
    ("docs/reference/protocol.md", 3_900),
    ("docs/workers/assignors.md", 795),
    ("docs/workers/failures.md", 1_360),
    ("docs/workers/fences.md", 1_075),
    ("docs/workers/frameworks.md", 580),
    ("docs/workers/guide.md", 725),
    ("docs/workers/kafka-records.md", 565),
    ("docs/workers/keys.md", 1_110),
    ("docs/workers/libraries.md", 1_405),
    ("docs/workers/load.md", 895),
    ("docs/workers/routing.md", 1_620),
    ("docs/workers/run.md", 1_670),
    ("docs/workers/takeover.md", 550),
    ("docs/workers/values-and-pools.md", 650),
    ("docs/workers/warm-handover.md", 980),
];

/// Whether a file is a hand-written page of the manual.
pub fn is_page(name: &str) -> bool {
    let is_in_manual = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"].contains(&name)
        || name.starts_with("docs/") && name.ends_with(".md");
    is_in_manual && !GENERATED.contains(&name)
}

pub fn count(text: &str) -> usize {
    text.split_whitespace().count()
}

/// Compares the word counts of all pages with the limits, and describes each violation.
pub fn violations(pages: &[(&str, usize)], limits: &[(&str, usize)]) -> Vec<String> {
    let table = file!();
    let mut found = Vec::new();
    for (name, words) in pages {
        match limits.iter().find(|(page, _)| page == name) {
            None => found.push(format!("{name}: add a word limit to {table}")),
            Some((_, limit)) if words > limit => found.push(format!(
                "{name}: {words} words, at most {limit}. Shorten it, or take the words from \
                 another page's limit in {table}"
            )),
            Some(_) => {}
        }
    }
    for (name, _) in limits {
        if !pages.iter().any(|(page, _)| page == name) {
            found.push(format!("{table}: remove the limit of {name}, which is not a page"));
        }
    }
    let total: usize = limits.iter().map(|(_, limit)| limit).sum();
    if total > TOTAL_WORDS {
        found.push(format!("{table}: the limits add up to {total} words, at most {TOTAL_WORDS}"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_reports(pages: &[(&str, usize)], limits: &[(&str, usize)], expected: &str) {
        let found = violations(pages, limits);
        assert!(matches!(&found[..], [only] if only.contains(expected)), "{found:?}");
    }

    #[test]
    fn a_page_may_reach_its_limit_but_not_exceed_it() {
        let pages = [("a.md", count("# One\n\n| two\n"))];
        assert_eq!(violations(&pages, &[("a.md", 4)]), [""; 0]);
        assert_reports(&pages, &[("a.md", 3)], "a.md: 4 words, at most 3");
    }

    #[test]
    fn pages_and_limits_must_match() {
        assert_reports(&[("a.md", 1)], &[], "a.md: add a word limit");
        assert_reports(&[], &[("a.md", 1)], "remove the limit of a.md");
    }

    #[test]
    fn the_total_of_the_limits_is_limited() {
        let pages = [("a.md", 1), ("b.md", 1)];
        assert_eq!(violations(&pages, &[("a.md", TOTAL_WORDS - 1), ("b.md", 1)]), [""; 0]);
        assert_reports(&pages, &[("a.md", TOTAL_WORDS), ("b.md", 1)], "the limits add up to");
    }

    #[test]
    fn only_the_hand_written_manual_counts() {
        let folder = "docs";
        assert!(is_page("README.md") && is_page(&format!("{folder}/new/page.md")));
        assert!(!is_page(GENERATED[0]) && !is_page("clients/go/README.md"));
        assert!(!is_page(&format!("{folder}/examples/jobs.py")));
    }
}
