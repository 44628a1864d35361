"""One member of a group: see README.md.

usage: member.py CLIENT PROTOCOL BOOTSTRAP GROUP TOPIC
"""

import asyncio
import os
import sys
import threading
import time

from transactions import PRODUCERS

commands = []
assigned = set()
# With this CA the clients use TLS.
ca = os.environ.get("KAFKA_CA")
has_defaults = "DEFAULTS" in os.environ
one_in_flight = "ONE_IN_FLIGHT" in os.environ


def say(*words):
    print(*words, flush=True)


def change(added, removed):
    """Reports the partitions. A client calls this before it gives up the removed ones."""
    assigned.difference_update(p.partition for p in removed)
    assigned.update(p.partition for p in added)
    if added or removed:
        report()


def report():
    say("assigned", int(time.time() * 1000), *sorted(assigned))


def subscribes():
    """The time from which the group can know of this member."""
    say("subscribes", int(time.time() * 1000))


def listener(base):
    """What kafka-python and aiokafka call when the partitions change."""

    class Listener(base):
        def on_partitions_revoked(self, revoked):
            change([], revoked)

        def on_partitions_assigned(self, assigned):
            change(assigned, [])

    return Listener()


def read_commands():
    for line in sys.stdin:
        commands.append(line.strip())
    commands.append("close")


