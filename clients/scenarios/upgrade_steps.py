"""The changelog's upgrade steps, as edits to the tests and workers of earlier releases."""

import sys
from pathlib import Path


def find_rust_guard(partition: int | str) -> tuple[str, str]:
    is_wanted = f'*g.partition() == baton_client::Partition::new("t", {partition})'
    found = f"member.assignment().into_iter().find(|g| {is_wanted})"
    return f'member.guard("t", {partition})', found


def find_rust_key_guard(key: str) -> tuple[str, str]:
    found = f'member.assignment().into_iter().find(|g| g.key() == Some("{key}"))'
    return f'member.key_guard("{key}")', found


# For each release and each file in `clients/`, pairs of an exact text and its replacement.
REPLACEMENTS: dict[str, dict[str, list[tuple[str, str]]]] = {
    "0.8.0": {
        # The libraries require Go 1.27 and Java 25.
        "go/go.mod": [("go 1.22", "go 1.27")],
        "java/pom.xml": [
            ("<maven.compiler.release>17", "<maven.compiler.release>25"),
            # Earlier versions of these plugins predate Java 25.
            ("<version>3.13.0", "<version>3.16.0"),
            ("<version>3.5.2", "<version>3.7.0"),
        ],
        "scenarios/workers/go/go.mod": [("go 1.22", "go 1.27")],
        # Python 3.15 warns about event loop policies, and the test expects an empty log.
        "scenarios/test_python_programs.py": [
            (
                "import asyncio, uvloop;",
                "import asyncio, uvloop, warnings;"
                " warnings.filterwarnings('ignore', '.*set_event_loop_policy');",
            ),
        ],
        # A member has no guard lookups since 0.9.0. The list of guards and `owns` replace them.
        "go/member_test.go": [
            (
                "second.Guard(old.Key()).Token() <= old.Token()",
                "!slices.ContainsFunc(second.Guards(), func(g *Guard) bool {"
                " return g.Key() == old.Key() && g.Token() > old.Token() })",
            ),
            ('member.Guard("acme") != nil', 'member.Owns("acme")'),
        ],
        "go/serve_test.go": [("member.Guard(key) != nil", "member.Owns(key)")],
        "rust/examples/scenario.rs": [
            (
                'member.guard(&topic, KeyHash::Murmur2.partition(b"acme", 1)).is_some()',
                "member.assignment().iter().map(Guard::partition).any(|p|"
                ' p.topic == topic && p.partition == KeyHash::Murmur2.partition(b"acme", 1))',
            ),
        ],
        "rust/tests/client/listener_failures.rs": [find_rust_guard(0)],
        "rust/tests/client/member.rs": [find_rust_guard(0), find_rust_guard("number")],
        "rust/tests/client/work.rs": [
            find_rust_guard(0),
            find_rust_guard(1),
            find_rust_key_guard("t:1"),
            find_rust_key_guard("c/100%"),
        ],
        "scenarios/workers/go/main.go": [
            ('\t"strconv"\n', '\t"slices"\n\t"strconv"\n'),
            (
                'member.GuardOf(os.Getenv("TOPIC"), baton.Murmur2.Partition("acme", 1)) == nil',
                "!slices.ContainsFunc(member.Guards(), func(g *baton.Guard) bool {"
                ' return g.Topic() == os.Getenv("TOPIC") &&'
                ' g.Partition() == baton.Murmur2.Partition("acme", 1) })',
            ),
        ],
        "scenarios/workers/java/Calls.java": [
            ('member.guard("any").isPresent()', 'member.owns("any")'),
        ],
        "scenarios/workers/java/Worker.java": [
            (
                'member.guard(System.getenv("TOPIC"), Hash.MURMUR2.partition("acme", 1))',
                'member.guards().stream().filter(g -> System.getenv("TOPIC").equals(g.topic())'
                ' && g.partition() == Hash.MURMUR2.partition("acme", 1)).findAny()',
            ),
        ],
        "scenarios/workers/worker.mjs": [
            (
                "member.guardOf(env.TOPIC, partitionOf('acme', 1))",
                "member.guards.some((g) =>"
                " g.topic === env.TOPIC && g.partition === partitionOf('acme', 1))",
            ),
        ],
        "scenarios/workers/worker.py": [
            (
                'member.guard_of(os.environ["TOPIC"], baton.partition_of("acme", 1))',
                "{(g.topic, g.partition): g for g in member.guards}"
                '.get((os.environ["TOPIC"], baton.partition_of("acme", 1)))',
            ),
        ],
    },
}


def apply_upgrade_steps(release: str, tree: Path) -> None:
    """Replaces every occurrence of each text in the release's checkout. Exits if one is missing."""
    for name, replacements in REPLACEMENTS.get(release, {}).items():
        path = tree / "clients" / name
        text = path.read_text(encoding="utf-8")
        for old, new in replacements:
            if old not in text:
                sys.exit(f"clients/{name} of {release} lacks {old!r}; correct upgrade_steps.py")
            text = text.replace(old, new)
        path.write_text(text, encoding="utf-8")
