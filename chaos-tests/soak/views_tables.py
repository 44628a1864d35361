"""Runs every command that prints a table against very large groups with the oddest names."""

import re
import secrets
import subprocess
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from age_groups import LONG_SESSION_MS, Client, for_each
from cluster import BATON, PATIENCE, ROOT, Cluster, clean_environment

NAME_BYTES = 249
# A line may have several names, and escapes make each much longer.
LINE_MAX = 8_000
# Reverses the text that follows it, so the commands must print it as an escape.
RIGHT_TO_LEFT = "\u202e"
ESCAPE = "\x1b"
# Takes two columns of a terminal.
WIDE = "注"
SUCCESS, STUCK = 0, 3

WITHOUT_TABLE = {
    "certificate ca",
    "certificate client",
    "certificate node",
    "completion",
    "config check",
    "dev",
    "group repair",
    "group watch",
    "node add",
    "node drain",
    "node remove",
    "node replace",
    "restore",
    "run",
    "serve",
    "stress",
    "token create",
    "upgrade finish",
    "worker",
}


def pad_name(start: str, filler: str = "x") -> str:
    """The longest name that the limit allows."""
    return start + filler * ((NAME_BYTES - len(start.encode())) // len(filler.encode()))


# Groups with many topics, keys and members, and one with only offsets.
TOPIC_GROUP = pad_name("topics", RIGHT_TO_LEFT)
KEY_GROUP = pad_name("keys", WIDE)
MEMBER_GROUP = "members"
IDLE_GROUP = "idle"
ODD_MEMBER, LONG_MEMBER = pad_name("odd", RIGHT_TO_LEFT), pad_name("long")
RACK, REASON = pad_name("rack"), pad_name("reason")
TOPICS = [pad_name(f"t{n:04}") for n in range(400)]
KEYS = [pad_name(f"k{n:06}", RIGHT_TO_LEFT) for n in range(20_000)]
SUSPENDED_KEYS, REMOVED_KEYS, OWNED_KEY = KEYS[:500], KEYS[-500:], KEYS[9_000]
POOLS = [pad_name(f"p{n}") for n in range(999)]
KEY_FILE = "keys.txt"


class Command(NamedTuple):
    name: str
    arguments: list[str]
    exits: tuple[int, ...] = (SUCCESS,)

    def __str__(self) -> str:
        """The start of the command, without the padding of its names."""
        words = [word.rstrip(f"x{RIGHT_TO_LEFT}{WIDE}") for word in self.arguments[:5]]
        return " ".join(["baton", self.name, *words])


def build_path(group: str) -> str:
    return f"/v1/groups/{quote(group, safe='')}"


def join_group(client: Client, group: str, member: str, **fields: object) -> None:
    """Adds a member that sends no further heartbeat, and outlasts the sweep."""
    request = {
        "member_epoch": 0,
        "incarnation": secrets.token_hex(16),
        "timeout_ms": 30_000,
        "rebalance_timeout_ms": LONG_SESSION_MS,
        "rack": RACK,
    }
    path = f"{build_path(group)}/members/{quote(member, safe='')}/heartbeat"
    client.call("POST", path, request | fields)


def create_topics(client: Client) -> None:
    for_each(TOPICS, lambda topic: client.call("PUT", f"/v1/topics/{topic}", {"partitions": 1}))
    client.call("PUT", "/v1/topics/shared", {"partitions": 6_000})
    client.call("PUT", "/v1/topics/wide", {"partitions": 100_000})
    zones = [pad_name(f"z{n}", RIGHT_TO_LEFT) for n in range(16)]
    client.call("PUT", "/v1/topics/wide/layout", {"zones": [zones]})


def create_topic_group(client: Client) -> None:
    missing = [pad_name(f"missing{n}") for n in range(500)]
    join_group(
        client,
        TOPIC_GROUP,
        ODD_MEMBER,
        subscribed_topics=[*TOPICS, "shared", *missing],
        address=pad_name("host")[:-2] + ":1",
        instance_id=pad_name("instance"),
    )
    join_group(client, TOPIC_GROUP, LONG_MEMBER, subscribed_regex="t.*|shared|" + "y" * 16_000)
    join_group(client, TOPIC_GROUP, "short", subscribed_topics=["shared"])


def create_key_group(client: Client) -> None:
    path = build_path(KEY_GROUP)
    pooled = [
        {"key": key, "value": "v\n" * 512, "pool": POOLS[n % len(POOLS)]}
        for n, key in enumerate(KEYS[:2_000])
    ]
    client.call("PUT", f"{path}/keys", {"keys": [*pooled, *KEYS[len(pooled) :]]})
    offsets = [{"key": key, "offset": 2**63 - 1, "metadata": ESCAPE * 4_096} for key in KEYS[:20]]
    client.call("PUT", f"{path}/offsets", {"offsets": offsets})
    join_group(client, KEY_GROUP, ODD_MEMBER, keys=True, pools=["default", *POOLS[:99]])
    join_group(client, KEY_GROUP, LONG_MEMBER, keys=True)
    change = {"suspend": SUSPENDED_KEYS, "reason": REASON, "remove": REMOVED_KEYS}
    client.call("PATCH", f"{path}/keys", change)


def create_state(client: Client) -> None:
    client.call("POST", "/v1/upgrade/finish")
    for group in (TOPIC_GROUP, KEY_GROUP, MEMBER_GROUP):
        settings = {"consumer.session.timeout.ms": LONG_SESSION_MS}
        client.call("PATCH", f"{build_path(group)}/config", settings)
    create_topics(client)
    create_topic_group(client)
    create_key_group(client)
    for_each(
        [pad_name(f"m{n}") for n in range(300)],
        lambda member: join_group(client, MEMBER_GROUP, member, subscribed_topics=["shared"]),
    )
    offsets = [
        {"topic": topic, "partition": 0, "offset": 1, "metadata": "m" * 4_096}
        for topic in TOPICS[:100]
    ]
    client.call("PUT", f"{build_path(IDLE_GROUP)}/offsets", {"offsets": offsets})


def build_why(*arguments: str) -> Command:
    """The members never confirm a revocation, so their groups become stuck during the sweep."""
    return Command("group why", list(arguments), exits=(SUCCESS, STUCK))


def list_reads() -> list[Command]:
    commands = [
        Command("health", []),
        Command("cluster", []),
        Command("status", []),
        Command("node list", []),
        Command("group list", []),
        Command("group describe", [IDLE_GROUP]),
        Command("group config", [TOPIC_GROUP]),
        Command("group plan", [TOPIC_GROUP, "--without", ODD_MEMBER]),
        Command("group plan", [KEY_GROUP, "--without", ODD_MEMBER]),
        Command("group plan", [MEMBER_GROUP, "--assignor", "range"]),
        build_why(TOPIC_GROUP, "--member", ODD_MEMBER),
        build_why(TOPIC_GROUP, "--partition", "shared:1"),
        build_why(KEY_GROUP, "--key", OWNED_KEY),
        Command("topic list", []),
        Command("topic describe", ["wide"]),
        Command("topic describe", ["shared"]),
        Command("keys list", [KEY_GROUP]),
        Command("keys list", [KEY_GROUP, "--suspended"]),
        Command("keys list", [KEY_GROUP, "--removed"]),
        Command("keys describe", [KEY_GROUP, SUSPENDED_KEYS[0]]),
        Command("keys describe", [KEY_GROUP, OWNED_KEY]),
        Command("keys set", [KEY_GROUP, KEY_FILE, "--dry-run", "--force"]),
        Command("offsets list", [IDLE_GROUP]),
        Command("backup", ["backup"]),
    ]
    for group in (TOPIC_GROUP, KEY_GROUP, MEMBER_GROUP):
        commands += [
            Command("group describe", [group]),
            build_why(group),
            Command("group why", [group, "--since", "1h"]),
            Command("group history", [group]),
            Command("offsets list", [group]),
        ]
    return commands


def list_changes() -> list[Command]:
    """Each command works on the state that the previous ones leave."""
    return [
        Command("keys resume", [KEY_GROUP, *SUSPENDED_KEYS[:200]]),
        Command("keys suspend", [KEY_GROUP, *SUSPENDED_KEYS[:200], "--reason", REASON]),
        Command("keys add", [KEY_GROUP, *REMOVED_KEYS]),
        Command("keys remove", [KEY_GROUP, *REMOVED_KEYS]),
        Command("offsets reset", [IDLE_GROUP, "--topic", "shared", "--to", "1", "--yes"]),
        Command("offsets reset", [IDLE_GROUP, "--topic", TOPICS[0], "--to", "2", "--yes"]),
        Command("offsets delete", [IDLE_GROUP, "--topic", "shared", "--yes"]),
        Command("group pause", [TOPIC_GROUP, "--for", "10m"]),
        Command("group resume", [TOPIC_GROUP]),
        Command("group rebalance", [TOPIC_GROUP]),
        Command("group drain", [MEMBER_GROUP, "--rack", RACK]),
        Command("member drain", [TOPIC_GROUP, ODD_MEMBER]),
        Command("member remove", [TOPIC_GROUP, ODD_MEMBER]),
        build_why(TOPIC_GROUP),
        Command("group describe", [TOPIC_GROUP]),
        Command("group delete", [IDLE_GROUP, "--yes"]),
        Command("topic declare", [TOPICS[0], "--partitions", "2"]),
        Command("topic delete", ["shared", "--yes"]),
    ]


def assert_complete(commands: list[Command]) -> None:
    """Fails unless each command of the reference is either run or listed as printing no table."""
    reference = (ROOT / "docs/reference/commands.md").read_text()
    headings = re.findall(r"^#+ `baton (.+)`$", reference, re.MULTILINE)
    documented = set(headings) - {name.rpartition(" ")[0] for name in headings}
    covered = {command.name for command in commands} | WITHOUT_TABLE
    assert documented == covered, f"the sweep and commands.md differ in {documented ^ covered}"


def check_command(cluster: Cluster, command: Command) -> bool:
    """Runs a command, prints what is wrong with its result, and returns whether it passes."""
    done = subprocess.run(
        [BATON, *command.name.split(), *command.arguments],
        cwd=cluster.folder,
        env=clean_environment() | {"BATON_SERVERS": cluster.servers},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        timeout=PATIENCE,
    )
    lines = done.stdout.splitlines()
    longest = max(lines, key=len, default="")
    faults = []
    if done.returncode not in command.exits:
        faults.append(f"unexpected exit code: {done.stdout[-400:]!a}")
    if not lines:
        faults.append("no output")
    if len(longest) > LINE_MAX:
        faults.append(f"a line exceeds {LINE_MAX} characters: {longest[:200]!a}")
    if unescaped := [line for line in lines if RIGHT_TO_LEFT in line or ESCAPE in line]:
        faults.append(f"a control character is not escaped: {unescaped[0][:200]!a}")
    print(f"{command}: exit {done.returncode}, {len(lines)} lines, width {len(longest)}")
    for fault in faults:
        print(f"  WRONG: {fault}", flush=True)
    return not faults


def sweep_tables(folder: Path) -> None:
    commands = list_reads() + list_changes()
    assert_complete(commands)

    cluster = Cluster(folder, {"shards": "1", "memory-mib": "4096", "wal-segment-mib": "64"})
    # The output does not depend on replicas, and one node builds the state much faster.
    del cluster.nodes[1:]
    options = cluster.nodes[0].options
    options["peers"] = options["peers"].split(",")[0]
    create_state(Client(cluster.start()))
    (folder / KEY_FILE).write_text("\n".join([KEYS[0], *REMOVED_KEYS]), encoding="utf-8")

    failed = [str(command) for command in commands if not check_command(cluster, command)]
    assert not failed, f"these commands failed: {'; '.join(failed)}"