class Librdkafka:
    def __init__(self, protocol, bootstrap, group, topic, instance, session_ms):
        from confluent_kafka import Consumer

        config = {
            **self.connection(bootstrap),
            "group.id": group,
            "group.protocol": protocol,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
        if not has_defaults:
            config["topic.metadata.refresh.interval.ms"] = 2000
            if protocol == "classic":
                config["session.timeout.ms"] = session_ms
        if instance:
            config["group.instance.id"] = instance
        if one_in_flight:
            config["max.in.flight"] = 1
        for line in os.environ.get("SETTINGS", "").splitlines():
            name, _, value = line.partition("=")
            config[name] = value
        self.bootstrap = bootstrap
        self.commit_s = int(os.environ.get("COMMIT_MS", "0")) / 1000
        self.committed_at = 0.0
        self.consumer = Consumer(config)
        subscribes()
        self.consumer.subscribe(
            [topic],
            on_assign=lambda _, added: change(added, []),
            on_revoke=lambda _, removed: change([], removed),
        )

    def connection(self, bootstrap):
        tls = {"security.protocol": "ssl", "ssl.ca.location": ca}
        return {"bootstrap.servers": bootstrap, **(tls if ca else {})}

    def commit_regularly(self):
        from confluent_kafka import TopicPartition

        now = time.monotonic()
        if self.commit_s and now >= self.committed_at + self.commit_s:
            self.committed_at = now
            offsets = [
                TopicPartition(p.topic, p.partition, max(p.offset, 0))
                for p in self.consumer.position(self.consumer.assignment())
            ]
            if offsets:
                self.consumer.commit(offsets=offsets, asynchronous=True)

    async def poll(self):
        self.commit_regularly()
        message = self.consumer.poll(min(self.commit_s or 0.1, 0.1))
        if message is None:
            return []
        if message.error():
            if message.error().fatal():
                raise RuntimeError(message.error())
            print(message.error(), file=sys.stderr)
            return []
        return [message.value()]

    async def commit(self):
        self.consumer.commit(asynchronous=False)

    async def copy(self, topic, values, transaction, is_committed):
        from confluent_kafka import Producer

        config = {**self.connection(self.bootstrap), "transactional.id": transaction}
        producer = Producer(config)
        producer.init_transactions()
        producer.begin_transaction()
        for value in values:
            producer.produce(topic, value)
        offsets = self.consumer.position(self.consumer.assignment())
        offsets = [o for o in offsets if o.offset >= 0]
        group = self.consumer.consumer_group_metadata()
        producer.send_offsets_to_transaction(offsets, group)
        producer.commit_transaction() if is_committed else producer.abort_transaction()

    async def close(self):
        self.consumer.close()


class LibrdkafkaShare(Librdkafka):
    def __init__(self, bootstrap, group, topic):
        from confluent_kafka import ShareConsumer

        self.consumer = ShareConsumer({**self.connection(bootstrap), "group.id": group})
        self.consumer.subscribe([topic])

    async def poll(self):
        return [message.value() for message in self.consumer.poll(0.1) if not message.error()]

    async def commit(self):
        if errors := [error for error in self.consumer.commit_sync().values() if error]:
            raise RuntimeError(errors)


def settings(bootstrap, group, instance, session_ms):
    """The settings that kafka-python and aiokafka have in common."""
    timing = {"session_timeout_ms": session_ms, "metadata_max_age_ms": 2000}
    return {
        "bootstrap_servers": bootstrap,
        "group_id": group,
        "group_instance_id": instance,
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        **({} if has_defaults else timing),
    }


def subscribe(consumer, topic, listener):
    """Subscribes to a topic, or to a regular expression that begins with `^`."""
    subscribes()
    if topic.startswith("^"):
        consumer.subscribe(pattern=topic, listener=listener)
    else:
        consumer.subscribe([topic], listener=listener)


class KafkaPython:
    def __init__(self, protocol, bootstrap, group, topic, instance, session_ms):
        from kafka import ConsumerRebalanceListener, KafkaConsumer
        from kafka.coordinator.assignors.range import RangePartitionAssignor

        tls = {"security_protocol": "SSL", "ssl_cafile": ca} if ca else {}
        self.connection = {"bootstrap_servers": bootstrap, **tls}
        limit = {"max_in_flight_requests_per_connection": 1} if one_in_flight else {}
        self.consumer = KafkaConsumer(
            **{**settings(bootstrap, group, instance, session_ms), **tls, **limit},
            partition_assignment_strategy=[RangePartitionAssignor],
        )
        subscribe(self.consumer, topic, listener(ConsumerRebalanceListener))

    async def poll(self):
        from kafka.errors import KafkaConnectionError

        try:
            # After a rebalance that takes longer than this, the client has no partitions.
            records = self.consumer.poll(timeout_ms=1000)
        except KafkaConnectionError:
            # The client has asked a dead server for its coordinator, and then for Metadata.
            return []
        return [r.value for batch in records.values() for r in batch]

    async def commit(self):
        self.consumer.commit()

    async def copy(self, topic, values, transaction, is_committed):
        from kafka import KafkaProducer
        from kafka.structs import OffsetAndMetadata

        producer = KafkaProducer(**self.connection, transactional_id=transaction)
        producer.init_transactions()
        producer.begin_transaction()
        for value in values:
            producer.send(topic, value)
        offsets = {
            p: OffsetAndMetadata(self.consumer.position(p), "", -1)
            for p in self.consumer.assignment()
        }
        producer.send_offsets_to_transaction(offsets, self.consumer.group_metadata())
        producer.commit_transaction() if is_committed else producer.abort_transaction()
        producer.close()

    async def close(self):
        self.consumer.close()


class Aiokafka:
    def __init__(self, protocol, bootstrap, group, topic, instance, session_ms):
        from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener
        from aiokafka.coordinator.assignors.range import RangePartitionAssignor
        from aiokafka.helpers import create_ssl_context

        tls = {"security_protocol": "SSL", "ssl_context": create_ssl_context(cafile=ca)} if ca else {}
        self.connection, self.group = {"bootstrap_servers": bootstrap, **tls}, group
        self.consumer = AIOKafkaConsumer(
            **{**settings(bootstrap, group, instance, session_ms), **tls},
            partition_assignment_strategy=[RangePartitionAssignor],
        )
        subscribe(self.consumer, topic, listener(ConsumerRebalanceListener))
        self.started = False

    async def poll(self):
        if not self.started:
            await self.consumer.start()
            self.started = True
        records = await self.consumer.getmany(timeout_ms=100)
        return [r.value for batch in records.values() for r in batch]

    async def commit(self):
        await self.consumer.commit()

    async def copy(self, topic, values, transaction, is_committed):
        from aiokafka import AIOKafkaProducer

        producer = AIOKafkaProducer(**self.connection, transactional_id=transaction)
        await producer.start()
        await producer.begin_transaction()
        for value in values:
            await producer.send(topic, value)
        offsets = {p: await self.consumer.position(p) for p in self.consumer.assignment()}
        await producer.send_offsets_to_transaction(offsets, self.group)
        if is_committed:
            await producer.commit_transaction()
        else:
            await producer.abort_transaction()
        await producer.stop()

    async def close(self):
        await self.consumer.stop()


CLIENTS = {"librdkafka": Librdkafka, "kafka-python": KafkaPython, "aiokafka": Aiokafka}


async def commit(member) -> bool:
    """Returns whether the commit has succeeded. Each library has exceptions of its own."""
    try:
        await member.commit()
    except Exception as error:  # noqa: BLE001
        print(f"commit: {error!r}", file=sys.stderr, flush=True)
        return False
    return True


async def main(client, protocol, bootstrap, group, topic):
    threading.Thread(target=read_commands, daemon=True).start()
    instance = os.environ.get("INSTANCE")
    session_ms = 45_000 if instance else 10_000
    if protocol == "transactions":
        member = PRODUCERS[client](bootstrap, group, topic, ca)
    elif protocol == "share":
        member = LibrdkafkaShare(bootstrap, group, topic)
    else:
        member = CLIENTS[client](protocol, bootstrap, group, topic, instance, session_ms)
    values = []
    while True:
        records = await member.poll()
        for value in records:
            say("record", value.decode())
        values += records
        if commands:
            command = commands.pop(0)
            if command == "close":
                assigned.clear()
                report()
                return await member.close()
            if command != "commit":
                await member.copy(f"{topic}-copy", values, f"{group}-copy", command == "copy")
            elif not await commit(member):
                say("failed")
                continue
            values = []
            say("done")


asyncio.run(main(*sys.argv[1:]))
