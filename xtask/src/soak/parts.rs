//! What the soak runs. A part is a list of checks, and a check is a shell command.
//!
//! The commands start in the repository's root. `BATON` names the optimized server. The programs
//! beside it and those of the tests' Python environment are on the `PATH`.

use super::needs::Need::{self, *};

pub struct Part {
    pub name: &'static str,
    pub checks: &'static [Check],
}

pub struct Check {
    pub name: &'static str,
    pub what: &'static str,
    pub phase: Phase,
    pub needs: &'static [Need],
    pub full: &'static str,
    /// The command for `--short`, which leaves out the checks that have none.
    pub short: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Keeps all cores busy, and does not depend on real time.
    Compute,
    /// Mostly waits, and so runs beside the checks of other parts.
    Wait,
    /// Measures time or memory, and so needs the machine for itself.
    Alone,
}

impl Phase {
    pub const ALL: [Phase; 3] = [Phase::Compute, Phase::Wait, Phase::Alone];
}

/// The parts that wait longest come first, so that the lanes end at about the same time.
pub const PARTS: &[Part] = &[
    Part { name: "simulations", checks: SIMULATIONS },
    Part { name: "bugs", checks: BUGS },
    Part { name: "kafka-clients", checks: KAFKA_CLIENTS },
    Part { name: "libraries", checks: LIBRARIES },
    Part { name: "kafka-faults", checks: KAFKA_FAULTS },
    Part { name: "gateway", checks: GATEWAY },
    Part { name: "nemesis", checks: NEMESIS },
    Part { name: "operations", checks: OPERATIONS },
    Part { name: "packages", checks: PACKAGES },
    Part { name: "kubernetes", checks: KUBERNETES },
    Part { name: "limits", checks: LIMITS },
    Part { name: "overload", checks: OVERLOAD },
];

const SIMULATIONS: &[Check] = &[
    Check {
        name: "batches",
        what: "every test of the four simulations, optimized",
        phase: Phase::Compute,
        needs: &[Simulator],
        full: "cargo xtask test simulations",
        short: Some("cargo xtask test simulations"),
    },
    Check {
        name: "many-seeds",
        what: "more fixed seeds, rewound disks, node commands, and failing workers",
        phase: Phase::Compute,
        needs: &[Simulator],
        full: "BATON_SEEDS=60 cargo xtask test simulations cluster::runs_break_no_invariant
               BATON_SEEDS=4000 cargo xtask test simulations 'seeds runs_break_no_invariant'
               BATON_ALL_CASES=1 cargo xtask test simulations node_commands
               cargo xtask sim cluster rewinds 0..1000
               cargo xtask sim work --seeds 0..2000
               cargo xtask sim crashes",
        short: None,
    },
    Check {
        name: "seeds",
        what: "ten minutes of seeds that no run has used",
        phase: Phase::Compute,
        needs: &[Simulator],
        full: "cargo xtask sim fresh 10",
        short: Some("cargo xtask sim fresh 1"),
    },
];

const BUGS: &[Check] = &[Check {
    name: "bugs",
    what: "every seeded bug is found",
    phase: Phase::Compute,
    needs: &[],
    full: "cargo xtask bugs run",
    short: Some("cargo xtask bugs sim bugs --bug 3"),
}];

const KAFKA_CLIENTS: &[Check] = &[
    Check {
        name: "clients",
        what: "every Kafka client in every scenario, with two versions of Kafka",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients clients 4.4.0 3.6.2",
        short: Some("baton-kafka-clients clients --step exactly-once"),
    },
    Check {
        name: "timing",
        what: "no Kafka client is slower through Baton",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients timing",
        short: Some("baton-kafka-clients timing --client sarama --step close"),
    },
];

const LIBRARIES: &[Check] = &[
    Check {
        name: "scenarios",
        what: "every scenario with every library, and with frameworks and stores",
        phase: Phase::Wait,
        needs: &[Libraries, Postgres, Kafka],
        full: "cd clients/scenarios
               BATON_SOAK=1 pytest --quiet -ra --numprocesses 3 -m 'not alone'",
        short: Some("cd clients/scenarios; pytest --quiet -ra --numprocesses 3 test_releases.py"),
    },
    Check {
        name: "library-tests",
        what: "the libraries' own tests at full size, and with native Kafka clients",
        phase: Phase::Wait,
        needs: &[Libraries, Postgres, Kafka],
        full: "export BATON_SOAK=1
               (cd clients/typescript; npm run test:types; npm test)
               (cd clients/python; PYTHONPATH=src pytest --quiet -ra)",
        short: None,
    },
    Check {
        name: "compatibility",
        what: "the workers and scenarios of each release, with today's libraries",
        phase: Phase::Wait,
        needs: &[OldWorkers, Postgres, Kafka],
        full: "python clients/scenarios/compatibility.py run",
        short: None,
    },
    Check {
        name: "library-load",
        what: "the scenarios that measure CPU time",
        phase: Phase::Alone,
        needs: &[Libraries],
        full: "cd clients/scenarios; BATON_SOAK=1 pytest --quiet -ra -m alone",
        short: None,
    },
];

