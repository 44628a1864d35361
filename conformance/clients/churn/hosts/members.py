"""Runs members of the Python client in its argument. ../host.py describes commands and events."""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any

Partitions = Collection[Any]


@dataclass
class Member:
    name: str
    protocol: str
    bootstrap: str
    group: str
    topic: str
    reset: str
    assign_ms: str
    revoke_ms: str
    stop: threading.Event = field(default_factory=threading.Event, init=False)

    def say(self, *words: object) -> None:
        text = " ".join(map(str, words)).replace("\n", " ")
        os.write(1, f"{time.monotonic_ns()} {self.name} {text}\n".encode())

    def report(self, event: str, partitions: Partitions, pause_ms: str = "0") -> None:
        if partitions:
            self.say(event, *(p.partition for p in partitions))
            time.sleep(int(pause_ms) / 1000)

    def assign(self, partitions: Partitions) -> None:
        self.report("assigned", partitions, self.assign_ms)

    def revoke(self, partitions: Partitions) -> None:
        self.report("revoking", partitions, self.revoke_ms)
        self.report("revoked", partitions)

    def process(self, batches: dict[Any, list[Any]]) -> None:
        for records in batches.values():
            for record in records:
                self.say("record", record.partition, record.offset)

    def settings(self) -> dict[str, object]:
        """The settings that kafka-python and aiokafka have in common."""
        return {
            "bootstrap_servers": self.bootstrap.split(","),
            "client_id": self.name,
            "group_id": self.group,
            "auto_offset_reset": self.reset,
            "session_timeout_ms": 30_000,
        }


def run_librdkafka(member: Member) -> None:
    from confluent_kafka import Consumer, KafkaError

    settings = {
        "bootstrap.servers": member.bootstrap,
        "client.id": member.name,
        "group.id": member.group,
        "group.protocol": "consumer" if member.protocol == "consumer" else "classic",
        "auto.offset.reset": member.reset,
        "enable.metrics.push": "false",
    }
    if member.protocol == "cooperative":
        settings["partition.assignment.strategy"] = "cooperative-sticky"
    if member.protocol != "consumer":
        # If its first Metadata request fails, the client does not join until the next refresh.
        settings["topic.metadata.refresh.interval.ms"] = "20000"
    consumer = Consumer(settings)
    consumer.subscribe(
        [member.topic],
        on_assign=lambda _, partitions: member.assign(partitions),
        on_revoke=lambda _, partitions: member.revoke(partitions),
        on_lost=lambda _, partitions: member.report("lost", partitions),
    )
    while not member.stop.is_set():
        record = consumer.poll(0.2)
        if record is not None and (error := record.error()):
            member.say("error", error)
            if error.code() == KafkaError._FATAL:
                break
        elif record is not None:
            member.say("record", record.partition(), record.offset())
    consumer.close()


def run_kafka_python(member: Member) -> None:
    from kafka import ConsumerRebalanceListener, KafkaConsumer
    from kafka.errors import KafkaError

    class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
        on_partitions_assigned = member.assign
        on_partitions_revoked = member.revoke

        def on_partitions_lost(self, lost: Partitions) -> None:
            member.report("lost", lost)

    consumer = KafkaConsumer(**member.settings())
    consumer.subscribe([member.topic], listener=Listener())
    while not member.stop.is_set():
        try:
            # The client loses its assignment if a rebalance outlasts this timeout.
            member.process(consumer.poll(timeout_ms=60_000))
        except KafkaError as error:
            member.say("error", repr(error))
    # `close` calls no listener.
    member.revoke(consumer.assignment())
    consumer.close()


async def run_aiokafka(member: Member) -> None:
    from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener
    from aiokafka.errors import KafkaError

    class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
        async def on_partitions_assigned(self, assigned: Partitions) -> None:
            if not member.stop.is_set():
                member.report("assigned", assigned)
                await asyncio.sleep(int(member.assign_ms) / 1000)

        async def on_partitions_revoked(self, revoked: Partitions) -> None:
            await asyncio.to_thread(member.revoke, revoked)

    consumer = AIOKafkaConsumer(**member.settings())
    consumer.subscribe([member.topic], listener=Listener())
    await consumer.start()
    while not member.stop.is_set():
        try:
            member.process(await consumer.getmany(timeout_ms=500))
        except KafkaError as error:
            member.say("error", repr(error))
    # `stop` calls no listener.
    member.say("closed")
    await consumer.stop()


def run(client: str, member: Member) -> None:
    try:
        if client == "librdkafka":
            run_librdkafka(member)
        elif client == "kafka-python":
            run_kafka_python(member)
        else:
            asyncio.run(run_aiokafka(member))
    except Exception as error:
        member.say("error", repr(error))
    member.say("closed")


def main(client: str) -> None:
    members = {}
    print("ready", flush=True)
    for command, name, *arguments in map(str.split, sys.stdin):
        if command == "start":
            members[name] = Member(name, *arguments)
            threading.Thread(target=run, args=(client, members[name])).start()
        else:
            members.pop(name).stop.set()
    os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1])
