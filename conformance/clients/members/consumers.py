"""The consumers of the Python clients, for host.py. Each imports only its own library."""

import asyncio
import contextlib
import os
import time
from typing import Any

from member import CA, Client, Member, Partitions

Records = list[tuple[int, int, bytes]]
QUICK_METADATA_MS = 2000


def librdkafka_connection(member: Member) -> dict[str, Any]:
    tls = {"security.protocol": "ssl", "ssl.ca.location": CA} if CA else {}
    return {"bootstrap.servers": member.bootstrap, **tls}


def kafka_python_connection(member: Member) -> dict[str, Any]:
    tls = {"security_protocol": "SSL", "ssl_cafile": CA} if CA else {}
    return {"bootstrap_servers": member.bootstrap.split(","), **tls}


def aiokafka_connection(member: Member) -> dict[str, Any]:
    from aiokafka.helpers import create_ssl_context

    tls = {"security_protocol": "SSL", "ssl_context": create_ssl_context(cafile=CA)} if CA else {}
    return {"bootstrap_servers": member.bootstrap.split(","), **tls}


def without_none(settings: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in settings.items() if value is not None}


class Librdkafka(Client):
    def settings(self) -> dict[str, Any]:
        member, option = self.member, self.member.options.get
        is_classic = member.protocol != "consumer"
        metadata_ms = QUICK_METADATA_MS if option("quick") else option("metadata_ms")
        settings = {
            "client.id": option("client_id"),
            "group.id": member.group,
            "group.instance.id": option("instance"),
            "group.protocol": "classic" if is_classic else "consumer",
            "session.timeout.ms": option("session_ms") if is_classic else None,
            "auto.offset.reset": member.reset,
            "enable.auto.commit": member.commits in ("auto", "stored"),
            "enable.auto.offset.store": member.commits != "stored",
            "topic.metadata.refresh.interval.ms": metadata_ms,
            "max.in.flight": 1 if option("one_in_flight") else None,
        }
        if member.protocol == "cooperative":
            settings["partition.assignment.strategy"] = "cooperative-sticky"
        further = dict(line.split("=", 1) for line in os.environ.get("SETTINGS", "").splitlines())
        return librdkafka_connection(member) | without_none(settings) | further

    async def start(self) -> None:
        from confluent_kafka import Consumer

        member = self.member

        def revoke(_: object, partitions: Partitions) -> None:
            self.commit_if("on-revoke")
            member.revoke(partitions)

        self.committed_at = 0.0
        self.consumer: Any = Consumer(self.settings())
        member.say("subscribes")
        self.consumer.subscribe(
            [member.topic],
            on_assign=lambda _, partitions: member.assign(partitions),
            on_revoke=revoke,
            on_lost=lambda _, partitions: member.report("lost", partitions),
        )

    def commit_if(self, way: str) -> None:
        from confluent_kafka import KafkaException

        if way == self.member.commits:
            # It also fails if there is nothing to commit.
            with contextlib.suppress(KafkaException):
                self.consumer.commit(asynchronous=False)

    def commit_regularly(self, interval: float) -> None:
        """Automatic commits would leave out the offsets that have not changed."""
        from confluent_kafka import TopicPartition

        if time.monotonic() >= self.committed_at + interval:
            self.committed_at = time.monotonic()
            positions = self.consumer.position(self.consumer.assignment())
            offsets = [TopicPartition(p.topic, p.partition, max(p.offset, 0)) for p in positions]
            if offsets:
                self.consumer.commit(offsets=offsets, asynchronous=True)

    async def poll(self) -> Records:
        from confluent_kafka import KafkaError, KafkaException

        timeout = self.member.number("poll_ms", 100) / 1000
        if interval := self.member.seconds("commit_ms"):
            self.commit_regularly(interval)
            timeout = min(timeout, interval)
        message = self.consumer.poll(timeout)
        if message is None:
            return []
        if error := message.error():
            if error.fatal() or error.code() == KafkaError._FATAL:
                raise KafkaException(error)
            self.member.say("error", error)
            return []
        if self.member.commits == "stored":
            self.consumer.store_offsets(message)
        elif self.member.commits == "async":
            self.consumer.commit(message=message, asynchronous=True)
        return [(message.partition(), message.offset(), message.value())]

    async def commit(self) -> None:
        self.consumer.commit(asynchronous=False)

    async def copy(self, values: list[bytes], is_committed: bool) -> None:
        from confluent_kafka import Producer

        member = self.member
        transaction = {"transactional.id": f"{member.group}-copy"}
        producer = Producer(librdkafka_connection(member) | transaction)
        producer.init_transactions()
        producer.begin_transaction()
        for value in values:
            producer.produce(f"{member.topic}-copy", value)
        offsets = [o for o in self.consumer.position(self.consumer.assignment()) if o.offset >= 0]
        producer.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata())
        if is_committed:
            producer.commit_transaction()
        else:
            producer.abort_transaction()

    async def close(self) -> None:
        self.commit_if("before-close")
        self.consumer.close()


class LibrdkafkaShare(Client):
    async def start(self) -> None:
        from confluent_kafka import ShareConsumer

        group = {"group.id": self.member.group}
        self.consumer: Any = ShareConsumer(librdkafka_connection(self.member) | group)
        self.consumer.subscribe([self.member.topic])

    async def poll(self) -> Records:
        messages = self.consumer.poll(0.1)
        return [(m.partition(), m.offset(), m.value()) for m in messages if not m.error()]

    async def commit(self) -> None:
        if errors := [error for error in self.consumer.commit_sync().values() if error]:
            raise RuntimeError(errors)

    async def close(self) -> None:
        self.consumer.close()