const KAFKA_FAULTS: &[Check] = &[
    Check {
        name: "churn",
        what: "no overlap, stall or skip in 530 Kafka groups",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients churn",
        short: Some("baton-kafka-clients churn --fault joins --groups 20 --no-control"),
    },
    Check {
        name: "lost-node",
        what: "Kafka clients commit while a node stays away",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients lost-node",
        short: None,
    },
    Check {
        name: "disconnects",
        what: "Kafka clients keep their partitions if connections close or logins expire",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients disconnects; baton-kafka-clients held",
        short: None,
    },
    Check {
        name: "upstream-cuts",
        what: "each node in turn loses its link to Kafka",
        phase: Phase::Wait,
        needs: &[KafkaClients, Root],
        full: "baton-kafka-clients upstream-cuts",
        short: None,
    },
    Check {
        name: "streams",
        what: "Kafka Streams on an old Kafka, under faults",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients streams",
        short: None,
    },
];

const GATEWAY: &[Check] = &[
    Check {
        name: "comparisons",
        what: "consumers that stop together, and 1,000 groups in a request",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients shutdowns; baton-kafka-clients many-groups",
        short: Some("baton-kafka-clients shutdowns --client 'librdkafka consumer auto'"),
    },
    Check {
        name: "answers",
        what: "edge cases of group requests, as in Kafka",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients answers",
        short: None,
    },
    Check {
        name: "lag",
        what: "lag as in kafka-consumer-groups, and its failures",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients lag",
        short: None,
    },
    Check {
        name: "locks",
        what: "no offset expires under a lock in Kafka",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients locks 3.6.2 4.4.0",
        short: None,
    },
    Check {
        name: "procedures",
        what: "moving Kafka Connect, rolling back, and Kafka's tools",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients procedures",
        short: None,
    },
    Check {
        name: "suites",
        what: "the tests of franz-go and kafka-go",
        phase: Phase::Wait,
        needs: &[KafkaClients],
        full: "baton-kafka-clients suites",
        short: None,
    },
];

const NEMESIS: &[Check] = &[
    Check {
        name: "nodes",
        what: "100 killed nodes, among faults of disks, links and clocks",
        phase: Phase::Wait,
        needs: &[Server],
        full: "nemesis --kills 100",
        short: None,
    },
    Check {
        name: "members",
        what: "faults of workers in Python and Node.js",
        phase: Phase::Wait,
        needs: &[Libraries],
        full: "nemesis --workers languages --kills 20",
        short: None,
    },
    Check {
        name: "warm",
        what: "hand-overs, standbys and takeovers in five languages, under faults",
        phase: Phase::Wait,
        needs: &[Libraries],
        full: "nemesis --workers warm --kills 15",
        short: Some("nemesis --workers warm --kills 1 --turns 10"),
    },
    Check {
        name: "upgrade",
        what: "a rolling upgrade from the last release and a rollback, under load",
        phase: Phase::Wait,
        needs: &[Server, LastRelease],
        full: "nemesis --kills 10 --old $LAST_RELEASE",
        short: Some("nemesis --kills 1 --turns 12 --old $LAST_RELEASE"),
    },
    Check {
        name: "upgrade-keys",
        what: "an upgrade, its rollback and its end lose no lease while keys keep changing",
        phase: Phase::Wait,
        needs: &[Server, Python, LastRelease],
        full: "python chaos-tests/soak/upgrade_keys.py",
        short: None,
    },
    Check {
        name: "old-peer",
        what: "nodes exit beside a release that is too old",
        phase: Phase::Wait,
        needs: &[Server, Python, OldRelease],
        full: "python chaos-tests/soak/old_peer.py",
        short: None,
    },
    Check {
        name: "stress",
        what: "`baton stress` raises no false alarm, even on busy cores",
        phase: Phase::Alone,
        needs: &[Server],
        full: "cargo xtask test stress",
        short: None,
    },
];

