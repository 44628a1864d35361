"""Stops groups of four consumers, at Kafka and through Baton, and counts the lost last commits.

usage: shutdowns.py KAFKA BATON FILTER HOSTS

HOSTS is JSON, with the command of each client's host. ../README.md describes the hosts.
"""

import json
import random
import subprocess
import sys
import threading
import time
import uuid
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from confluent_kafka import ConsumerGroupTopicPartitions, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

CONSUMERS = 4
PARTITIONS = 8
# The seconds between two consumers' calls of `close`, one for each group.
GAPS = [0.05, 0.1, 0.2, 0.5, 1, 2] * 2
# Kafka's coordinator loses last commits by chance, so Baton may lose this share more.
TOLERANCE = 0.2
TIMEOUT = 180
LIBRDKAFKA_COMMITS = ["auto", "stored", "async", "on-revoke", "before-close"]


class Case(NamedTuple):
    client: str
    protocol: str
    commits: str = "auto"


CASES = [
    *(
        Case("librdkafka", protocol, commits)
        for protocol in ("classic", "cooperative", "consumer")
        for commits in LIBRDKAFKA_COMMITS
    ),
    Case("java", "classic"),
    Case("java", "consumer"),
    # Its automatic commits leave out the last poll, so applications commit in the callback.
    Case("franz-go", "cooperative", "on-revoke"),
    Case("franz-go", "consumer", "on-revoke"),
    Case("kafka-python", "classic"),
    Case("aiokafka", "classic"),
]
OPTIONS = {
    # A joining member can miss its topic until the next refresh: see docs/kafka/clients.md.
    "librdkafka": "metadata_ms=20000",
    # After a rebalance that takes longer than a poll, the client has no partitions.
    "kafka-python": "poll_ms=5000",
}


class HostError(Exception):
    """A consumer has failed, or has not closed in time."""


def feed(kafka: str, topic: str) -> None:
    """Gives every partition a record each second, so that there is always something to commit."""
    producer = Producer({"bootstrap.servers": kafka})
    while True:
        for partition in range(PARTITIONS):
            producer.produce(topic, b"x", partition=partition)
        producer.flush(10)
        time.sleep(1)


def start_commands(case: Case, address: str, topic: str, group: str, gap: float) -> list[str]:
    options = f"reset=latest commits={case.commits} {OPTIONS.get(case.client, '')}".strip()
    arguments = f"{case.protocol} {address} {group} {topic} {options}"
    return [
        f"start {group}.{n} {arguments} close_ms={int(1000 * gap * n)}" for n in range(CONSUMERS)
    ]


def stop_groups(host: list[str], case: Case, address: str, topic: str) -> dict[str, dict[int, int]]:
    """Returns the offset that each group should have committed for each partition."""
    gaps = {f"group-{uuid.uuid4().hex}": gap for gap in GAPS}
    stops: dict[str, threading.Timer] = {}
    owned: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    processed: dict[str, dict[int, int]] = defaultdict(dict)
    running = len(gaps) * CONSUMERS
    with subprocess.Popen(
        host, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout

        def tell(commands: list[str]) -> None:
            assert process.stdin
            process.stdin.write("".join(f"{command}\n" for command in commands))
            process.stdin.flush()

        deadline = threading.Timer(TIMEOUT, process.kill)
        deadline.start()
        assert process.stdout.readline() == "ready\n"
        for group, gap in gaps.items():
            tell(start_commands(case, address, topic, group, gap))
        while running and (line := process.stdout.readline()):
            _, name, event, *words = line.split()
            group = name.partition(".")[0]
            match event:
                case "assigned":
                    owned[group][name].update(words)
                case "revoked" | "lost":
                    owned[group][name].difference_update(words)
                case "record":
                    partition, offset = map(int, words[:2])
                    processed[group][partition] = max(
                        processed[group].get(partition, 0), offset + 1
                    )
                case "failed":
                    print(line, end="")
                    break
                case "closed":
                    running -= 1
            is_even = list(map(len, owned[group].values())) == [2] * CONSUMERS
            if is_even and len(processed[group]) == PARTITIONS and group not in stops:
                # The range covers every phase of the heartbeats and automatic commits.
                commands = [f"stop {group}.{n}" for n in range(CONSUMERS)]
                stops[group] = threading.Timer(random.uniform(7, 12), tell, [commands])
                stops[group].start()
        for timer in [deadline, *stops.values()]:
            timer.cancel()
    if running:
        waiting = {group: (dict(owned[group]), processed[group]) for group in gaps.keys() - stops}
        raise HostError(f"{case} has failed at {address}; not started: {waiting}")
    return processed


def stop_control(host: list[str], case: Case, kafka: str, topic: str) -> dict[str, dict[int, int]]:
    """A client that hangs without Baton leaves nothing to compare, so this retries once."""
    try:
        return stop_groups(host, case, kafka, topic)
    except HostError as error:
        print(f"retrying at Kafka: {error}")
        return stop_groups(host, case, kafka, topic)


def count_lost(admin: AdminClient, processed: dict[str, dict[int, int]]) -> int:
    lost = 0
    for group, ends in processed.items():
        found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group]
        committed = {p.partition: p.offset for p in found.result().topic_partitions}
        lost += sum(committed.get(partition, 0) < end for partition, end in ends.items())
    return lost


def main(kafka: str, baton: str, wanted: str, hosts_json: str) -> int:
    hosts, topic = json.loads(hosts_json), f"orders-{uuid.uuid4().hex}"
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result()
    threading.Thread(target=feed, args=(kafka, topic), daemon=True).start()
    total, failed = len(GAPS) * PARTITIONS, 0
    print(f"partitions without their last commit, of {total}:")
    for case in (case for case in CASES if wanted in " ".join(case)):
        with ThreadPoolExecutor() as pool:
            runs = [
                pool.submit(stop_control, hosts[case.client], case, kafka, topic),
                pool.submit(stop_groups, hosts[case.client], case, baton, topic),
            ]
        at_kafka, at_baton = (count_lost(admin, run.result()) for run in runs)
        is_worse = at_baton > at_kafka + TOLERANCE * total
        failed += is_worse
        print(f"{' '.join(case)}: Kafka {at_kafka}, Baton {at_baton}", "FAILED" * is_worse)
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