class PurePython(Client):
    """What kafka-python and aiokafka have in common."""

    consumer: Any

    def settings(self, assignor: type) -> dict[str, Any]:
        member, option = self.member, self.member.options.get
        return without_none(
            {
                "client_id": option("client_id"),
                "group_id": member.group,
                "group_instance_id": option("instance"),
                "auto_offset_reset": member.reset,
                "enable_auto_commit": member.commits == "auto",
                "session_timeout_ms": member.number("session_ms") or None,
                "metadata_max_age_ms": QUICK_METADATA_MS if option("quick") else None,
                "partition_assignment_strategy": [assignor],
            }
        )

    def subscribe(self, listener: object) -> None:
        self.member.say("subscribes")
        if (topic := self.member.topic).startswith("^"):
            self.consumer.subscribe(pattern=topic, listener=listener)
        else:
            self.consumer.subscribe([topic], listener=listener)

    @staticmethod
    def flatten(batches: dict[Any, list[Any]]) -> Records:
        return [(r.partition, r.offset, r.value) for batch in batches.values() for r in batch]


class KafkaPython(PurePython):
    async def start(self) -> None:
        from kafka import ConsumerRebalanceListener, KafkaConsumer
        from kafka.coordinator.assignors.range import RangePartitionAssignor

        member = self.member

        class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
            on_partitions_assigned = member.assign
            on_partitions_revoked = member.revoke

            def on_partitions_lost(self, lost: Partitions) -> None:
                member.report("lost", lost)

        settings = self.settings(RangePartitionAssignor)
        if "one_in_flight" in member.options:
            settings["max_in_flight_requests_per_connection"] = 1
        self.consumer = KafkaConsumer(**kafka_python_connection(member), **settings)
        self.subscribe(Listener())

    async def poll(self) -> Records:
        from kafka.errors import KafkaError

        try:
            # The client loses its assignment if a rebalance outlasts this timeout.
            return self.flatten(self.consumer.poll(timeout_ms=self.member.number("poll_ms", 1000)))
        except KafkaError as error:
            self.member.say("error", repr(error))
            return []

    async def commit(self) -> None:
        self.consumer.commit()

    async def copy(self, values: list[bytes], is_committed: bool) -> None:
        from kafka import KafkaProducer
        from kafka.structs import OffsetAndMetadata

        member, consumer = self.member, self.consumer
        connection = kafka_python_connection(member)
        producer = KafkaProducer(**connection, transactional_id=f"{member.group}-copy")
        producer.init_transactions()
        producer.begin_transaction()
        for value in values:
            producer.send(f"{member.topic}-copy", value)
        offsets = {
            p: OffsetAndMetadata(consumer.position(p), "", -1) for p in consumer.assignment()
        }
        producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
        if is_committed:
            producer.commit_transaction()
        else:
            producer.abort_transaction()
        producer.close()

    async def close(self) -> None:
        # `close` calls no listener.
        self.member.revoke(self.consumer.assignment())
        self.consumer.close()


class Aiokafka(PurePython):
    async def start(self) -> None:
        from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener
        from aiokafka.coordinator.assignors.range import RangePartitionAssignor

        member = self.member

        class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
            async def on_partitions_assigned(self, assigned: Partitions) -> None:
                if not member.is_stopping:
                    member.report("assigned", assigned)
                    await asyncio.sleep(member.seconds("assign_ms"))

            async def on_partitions_revoked(self, revoked: Partitions) -> None:
                await asyncio.to_thread(member.revoke, revoked)

        settings = self.settings(RangePartitionAssignor)
        self.consumer = AIOKafkaConsumer(**aiokafka_connection(member), **settings)
        self.subscribe(Listener())
        await self.consumer.start()

    async def poll(self) -> Records:
        from aiokafka.errors import KafkaError

        try:
            timeout = self.member.number("poll_ms", 100)
            return self.flatten(await self.consumer.getmany(timeout_ms=timeout))
        except KafkaError as error:
            self.member.say("error", repr(error))
            return []

    async def commit(self) -> None:
        await self.consumer.commit()

    async def copy(self, values: list[bytes], is_committed: bool) -> None:
        from aiokafka import AIOKafkaProducer

        member = self.member
        connection = aiokafka_connection(member)
        producer = AIOKafkaProducer(**connection, transactional_id=f"{member.group}-copy")
        await producer.start()
        await producer.begin_transaction()
        for value in values:
            await producer.send(f"{member.topic}-copy", value)
        offsets = {p: await self.consumer.position(p) for p in self.consumer.assignment()}
        await producer.send_offsets_to_transaction(offsets, member.group)
        await (producer.commit_transaction() if is_committed else producer.abort_transaction())
        await producer.stop()

    async def close(self) -> None:
        # `stop` calls no listener.
        self.member.report("revoked", self.consumer.assignment())
        await self.consumer.stop()


CONSUMERS: dict[str, type[Client]] = {
    "librdkafka": Librdkafka,
    "kafka-python": KafkaPython,
    "aiokafka": Aiokafka,
}
