"""Transactional producers with default settings, for member.py. Each commit is one transaction."""

import asyncio


class Transactions:
    def __init__(self, bootstrap, name, topic, ca):
        self.bootstrap = bootstrap
        self.name = name
        self.topic = topic
        self.ca = ca
        self.producer = None

    async def poll(self):
        if self.producer is None:
            await self.start()
        await asyncio.sleep(0.1)
        return []

    async def close(self):
        pass


class Librdkafka(Transactions):
    async def start(self):
        from confluent_kafka import Consumer, Producer

        tls = {"security.protocol": "ssl", "ssl.ca.location": self.ca} if self.ca else {}
        config = {"bootstrap.servers": self.bootstrap, **tls}
        self.group = Consumer({**config, "group.id": self.name}).consumer_group_metadata()
        self.producer = Producer({**config, "transactional.id": self.name})
        self.producer.init_transactions()

    async def commit(self):
        from confluent_kafka import KafkaException, TopicPartition

        self.producer.begin_transaction()
        try:
            self.producer.produce(self.topic, b"x")
            offsets = [TopicPartition(self.topic, 0, 0)]
            self.producer.send_offsets_to_transaction(offsets, self.group)
            self.producer.commit_transaction()
        except KafkaException:
            self.producer.abort_transaction()
            raise


class KafkaPython(Transactions):
    """The client drops a request if its coordinator is unreachable, and then waits forever.

    It has no timeout for that, so the application needs its own and must replace the producer.
    """

    TIMEOUT_S = 10

    async def start(self):
        from kafka import KafkaProducer

        tls = {"security_protocol": "SSL", "ssl_cafile": self.ca} if self.ca else {}
        self.producer = KafkaProducer(
            bootstrap_servers=self.bootstrap, transactional_id=self.name, **tls
        )
        self.producer.init_transactions()

    def transact(self, producer):
        producer.begin_transaction()
        producer.send(self.topic, b"x")
        producer.commit_transaction()

    async def commit(self):
        try:
            await asyncio.wait_for(asyncio.to_thread(self.transact, self.producer), self.TIMEOUT_S)
        except TimeoutError:
            self.producer = None
            raise


class Aiokafka(Transactions):
    async def start(self):
        from aiokafka import AIOKafkaProducer
        from aiokafka.helpers import create_ssl_context

        tls = {}
        if self.ca:
            tls = {"security_protocol": "SSL", "ssl_context": create_ssl_context(cafile=self.ca)}
        self.producer = AIOKafkaProducer(
            bootstrap_servers=self.bootstrap, transactional_id=self.name, **tls
        )
        await self.producer.start()

    async def commit(self):
        async with self.producer.transaction():
            await self.producer.send_and_wait(self.topic, b"x")


PRODUCERS = {"librdkafka": Librdkafka, "kafka-python": KafkaPython, "aiokafka": Aiokafka}
