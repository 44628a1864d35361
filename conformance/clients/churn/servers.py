"""Kafka and Baton behind their relays. `src/churn.rs` owns the processes."""

import asyncio
import json
import socket
import sys
import urllib.request
from collections.abc import Callable
from functools import partial
from http.client import HTTPException
from typing import Any

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

import wire
from messages import NOT_COORDINATOR, Decoder, Header
from relay import HOST, Relay

PARTITIONS = 6
KAFKA, BATON = "kafka", "baton"
NODE_DOWN_S = 2
# A group with a backlog has committed the first offset, and its partitions end at the second.
COMMITTED, BACKLOG_END = 5, 10


async def ask_launcher(request: str) -> str:
    print(f"launcher: {request}", flush=True)
    return await asyncio.to_thread(sys.stdin.readline)


class Servers:
    def __init__(
        self,
        kafka_port: int,
        node_ports: list[list[int]],
        observe: Callable[[str, Header, str, bytes], None],
        decoder: Decoder,
    ) -> None:
        self.relays = {name: Relay(partial(observe, name), decoder) for name in (KAFKA, BATON)}
        self._decoder = decoder
        self.addresses = {
            KAFKA: f"{HOST}:{kafka_port}",
            BATON: ",".join(f"{HOST}:{ports[0]}" for ports in node_ports),
        }
        self._kafka_port = kafka_port
        self._node_ports = node_ports
        self._http = ""

    async def start(self, topics: list[str]) -> None:
        await self.relays[KAFKA].listen([self._kafka_port])
        admin = AdminClient({"bootstrap.servers": self.addresses[KAFKA], "log_level": 2})
        for created in admin.create_topics([NewTopic(t, PARTITIONS, 1) for t in topics]).values():
            await asyncio.wrap_future(created)
        self._http = (await ask_launcher("start cluster")).strip()
        for ports in self._node_ports:
            await self.relays[BATON].listen(ports)

    async def create_backlog(self, topic: str, groups: list[str]) -> None:
        """Gives the groups an offset that differs from both ends of each partition."""
        settings: dict[str, Any] = {"bootstrap.servers": self.addresses[KAFKA], "log_level": 2}
        producer, admin = Producer(settings), AdminClient(settings)
        for partition in BACKLOG_END * list(range(PARTITIONS)):
            producer.produce(topic, b"x", partition=partition)
        await asyncio.to_thread(producer.flush)
        offsets = [TopicPartition(topic, partition, COMMITTED) for partition in range(PARTITIONS)]
        for group in groups:
            commit = [ConsumerGroupTopicPartitions(group, offsets)]
            # Kafka refuses commits while its coordinator starts. The run has a deadline.
            while True:
                altered = admin.alter_consumer_group_offsets(commit)[group]
                stored = await asyncio.wrap_future(altered)
                if not any(partition.error for partition in stored.topic_partitions):
                    break
                await asyncio.sleep(0.2)

    def find_follower(self, group: str) -> int:
        """The port of a node that does not coordinate the group. This call blocks."""
        for port, _ in self._node_ports:
            with socket.create_connection(("127.0.0.1", port), timeout=30) as node:
                read = wire.call(node, self._decoder.messages, "OffsetFetch", 2, {"GroupId": group})
            if read["ErrorCode"] == NOT_COORDINATOR:
                return port
        raise RuntimeError(f"every node answers for {group}")

    async def produce(self, topic: str) -> None:
        """Writes one record per partition and second until it is cancelled."""
        producer = Producer({"bootstrap.servers": self.addresses[KAFKA], "log_level": 2})
        while True:
            for partition in range(PARTITIONS):
                producer.produce(topic, b"x", partition=partition)
            producer.poll(0)
            await asyncio.sleep(1)

    async def restart_node(self, node: int) -> None:
        self.relays[BATON].refuse(self._node_ports[node - 1])
        await ask_launcher(f"kill {node}")
        await asyncio.sleep(NODE_DOWN_S)
        await ask_launcher(f"start {node}")
        await self.relays[BATON].listen(self._node_ports[node - 1])

    def describe(self, group: str) -> object:
        """Baton's view of a group, or the error. This call blocks."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{self._http}/v1/groups/{group}", timeout=30) as response:
                return json.load(response)
        except (OSError, HTTPException) as error:
            return error
