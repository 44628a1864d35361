"""Transactional producers with default settings, for host.py. Each commit is one transaction."""

import asyncio
from typing import Any

from consumers import aiokafka_connection, kafka_python_connection, librdkafka_connection
from member import Client


class Librdkafka(Client):
    async def start(self) -> None:
        from confluent_kafka import Consumer, Producer

        connection, name = librdkafka_connection(self.member), self.member.group
        self.group = Consumer(connection | {"group.id": name}).consumer_group_metadata()
        self.producer = Producer(connection | {"transactional.id": name})
        self.producer.init_transactions()

    async def commit(self) -> None:
        from confluent_kafka import KafkaException, TopicPartition

        self.producer.begin_transaction()
        try:
            self.producer.produce(self.member.topic, b"x")
            offsets = [TopicPartition(self.member.topic, 0, 0)]
            self.producer.send_offsets_to_transaction(offsets, self.group)
            self.producer.commit_transaction()
        except KafkaException:
            self.producer.abort_transaction()
            raise


class KafkaPython(Client):
    """The client drops a request if its coordinator is unreachable, and then waits forever.

    It has no timeout for that, so the application needs its own and must replace the producer.
    """

    TIMEOUT_S = 10

    async def start(self) -> None:
        from kafka import KafkaProducer

        connection = kafka_python_connection(self.member)
        self.producer = KafkaProducer(**connection, transactional_id=self.member.group)
        self.producer.init_transactions()

    def transact(self, producer: Any) -> None:
        producer.begin_transaction()
        producer.send(self.member.topic, b"x")
        producer.commit_transaction()

    async def commit(self) -> None:
        try:
            await asyncio.wait_for(asyncio.to_thread(self.transact, self.producer), self.TIMEOUT_S)
        except TimeoutError:
            await self.start()
            raise


class Aiokafka(Client):
    async def start(self) -> None:
        from aiokafka import AIOKafkaProducer

        connection = aiokafka_connection(self.member)
        self.producer = AIOKafkaProducer(**connection, transactional_id=self.member.group)
        await self.producer.start()

    async def commit(self) -> None:
        async with self.producer.transaction():
            await self.producer.send_and_wait(self.member.topic, b"x")


PRODUCERS: dict[str, type[Client]] = {
    "librdkafka": Librdkafka,
    "kafka-python": KafkaPython,
    "aiokafka": Aiokafka,
}
