"""Kafka and Baton behind their relays. `src/churn.rs` owns the processes."""

import asyncio
import json
import sys
import urllib.request
from collections.abc import Callable
from functools import partial
from http.client import HTTPException

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from messages import Header
from relay import HOST, Relay

PARTITIONS = 6
KAFKA, BATON = "kafka", "baton"
NODE_DOWN_S = 2


async def ask_launcher(request: str) -> str:
    print(f"launcher: {request}", flush=True)
    return await asyncio.to_thread(sys.stdin.readline)


class Servers:
    def __init__(
        self,
        kafka_port: int,
        node_ports: list[list[int]],
        observe: Callable[[str, Header, str, bytes], None],
    ) -> None:
        self.relays = {server: Relay(partial(observe, server)) for server in (KAFKA, BATON)}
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
