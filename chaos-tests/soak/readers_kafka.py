"""Kafka's groups at the documented limits, and the Kafka reads that they make expensive."""

import asyncio
import os
import signal
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from cluster import PATIENCE, PROGRAMS, Cluster, Node, reserve_port, wait_until
from exhaust import call, keep_members
from readers_clients import LARGE, Read, Reads, kafka_read, receive

NO_TAGS = NULL = b"\x00"
EMPTY = b"\x01"
MEGABYTE = 1_000_000


@contextmanager
def broker(folder: Path) -> Iterator[str]:
    """Runs a Kafka broker, and yields its address."""
    port = str(reserve_port())
    command = [str(PROGRAMS / "baton-kafka-clients"), "kafka", "--port", port]
    environment = os.environ | {"TMPDIR": str(folder)}
    with subprocess.Popen(
        command, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        try:
            assert any("listens on" in line for line in process.stdout or []), "Kafka has exited"
            yield f"127.0.0.1:{port}"
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def _int32(number: int) -> bytes:
    return struct.pack(">i", number)


def _string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def _array(items: list[bytes]) -> bytes:
    return _int32(len(items)) + b"".join(items)


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _compact_string(text: str) -> bytes:
    return _varint(len(text) + 1) + text.encode()


def _compact_array(items: list[bytes]) -> bytes:
    return _varint(len(items) + 1) + b"".join(items)


def _flexible(key: int, version: int, fields: list[bytes], min_bytes: int = 0) -> Read:
    return kafka_read(key, version, NO_TAGS + b"".join(fields) + NO_TAGS, min_bytes)


def _describe(key: int, version: int, group: str, min_bytes: int) -> Read:
    return _flexible(key, version, [_compact_array([_compact_string(group)]), b"\x00"], min_bytes)


def create_kafka_topic(node: Node) -> str:
    """Returns the topic's name once Baton knows it."""
    name, replicas = "events", struct.pack(">h", 1)
    topic = _string(name) + _int32(48) + replicas + _array([]) * 2
    create = kafka_read(19, 2, _array([topic]) + _int32(30_000) + b"\x00", 0)

    def is_known() -> bool:
        asyncio.run(receive(node.options["upstream"], create))
        return "code" not in call(node, "GET", f"/v1/topics/{name}")

    wait_until("Baton knows Kafka's topic", is_known)
    return name


def _join(nodes: list[Node], heartbeat: Read, describe: Read) -> None:
    """Repeats a member's first heartbeat until the group's description includes the member."""

    async def has_joined() -> bool:
        for node in nodes:
            await receive(node.options["kafka"], heartbeat)
            if await receive(node.options["kafka"], describe):
                return True
        return False

    wait_until("the member joins", lambda: asyncio.run(asyncio.wait_for(has_joined(), PATIENCE)))


def _start_streams_group(nodes: list[Node]) -> Read:
    """20 members with the longest tags. Returns the read that describes them."""
    subtopology = _compact_string("0") + _compact_array([_compact_string("input")]) + EMPTY * 5
    topology = b"\x01" + _int32(0) + _compact_array([subtopology + NO_TAGS]) + NO_TAGS
    tags = [_compact_string(f"t{n}") + _compact_string("x" * 32_000) + NO_TAGS for n in range(32)]
    heartbeats = []
    for n in range(1, 21):
        member = [_compact_string(LARGE), _compact_string(f"m{n}"), _int32(0), _int32(0), NULL * 2]
        process = [_compact_string(f"p{n}"), b"\xff", _compact_array(tags), NULL * 2, b"\x00"]
        heartbeat = _flexible(88, 0, [*member, _int32(60_000), topology, EMPTY * 3, *process])
        describe = _describe(89, 0, LARGE, n * MEGABYTE)
        _join(nodes, heartbeat, describe)
        heartbeats.append(heartbeat)
    return replace(describe, heartbeats=tuple(heartbeats))


def _long_subscription() -> bytes:
    return _compact_array([_compact_string(f"{n:x<249}") for n in range(4_100)])


def _start_share_group(nodes: list[Node]) -> Read:
    """A member with a long subscription. Returns the read that describes it."""
    member = [_compact_string("shared"), _compact_string("m"), _int32(0), NULL]
    heartbeat = _flexible(76, 1, [*member, _long_subscription()])
    describe = _describe(77, 1, "shared", MEGABYTE)
    _join(nodes, heartbeat, describe)
    return replace(describe, heartbeats=(heartbeat,))


def kafka_groups(cluster: Cluster) -> Reads:
    """A Streams group, a share group, and requests that name 100,000 partitions or groups."""
    numbers = [_int32(partition) for partition in range(100_000)]
    topics = _array([_string("input") + _array(numbers)])
    fetch = kafka_read(9, 2, _string(LARGE) + topics, MEGABYTE)
    topics = _compact_array([_compact_string("input") + _compact_array(numbers) + NO_TAGS])
    groups = _compact_array([_compact_string("shared") + topics + NO_TAGS])
    names = _compact_array([_compact_string(str(n)) for n in range(100_000)])
    return {
        "SHARE_GROUP_DESCRIBE": _start_share_group(cluster.nodes),
        "DESCRIBE_SHARE_GROUP_OFFSETS": _flexible(90, 0, [groups], MEGABYTE),
        "STREAMS_GROUP_DESCRIBE": _start_streams_group(cluster.nodes),
        "OFFSET_FETCH": replace(fetch, needs_leader=True),
        "OFFSET_FETCH, refused": replace(fetch, min_bytes=0),
        "FIND_COORDINATOR": _flexible(10, 4, [b"\x00", names], MEGABYTE),
    }


def without_kafka(node: Node) -> Reads:
    """Baton answers Metadata itself while Kafka is down."""
    wait_until("Baton notices", lambda: "unreachable" in str(call(node, "GET", "/v1/cluster")))
    names = _array([_string(f"topic-{n}") for n in range(100_000)])
    return {"METADATA": kafka_read(3, 4, names + b"\x00", MEGABYTE)}


def descriptions_of_workers(nodes: list[Node]) -> Reads:
    """For a large group of HTTP workers. Its description leaves out the keys, so each read also
    names a group with a long subscription."""
    member = [_compact_string("wide"), _compact_string("m"), _int32(0), NULL * 2, _int32(60_000)]
    heartbeat = _flexible(68, 1, [*member, _long_subscription(), NULL * 2, EMPTY])
    keep_members(nodes[0], "wide")
    _join(nodes, heartbeat, _describe(69, 0, "wide", MEGABYTE))
    workers = _describe(69, 0, LARGE, 1_000)
    address = nodes[0].options["kafka"]
    wait_until("Kafka's tools see the workers", lambda: asyncio.run(receive(address, workers)))
    classic = _array([_string(LARGE), _string("wide")] * 500)
    consumer = _compact_array([_compact_string(LARGE), _compact_string("wide")])
    return {
        "DESCRIBE_GROUPS": kafka_read(15, 0, classic, MEGABYTE),
        "CONSUMER_GROUP_DESCRIBE": _flexible(69, 0, [consumer, b"\x00"], MEGABYTE),
    }


def lists_of_groups() -> Reads:
    """For 40,000 groups, of which 2,000 have settings."""
    resources = _array([b"\x20" + _string(f"job-{n}") + _int32(-1) for n in range(2_000)])
    return {
        "LIST_GROUPS": _flexible(16, 3, [], 500_000),
        "LIST_CONFIG_RESOURCES": _flexible(74, 1, [_compact_array([b"\x20"])], 80_000),
        "DESCRIBE_CONFIGS": kafka_read(32, 1, resources + b"\x00", MEGABYTE),
    }
