"""Sends 1,000 of Kafka's groups in every request that takes a list of groups.

Baton must give the same error codes as Kafka, and take much less time than for one request after
another.

usage: many_groups.py KAFKA BATON kafka-clients-VERSION.jar
"""

import socket
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from typing import NamedTuple

import wire
from wire import Message

Address = tuple[str, int]

GROUPS = 1000
TOPIC = "orders"
RETRIABLE = {3, 14, 15, 16}
# How long a list may take, as a share of the time for its groups one by one.
SHARE_MAX = 0.7
SETTING = {"Name": "consumer.session.timeout.ms", "Value": "50000"}
MESSAGES = wire.load(sys.argv[3])


class Case(NamedTuple):
    api: str
    version: int
    request: Callable[[list[str]], Message]
    results: str = "Groups"


def resources(groups: list[str]) -> Message:
    resource = {"ResourceType": 32, "ConfigurationKeys": [SETTING["Name"]], "Configs": [SETTING]}
    return {"Resources": [resource | {"ResourceName": group} for group in groups]}


def names(groups: list[str]) -> Message:
    lists = ["CoordinatorKeys", "Groups", "GroupIds", "GroupsNames"]
    return dict.fromkeys(lists, groups) | {"IncludeAuthorizedOperations": True}


def all_offsets(groups: list[str]) -> Message:
    return {"Groups": [{"GroupId": group, "Topics": None} for group in groups]}


FIND = Case("FindCoordinator", 4, names, "Coordinators")
CASES = [
    FIND,
    Case("DescribeGroups", 5, names),
    Case("ConsumerGroupDescribe", 1, names),
    Case("ShareGroupDescribe", 1, names),
    Case("StreamsGroupDescribe", 0, names),
    Case("OffsetFetch", 8, all_offsets),
    Case("DescribeShareGroupOffsets", 0, all_offsets),
    Case("DescribeConfigs", 4, resources, "Results"),
    Case("IncrementalAlterConfigs", 1, resources, "Responses"),
    Case("AlterConfigs", 2, resources, "Responses"),
    Case("DeleteGroups", 2, names, "Results"),
]


def send(connection: socket.socket, case: Case, groups: list[str]) -> list[Message]:
    response = wire.call(connection, MESSAGES, case.api, case.version, case.request(groups))
    results: list[Message] = response[case.results]
    return results


def create_groups(kafka: Address, prefix: str) -> list[str]:
    """Groups that have committed an offset to Kafka."""
    groups = [f"{prefix}-{n}" for n in range(GROUPS)]
    topics = [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
    with socket.create_connection(kafka, 60) as connection:
        topic = {"Name": TOPIC, "NumPartitions": 1, "ReplicationFactor": 1}
        wire.call(connection, MESSAGES, "CreateTopics", 5, {"Topics": [topic], "timeoutMs": 30_000})
        deadline = time.monotonic() + 120
        for group in groups:
            commit = {"GroupId": group, "Topics": topics}
            while True:
                response = wire.call(connection, MESSAGES, "OffsetCommit", 8, commit)
                if not (code := response["Topics"][0]["Partitions"][0]["ErrorCode"]):
                    break
                assert code in RETRIABLE, response
                assert time.monotonic() < deadline, response
                send(connection, FIND, [group])
                time.sleep(0.1)
    return groups


def measure(
    bootstrap: Address, case: Case, groups: list[str], size: int
) -> tuple[float, Counter[int]]:
    """Sends lists of up to `size` groups to their coordinators. Returns the time and the codes."""
    coordinators = defaultdict(list)
    with socket.create_connection(bootstrap, 60) as connection:
        for found in send(connection, FIND, groups):
            coordinators[found["Host"], found["Port"]].append(found["Key"])
    codes: Counter[int] = Counter()
    began = time.monotonic()
    for address, own in coordinators.items():
        with socket.create_connection(address, 120) as connection:
            for first in range(0, len(own), size):
                codes.update(
                    r["ErrorCode"] for r in send(connection, case, own[first : first + size])
                )
    return time.monotonic() - began, codes


def parse(address: str) -> Address:
    host, port = address.split(",", maxsplit=1)[0].rsplit(":", 1)
    return host, int(port)


def main() -> int:
    kafka, baton = parse(sys.argv[1]), parse(sys.argv[2])
    direct, listed, single = (create_groups(kafka, prefix) for prefix in ("a", "b", "c"))
    failed = 0
    for case in CASES:
        at_kafka, expected = measure(kafka, case, direct, GROUPS)
        one_by_one, _ = measure(baton, case, single, 1)
        at_baton, codes = measure(baton, case, listed, GROUPS)
        print(
            f"{case.api}: Kafka {at_kafka:.2f} s, Baton {at_baton:.2f} s,",
            f"one by one {one_by_one:.2f} s",
        )
        if codes != expected or at_baton > SHARE_MAX * one_by_one:
            print(f"{case.api} FAILED; error codes: Kafka {expected}, Baton {codes}")
            failed += 1
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
