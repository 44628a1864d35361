"""Compares the lag that Baton shows with that of kafka-consumer-groups, then provokes each failure.

usage: lag.py SETUP, a JSON object that src/lag.rs writes

With STEPS in the environment, only the functions that it names run.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

Json = dict[str, Any]
# Committed offset, end offset and lag by topic and partition.
Offsets = dict[tuple[str, int], tuple[int | None, ...]]

SETUP = json.loads(sys.argv[1])
KAFKA, BATON = ({"bootstrap.servers": SETUP[name], "log_level": 0} for name in ["kafka", "baton"])
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
PATIENCE_S = 120
admin, producer = AdminClient(KAFKA), Producer(KAFKA)
all_members: list[Consumer] = []


def eventually(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while True:
        for member in all_members:
            member.consume(1_000, 0)
        try:
            check()
            return
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def equal(found: object, expected: object) -> None:
    assert found == expected, f"{found} instead of {expected}"


def http(path: str, node: int = 0, method: str = "GET", body: Json | None = None) -> str:
    data = json.dumps(body).encode() if body else None
    url, headers = f"http://{SETUP['http'][node]}{path}", {"content-type": "application/json"}
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            with urlopen(Request(url, data, headers, method=method), timeout=30) as response:
                return response.read().decode()
        except HTTPError as error:
            # On a busy machine, a leader may not answer in time.
            if error.code != 503 or time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def lag(group: str, node: int = 0) -> Json:
    return json.loads(http(f"/v1/groups/{group}/lag", node))


def reasons(group: str) -> list[str | None]:
    return [p["reason"] for p in lag(group)["partitions"]]


def baton(*words: str) -> str:
    command = [SETUP["program"], *words, "--servers", SETUP["http"][0]]
    return subprocess.check_output(command, text=True)


def series(group: str) -> list[int]:
    """The group's values in the metrics of all nodes."""
    text = "".join(http("/metrics", node) for node in range(3))
    pattern = rf'^baton_group_lag_records\{{group="{group}"\}} (\d+)$'
    return [int(value) for value in re.findall(pattern, text, re.MULTILINE)]


def create(topic: str, leaders: list[int]) -> None:
    replicas = [[leader] for leader in leaders]
    new = NewTopic(topic, len(leaders), replica_assignment=replicas)
    eventually(lambda: equal(len(admin.list_topics(timeout=30).brokers), 2))
    admin.create_topics([new])[topic].result()


def produce(topic: str, counts: list[int]) -> None:
    for partition, count in enumerate(counts):
        for number in range(count):
            producer.produce(topic, str(number), partition=partition)
    equal(producer.flush(PATIENCE_S), 0)


def offsets(topic: str, values: dict[int, int]) -> list[TopicPartition]:
    return [TopicPartition(topic, partition, offset) for partition, offset in values.items()]


def join(group: str, topics: list[str], protocol: str = "classic") -> Consumer:
    """A member that polls while the program waits, and commits only when it is told to."""
    settings = {"group.id": group, "group.protocol": protocol, "enable.auto.commit": False}
    consumer = Consumer(BATON | settings | {"max.poll.interval.ms": 3_600_000})
    consumer.subscribe(topics)
    all_members.append(consumer)
    return consumer


def commit(members: list[Consumer], topic: str, values: dict[int, int], partitions: int) -> None:
    """Each member commits for its own partitions, once all have some."""

    def is_balanced() -> None:
        counts = [len(member.assignment()) for member in members]
        assert min(counts) > 0 and sum(counts) == partitions, counts

    eventually(is_balanced)
    for member in members:
        own = [p for p in offsets(topic, values) if p in member.assignment()]
        if own:
            member.commit(offsets=own, asynchronous=False)


def describe(address: str, group: str) -> tuple[Offsets, dict[tuple[str, int], str]]:
    """What kafka-consumer-groups prints: the offsets, and the member of each partition."""
    tool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    command = [*JAVA, "-cp", SETUP["tools"], tool, "--bootstrap-server", address]
    printed = subprocess.run([*command, "--describe", "--group", group], capture_output=True)
    rows = [line.split() for line in printed.stdout.decode().splitlines()]
    found = {(r[1], int(r[2])): r[3:] for r in rows if r[:1] == [group] and r[2].isdigit()}
    numbers = {p: tuple(None if n == "-" else int(n) for n in r[:3]) for p, r in found.items()}
    return numbers, {p: r[3] for p, r in found.items()}


