"""Stops groups of four consumers, at Kafka and through Baton, and counts the lost last commits.

usage: shutdowns.py KAFKA BATON FILTER HOSTS

HOSTS is JSON, with the command of each client's host. README.md describes the hosts.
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
    *(
        Case(client, protocol)
        for client in ("java", "franz-go")
        for protocol in ("classic", "consumer")
    ),
    Case("kafka-python", "classic"),
    Case("aiokafka", "classic"),
]


class HostError(Exception):
    """A host has failed, or has not exited in time."""


def feed(kafka: str, topic: str) -> None:
    """Gives every partition a record each second, so that there is always something to commit."""
    producer = Producer({"bootstrap.servers": kafka})
    while True:
        for partition in range(PARTITIONS):
            producer.produce(topic, b"x", partition=partition)
        producer.flush(10)
        time.sleep(1)


def stop_groups(host: list[str], case: Case, address: str, topic: str) -> dict[str, dict[int, int]]:
    """Returns the offset that each group should have committed for each partition."""
    gaps = {f"group-{uuid.uuid4().hex}": gap for gap in GAPS}
    command = [*host, case.protocol, case.commits, address, topic, *gaps]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin
        assert process.stdout
        deadline = threading.Timer(TIMEOUT, process.kill)
        deadline.start()
        stops: dict[str, threading.Timer] = {}
        counts: dict[str, dict[str, int]] = defaultdict(dict)
        processed: dict[str, dict[int, int]] = defaultdict(dict)
        for line in process.stdout:
            match line.split():
                case ["owns", group, consumer, count]:
                    counts[group][consumer] = int(count)
                case ["processed", group, partition, offset]:
                    before = processed[group].get(int(partition), 0)
                    processed[group][int(partition)] = max(before, int(offset) + 1)
                case _:
                    continue
            is_even = list(counts[group].values()) == [2] * CONSUMERS
            if is_even and len(processed[group]) == PARTITIONS and group not in stops:
                # The range covers every phase of the heartbeats and automatic commits.
                order = {"file": process.stdin, "flush": True}
                stop = [f"{group} {int(1000 * gaps[group])}"]
                stops[group] = threading.Timer(random.uniform(7, 12), print, stop, order)
                stops[group].start()
        deadline.cancel()
    if process.returncode:
        waiting = {group: (counts[group], processed[group]) for group in gaps.keys() - stops}
        raise HostError(
            f"{case} exited with {process.returncode} at {address}; not started: {waiting}"
        )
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
