"""States at the documented limits, and the reads that each of them makes expensive."""

import http.client
import json
import re
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from typing import Any

from cluster import ROOT, Cluster, Node, wait_until
from exhaust import call, keep_members
from readers_clients import LARGE, Reads, http_read
from readers_kafka import create_kafka_topic, descriptions_of_workers, kafka_groups, lists_of_groups


class Member:
    """A worker that speaks HTTP itself."""

    def __init__(self, node: Node, group: str, name: str, topics: list[str] | None = None) -> None:
        self.node, self.group, self.name = node, group, name
        self.subscription = {"subscribed_topics": topics} if topics else {"keys": True}
        self.known = {"member_epoch": 0, "assignment_revision": 0}
        self.keys: list[dict[str, Any]] = []
        self.commits = 0

    def beat(self) -> None:
        body: dict[str, object] = {"incarnation": "1" * 32, "timeout_ms": 30_000, **self.known}
        if not self.known["member_epoch"]:
            body |= {"owned": [], "address": "10.20.30.40:8080", **self.subscription}
        path = f"/v1/groups/{self.group}/members/{self.name}/heartbeat"
        answer = call(self.node, "POST", path, body)
        assert "code" not in answer, answer
        self.known = {name: answer[name] for name in self.known}
        if answer["assignment"] is not None:
            self.keys = [key for topic in answer["assignment"] for key in topic["partitions"]]

    def commit(self, keys: list[dict[str, Any]], metadata_bytes: int = 0) -> None:
        self.commits += 1
        offsets = [
            {"key": key["key"], "token": key["token"], "offset": self.commits}
            | {"metadata": key["key"].ljust(metadata_bytes, "x")}
            for key in keys
        ]
        member = {"member_id": self.name, "incarnation": "1" * 32, "commit_seq": self.commits}
        body = {"offsets": offsets, **member}
        answer = call(self.node, "PUT", f"/v1/groups/{self.group}/offsets", body)
        assert "code" not in answer, answer


def settle(members: list[Member], partitions: int) -> None:
    def has_all() -> bool:
        for member in members:
            member.beat()
        return sum(len(member.keys) for member in members) == partitions

    wait_until(f"the members have {partitions} partitions", has_all)
    has_all()


def start_group(node: Node, group: str, keys: int, workers: int, width: int = 0) -> list[Member]:
    keep_members(node, group)
    members = [Member(node, group, f"{group}-7d9f8b6c5d-{n:05}") for n in range(workers)]
    settle(members, 0)
    names = [str(uuid.UUID(int=n)).ljust(width, "x") for n in range(keys)]
    answer = call(node, "PUT", f"/v1/groups/{group}/keys", {"keys": names})
    assert "code" not in answer, answer
    settle(members, keys)
    return members


def gets(*paths: str) -> Reads:
    """The reads by operation."""
    names = {"{group}": LARGE, "{topic}": LARGE, "{key}": str(uuid.UUID(int=0))}
    filled = (re.sub(r"\{\w+\}", lambda name: names[name[0]], path) for path in paths)
    return {
        f"GET {path.partition('?')[0]}": http_read("GET", url)
        for path, url in zip(paths, filled, strict=True)
    }


def many_keys(cluster: Cluster) -> Reads:
    """A group with 100,000 keys and their history, and a topic with 100,000 partitions."""
    node = cluster.nodes[0]
    cluster_id = call(node, "GET", "/v1/cluster")["cluster_id"]
    call(node, "PUT", f"/v1/topics/{LARGE}", {"partitions": 100_000})
    zones = [["eu-west-1a", "eu-west-1b", "eu-west-1c"]] * 100_000
    call(node, "PUT", f"/v1/topics/{LARGE}/layout", {"zones": zones})
    start_group(node, LARGE, 100_000, 20)
    removed = [str(uuid.UUID(int=n)) for n in range(1, 2_000)]
    call(node, "PATCH", f"/v1/groups/{LARGE}/keys", {"remove": removed})
    # Kafka's tools see only groups that use a Kafka topic.
    Member(node, LARGE, "consumer", [create_kafka_topic(node)]).beat()
    # The position before the first entry of all eight shards.
    beginning = f"{int(cluster_id[-8:], 16):x}" + "-0" * 8
    of_group = ["", "/assignment", "/routes", "/history", "/load", "/lag", "/keys", "/removed-keys"]
    of_group += ["/keys/{key}", "/settings", "/config"]
    plan = http_read("POST", f"/v1/groups/{LARGE}/plan", {"assignor": "range"})
    events = http_read("GET", f"/v1/events?since={beginning}")
    return {
        **gets(*(f"/v1/groups/{{group}}{rest}" for rest in of_group)),
        **gets(*(f"/v1/topics/{{topic}}{rest}" for rest in ["", "/status", "/layout"])),
        **gets("/v1/keys?search=00"),
        "GET /v1/events": replace(events, min_bytes=10_000_000),
        **gets("/v1/cluster", "/v1/whoami", "/healthz", "/readyz", "/openapi.json"),
        "POST /v1/groups/{group}/plan": plan,
        **descriptions_of_workers(cluster.nodes),
    }