def compare(group: str, has_members: bool = True) -> None:
    """Every node, the command line and the metric agree with Kafka's tool."""
    direct, _ = describe(SETUP["kafka"], group)
    total = sum(row[2] or 0 for row in direct.values())
    assert total > 0, f"{group} has no lag to compare: {direct}"
    for node in range(3):
        eventually(lambda node=node: equal(lag(group, node)["total"]["lag"], total))
        view = lag(group, node)
        rows = {(p["topic"], p["partition"]): p for p in view["partitions"]}
        shown = {k: (p["committed_offset"], p["end_offset"], p["lag"]) for k, p in rows.items()}
        equal({p: row for p, row in shown.items() if row[0] is not None}, direct)
        equal(view["total"]["lag"], total)
        equal(sum(m["lag"] or 0 for m in view["members"]), total)
    if has_members:
        through_baton, owners = describe(SETUP["baton"], group)
        equal(shown, through_baton)
        equal({k: p["owner"] for k, p in rows.items()}, owners)
    printed = baton("group", "describe", group)
    assert re.search(rf"lag: (>=)?{total}\n", printed), printed
    eventually(lambda: equal(series(group), [total]))


def consumers() -> None:
    """Both protocols agree with the tool, also for a partition without a commit"""
    create("orders", [1, 2, 1, 2])
    produce("orders", [10, 20, 30, 40])
    for protocol in ["classic", "consumer"]:
        members = [join(protocol, ["orders"], protocol) for _ in range(2)]
        commit(members, "orders", {0: 10, 1: 5, 2: 7}, 4)
        compare(protocol)
        equal(reasons(protocol), [None, None, None, "no_commit"])
    groups = json.loads(baton("topic", "describe", "orders", "-o", "json"))["groups"]
    equal([(g["group"], g["total"]["lag"]) for g in groups], [("classic", 38), ("consumer", 38)])


def transactions() -> None:
    """Offsets of a transaction count only when it is committed"""
    create("input", [1, 2, 1, 2])
    produce("input", [10, 20, 30, 40])
    member = join("copy", ["input"])
    commit([member], "input", dict.fromkeys(range(4), 0), 4)
    writer = Producer(BATON | {"transactional.id": "copy"})
    writer.init_transactions()
    for finish, expected in [(writer.abort_transaction, 100), (writer.commit_transaction, 60)]:
        writer.begin_transaction()
        sent = offsets("input", {3: 40})
        writer.send_offsets_to_transaction(sent, member.consumer_group_metadata())
        time.sleep(1.1)  # Baton reuses a read for a second.
        equal(lag("copy")["total"]["lag"], 100)
        finish()
        eventually(lambda expected=expected: equal(lag("copy")["total"]["lag"], expected))
    compare("copy")


def streams() -> None:
    """A Kafka Streams application has the lag of its source and repartition topics"""
    create("words", [1, 2])
    create("counts", [1])
    produce("words", [20, 20])
    with tempfile.TemporaryDirectory() as state:
        command = [*JAVA, "-cp", ":".join(SETUP["streams"]), "WordCount", SETUP["baton"], "count"]
        quiet: Json = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        instance = subprocess.Popen([*command, state], **quiet)
        try:
            eventually(lambda: equal(reasons("count"), [None] * 4))
            instance.send_signal(signal.SIGSTOP)
            produce("words", [3, 4])
            eventually(lambda: compare("count", has_members=False))
        finally:
            instance.kill()
            instance.wait()


@contextmanager
def denied(kind: ResourceType, name: str) -> Iterator[None]:
    rule = (kind, name, ResourcePatternType.LITERAL, "User:ANONYMOUS", "*")
    rule += (AclOperation.ALL, AclPermissionType.DENY)
    [created] = admin.create_acls([AclBinding(*rule)]).values()
    created.result()
    yield
    [deleted] = admin.delete_acls([AclBindingFilter(*rule)]).values()
    deleted.result()


def expect_unknown(group: str, words: str) -> None:
    """The group had a lag of 0. Now nothing shows that, and the command line says why."""

    def check() -> None:
        printed = baton("group", "describe", group)
        assert "lag: unknown\n" in printed and words in printed, printed
        view = lag(group)
        assert not any(x["lag"] == 0 for x in [view["total"], *view["members"]]), view
        equal(series(group), [])

    eventually(check)