const OPERATIONS: &[Check] = &[
    Check {
        name: "runbook",
        what: "failures that docs/operations/runbook.md repairs",
        phase: Phase::Wait,
        needs: &[KafkaClients, Python],
        full: "python chaos-tests/runbook/drill.py",
        short: Some("python chaos-tests/runbook/drill.py NodeDown NoQuorum panic"),
    },
    Check {
        name: "alerts",
        what: "every alert in Prometheus",
        phase: Phase::Wait,
        needs: &[Server, Python],
        full: "python chaos-tests/soak/alerts.py",
        short: None,
    },
    Check {
        name: "balancers",
        what: "every command through nginx and HAProxy",
        phase: Phase::Wait,
        needs: &[Server, Python],
        full: "python chaos-tests/soak/balancers.py",
        short: None,
    },
    Check {
        name: "dns",
        what: "nodes restart and move without DNS",
        phase: Phase::Wait,
        needs: &[Server, Python],
        full: "python chaos-tests/soak/names.py",
        short: Some("python chaos-tests/soak/names.py refused"),
    },
    Check {
        name: "views",
        what: "no cursor misses a record, and no table has endless lines",
        phase: Phase::Wait,
        needs: &[Server, Python],
        full: "python chaos-tests/soak/views.py",
        short: None,
    },
    Check {
        name: "copy",
        what: "1 GiB of state over 20 Mbit/s to a new node",
        phase: Phase::Wait,
        needs: &[Server],
        full: "target/soak/bin/examples/copy --mib 1024 --mbit 20 --dir target",
        short: Some("target/soak/bin/examples/copy --mib 16 --mbit 20 --dir target"),
    },
];

const PACKAGES: &[Check] = &[
    Check {
        name: "platforms",
        what: "macOS and Windows pass the compiler",
        phase: Phase::Compute,
        needs: &[],
        full: "cargo xtask test platforms",
        short: None,
    },
    Check {
        name: "installs",
        what: "each package starts in a fresh root",
        phase: Phase::Wait,
        needs: &[Root, Packages],
        full: "cargo xtask test packages",
        short: Some("cargo xtask test packages"),
    },
];

const KUBERNETES: &[Check] = &[Check {
    name: "kubernetes",
    what: "the manual's procedures on the cluster in BATON_KUBECONFIG",
    phase: Phase::Wait,
    needs: &[Kubeconfig, Packages, LastRelease],
    full: "cargo xtask test kubernetes",
    short: Some("cargo xtask test kubernetes"),
}];

const LIMITS: &[Check] = &[
    Check {
        name: "steps",
        what: "no shard step exceeds a tenth of the leader lease",
        phase: Phase::Alone,
        needs: &[Server, ProcessTests],
        full: "BATON_SOAK=1 cargo test -p baton-process-tests --test processes steps::",
        short: None,
    },
    Check {
        name: "memory",
        what: "no operation exhausts a node of 1 GiB",
        phase: Phase::Alone,
        needs: &[Server, Python],
        full: "python chaos-tests/soak/exhaust.py",
        short: Some("python chaos-tests/soak/exhaust.py metadata"),
    },
    Check {
        name: "readers",
        what: "no read exhausts a node or delays others",
        phase: Phase::Alone,
        needs: &[KafkaClients, Python],
        full: "python chaos-tests/soak/readers.py",
        short: Some("python chaos-tests/soak/readers.py --small"),
    },
    Check {
        name: "age",
        what: "memory and disk level off over a year of use",
        phase: Phase::Alone,
        needs: &[Python, Kafka],
        full: "python chaos-tests/soak/age.py",
        short: None,
    },
];

const OVERLOAD: &[Check] = &[
    Check {
        name: "shortage",
        what: "workers survive a lack of CPU time",
        phase: Phase::Alone,
        needs: &[Root, KafkaClients, Libraries],
        full: "python chaos-tests/soak/overload.py",
        short: Some("python chaos-tests/soak/overload.py python-tls"),
    },
    Check {
        name: "floods",
        what: "pauses and floods cost quiet groups nothing",
        phase: Phase::Alone,
        needs: &[Root, KafkaClients, Python],
        full: "python chaos-tests/soak/floods.py",
        short: Some("python chaos-tests/soak/floods.py pauses large-commits"),
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_short_run_has_a_case_of_every_part() {
        for part in PARTS {
            assert!(part.checks.iter().any(|check| check.short.is_some()), "{}", part.name);
        }
    }

    #[test]
    fn a_name_selects_one_part_or_one_check() {
        let mut names = BTreeSet::new();
        for part in PARTS {
            assert!(names.insert(part.name), "{}", part.name);
            // A part's only check may have its name.
            for check in part.checks.iter().filter(|c| part.checks.len() > 1 || c.name != part.name)
            {
                assert!(names.insert(check.name), "{}", check.name);
            }
        }
    }

    #[test]
    fn every_script_that_a_check_names_exists() {
        let checks = PARTS.iter().flat_map(|part| part.checks);
        let commands = checks.flat_map(|check| [check.full].into_iter().chain(check.short));
        let words = commands.flat_map(str::split_whitespace);
        let scripts: Vec<_> = words.filter(|w| w.ends_with(".py") && w.contains('/')).collect();
        assert!(!scripts.is_empty());
        for script in scripts {
            assert!(baton_testkit::workspace_root().join(script).is_file(), "{script}");
        }
    }
}
