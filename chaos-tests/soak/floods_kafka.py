"""librdkafka commits asynchronously for two minutes on strained nodes, while its group rebalances.

No commit may be refused as overload, Kafka's offset may never go back, and the consumer must keep
its membership and hand a partition over in time.
"""

import json
import sys
import time
from contextlib import ExitStack, closing
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from cluster import Cluster, wait_until
from cpu_limit import cpu_limit
from floods_client import Flood
from overload import new_cluster
from readers_kafka import broker

TOPIC = GROUP = "orders"
SECONDS, COMMITS_PER_SECOND = 120, 500
CORES = 0.05
# Three heartbeat intervals: the request to release, the report, and the grant.
REBALANCE_SECONDS = 15


def consumer(bootstrap: str, **settings: object) -> Any:
    from confluent_kafka import Consumer

    own = {"group.id": GROUP, "group.protocol": "consumer", "enable.auto.commit": False}
    return Consumer({"bootstrap.servers": bootstrap} | own | settings)


def is_balanced(cluster: Cluster) -> bool:
    shards = json.loads(cluster.nodes[0].call("/v1/cluster"))["shards"]
    counts = [sum(shard["leader"] == node.number for shard in shards) for node in cluster.nodes]
    return sum(counts) == len(shards) and max(counts) - min(counts) <= 1


def strain(cluster: Cluster) -> None:
    floods = [Flood(node.http, "GET", "/v1/topics", connections=300) for node in cluster.nodes]
    (file := cluster.folder / "floods.json").write_text(json.dumps(list(map(asdict, floods))))
    cluster.start_program(
        sys.executable, str(Path(__file__).with_name("floods_client.py")), str(file)
    )


def commit_and_rebalance(bootstrap: str, upstream: str, stack: ExitStack, cluster: Cluster) -> None:
    from confluent_kafka import TopicPartition

    errors: list[object] = []
    first = consumer(bootstrap, on_commit=lambda error, _: errors.extend(filter(None, [error])))
    second, direct = consumer(bootstrap), consumer(upstream)
    for client in (first, second, direct):
        stack.enter_context(closing(client))

    def commit_revoked(_: object, revoked: list[Any]) -> None:
        """librdkafka releases partitions only once all its commits are answered."""
        last = [TopicPartition(TOPIC, p.partition, offset) for p in revoked]
        first.commit(offsets=last, asynchronous=False)

    first.subscribe(
        [TOPIC],
        on_revoke=commit_revoked,
        on_lost=lambda *_: errors.append("the partitions were lost"),
    )
    wait_until("the consumer has both partitions", lambda: first.poll(0) or first.assignment()[1:])
    second.list_topics(TOPIC)
    strain(cluster)
    began, offset, stored, joined, moved = time.monotonic(), 0, [0, 0], 0.0, 0.0
    while (now := time.monotonic()) < began + SECONDS:
        offset += 1
        owned = [TopicPartition(TOPIC, p.partition, offset) for p in first.assignment()]
        first.commit(offsets=owned, asynchronous=True)
        first.poll(max(began + offset / COMMITS_PER_SECOND - now, 0))
        if not joined and now > began + SECONDS / 2:
            second.subscribe([TOPIC])
            joined = now
        if joined and not moved and (second.poll(0) or second.assignment()):
            moved = now
        if offset % 100 == 0:
            found = direct.committed([TopicPartition(TOPIC, number) for number in (0, 1)])
            earlier, stored = stored, [max(p.offset, 0) for p in found]
            assert earlier[0] <= stored[0] and earlier[1] <= stored[1], (
                f"the offsets {earlier} became {stored}"
            )
    last = TopicPartition(TOPIC, first.assignment()[0].partition, offset + 1)
    first.commit(offsets=[last], asynchronous=False)
    time.sleep(3)
    print(f"{offset} commits, {len(errors)} errors; the rebalance took {moved - joined:.1f} s")
    assert direct.committed([last])[0].offset == offset + 1, "the last commit was undone"
    # Commits that were sent before a rebalance have its old epoch.
    assert not (others := {str(e) for e in errors if "STALE_MEMBER_EPOCH" not in str(e)}), others
    assert joined < moved < joined + REBALANCE_SECONDS, "the partition has moved late"


def commit_asynchronously(folder: Path) -> None:
    from confluent_kafka.admin import AdminClient
    from confluent_kafka.cimpl import NewTopic

    with ExitStack() as stack:
        upstream = stack.enter_context(broker(folder.parent))
        admin = AdminClient({"bootstrap.servers": upstream})
        admin.create_topics([NewTopic(TOPIC, 2, 1)])[TOPIC].result()
        cluster = new_cluster(folder, False, upstream)
        limits = [stack.enter_context(cpu_limit(node)) for node in cluster.nodes]
        # A move of the coordinator makes librdkafka retry its commits, as it does with Kafka.
        wait_until("the leaders are balanced", partial(is_balanced, cluster.start()))
        for limit in limits:
            limit.set(CORES)
        commit_and_rebalance(cluster.variables["BOOTSTRAP"], upstream, stack, cluster)
        logs = [node.log.read_text() for node in cluster.nodes]
        assert all("shedding load" in log for log in logs), "the nodes were not overloaded"