def caught_up(group: str, leaders: list[int]) -> None:
    """A group without lag, and its topic of the same name."""
    create(group, leaders)
    produce(group, [5] * len(leaders))
    commit([join(group, [group])], group, dict.fromkeys(range(len(leaders)), 5), len(leaders))
    eventually(lambda: equal(series(group), [0]))


def acls() -> None:
    """A missing ACL is named"""
    caught_up("secret", [1])
    for kind, words in [(ResourceType.TOPIC, "topic secret"), (ResourceType.GROUP, "this group")]:
        with denied(kind, "secret"):
            time.sleep(10)  # Until Baton has dropped a hidden topic from its own list.
            expect_unknown("secret", f"lacks the DESCRIBE ACL on {words}")
        eventually(lambda: equal(series("secret"), [0]))


def deleted_topic() -> None:
    """A deleted topic is named"""
    caught_up("gone", [1])
    admin.delete_topics(["gone"])["gone"].result()
    expect_unknown("gone", "The upstream does not have topic gone")


def count_requests(seconds: int) -> Counter[str]:
    """The requests for offsets and coordinators that Baton sends to both brokers in this time."""
    logs = [Path(log) for log in SETUP["logs"]]
    starts = [log.stat().st_size for log in logs]
    time.sleep(seconds)
    text = b"".join(log.read_bytes()[start:] for log, start in zip(logs, starts)).decode()
    names = "OFFSET_FETCH|LIST_OFFSETS|FIND_COORDINATOR"
    return Counter(re.findall(rf'"clientId":"baton","requestApiKeyName":"({names})"', text))


def many_groups() -> None:
    """1,000 groups need a few requests"""
    create("shared", [1, 2, 1, 2])
    produce("shared", [25] * 4)

    def add(number: int) -> None:
        # An HTTP member creates the group: it needs no lock, whose requests would be counted too.
        group, incarnation = f"many-{number}", "1" * 32
        path = f"/v1/groups/{group}/members/m"
        first = {"member_epoch": 0, "incarnation": incarnation, "subscribed_topics": ["none"]}
        joined = json.loads(http(f"{path}/heartbeat", method="POST", body=first))
        revision = joined["assignment_revision"]
        http(f"{path}?incarnation={incarnation}&assignment_revision={revision}", method="DELETE")
        commits = ConsumerGroupTopicPartitions(group, offsets("shared", dict.fromkeys(range(4), 1)))
        # Partitions fail one by one while a broker loads the offsets topic.
        for _ in range(PATIENCE_S):
            stored = admin.alter_consumer_group_offsets([commits])[group].result()
            if not any(p.error for p in stored.topic_partitions):
                return
            time.sleep(1)

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(add, range(1_000)))
    eventually(lambda: equal(Counter(series(r"many-\d+")), {96: 1_000}))
    requests = count_requests(30)
    print(f"requests of three nodes to two brokers in 30 s: {dict(requests)}")
    # At most four rounds, in which each node asks one broker once and both brokers twice.
    assert requests["LIST_OFFSETS"] > 0 and requests.total() <= 4 * 3 * 5, requests


def lost_brokers() -> None:
    """A partition without a leader and an unreachable upstream are named"""
    caught_up("split", [1, 2])
    caught_up("whole", [1])
    first, second = SETUP["pids"]
    os.kill(second, signal.SIGKILL)
    expect_unknown("split", "The upstream has no leader for 1 partition of split")
    eventually(lambda: equal(series("whole"), [0]))
    os.kill(first, signal.SIGSTOP)
    try:
        expect_unknown("whole", "the upstream is unreachable")
        equal(reasons("whole"), ["stale"])
    finally:
        os.kill(first, signal.SIGCONT)
    eventually(lambda: equal(series("whole"), [0]))


def main() -> None:
    for step in [consumers, transactions, streams, acls, deleted_topic, many_groups, lost_brokers]:
        if step.__name__ not in os.environ.get("STEPS", step.__name__):
            continue
        began = time.monotonic()
        step()
        print(f"| {step.__doc__}: {time.monotonic() - began:.0f} s", flush=True)
    # Closing the members would wait for the killed broker.
    os._exit(0)


main()