def many_partitions(cluster: Cluster) -> Reads:
    """A group whose partitions take nine tenths of the state budget. Its members then fall silent,
    which makes its description several times as long."""
    node = cluster.nodes[0]
    keep_members(node, LARGE)
    topics = ["orders", "payments", "shipments"]
    members = [Member(node, LARGE, f"{LARGE}-7d9f8b6c5d-{n:05}", topics) for n in range(20)]
    settle(members, 0)
    for topic in topics:
        call(node, "PUT", f"/v1/topics/{topic}", {"partitions": 80_000})
    settle(members, 240_000)
    path = f"/v1/groups/{LARGE}"
    wait_until("the members are silent", lambda: call(node, "GET", path)["stuck_because"])
    return {
        **gets("/v1/groups/{group}", "/v1/groups/{group}/assignment"),
        "POST /v1/groups/{group}/plan": http_read("POST", f"{path}/plan", {"assignor": "range"}),
    }


def long_offsets(cluster: Cluster) -> Reads:
    """Offsets with the longest metadata, which take nine tenths of the state budget."""
    node = cluster.nodes[0]
    [member] = start_group(node, LARGE, 25_000, 1)
    for first in range(0, len(member.keys), 200):
        member.commit(member.keys[first : first + 200], 4_096)
    shard = next(n for n in range(8) if LARGE in _start_of_backup(node, n))
    backup = replace(http_read("GET", f"/v1/backup?shard={shard}"), needs_leader=True)
    return {**gets("/v1/groups/{group}/offsets"), "GET /v1/backup": backup}


def _start_of_backup(node: Node, shard: int) -> str:
    view = call(node, "GET", "/v1/cluster")
    leader = next(n for n in view["nodes"] if n["node_id"] == view["shards"][shard]["leader"])
    with closing(http.client.HTTPConnection(leader["http"])) as connection:
        connection.request("GET", f"/v1/backup?shard={shard}")
        return connection.getresponse().read(10_000).decode()


def many_groups(cluster: Cluster) -> Reads:
    """40,000 leftover groups, and 2,000 topics and groups with settings."""
    node = cluster.nodes[0]
    # Kafka's tools list only groups that use a Kafka topic.
    offset = {"topic": create_kafka_topic(node), "partition": 0, "offset": 1}

    def add(first: int) -> None:
        with closing(http.client.HTTPConnection(node.http)) as connection:
            for n in range(first, 40_000, 20):
                for name, items in ("keys", ["run"]), ("offsets", [offset]):
                    path = f"/v1/groups/job-{uuid.UUID(int=n)}/{name}"
                    connection.request("PUT", path, json.dumps({name: items}))
                    connection.getresponse().read()
        for n in range(first, 2_000, 20):
            call(node, "PUT", f"/v1/topics/topic-{n}", {"partitions": 1})
            keep_members(node, f"job-{uuid.UUID(int=n)}")

    with ThreadPoolExecutor(20) as pool:
        list(pool.map(add, range(20)))
    return {**gets("/v1/groups", "/v1/lag", "/v1/topics", "/metrics"), **lists_of_groups()}


STATES: dict[str, Callable[[Cluster], Reads]] = {
    "keys": many_keys,
    "partitions": many_partitions,
    "offsets": long_offsets,
    "groups": many_groups,
    "kafka": kafka_groups,
}


def all_reads(node: Node) -> set[str]:
    """The operations that a reader may use, and the Kafka reads that Baton answers itself."""
    paths = call(node, "GET", "/openapi.json")["paths"]
    of_http = {f"GET {path}" for path, methods in paths.items() if "get" in methods}
    source = (ROOT / "kafka/src/groups/read_sizes.rs").read_text()
    is_read = source.partition("pub fn is_read")[2].partition("}")[0]
    of_kafka = {*re.findall(r"api::(\w+)", is_read), "FIND_COORDINATOR", "METADATA"}
    return {*of_http, "POST /v1/groups/{group}/plan", *of_kafka}
