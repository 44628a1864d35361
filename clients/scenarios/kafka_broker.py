"""A topic of the Kafka broker at BATON_KAFKA."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from cluster import needed
from testkit import wait_until


class Broker:
    def __init__(self, topic):
        self.address, self.topic = needed("BATON_KAFKA", "Kafka"), topic
        self.module = pytest.importorskip("confluent_kafka.admin")
        settings = {"bootstrap.servers": self.address}
        self.admin = self.module.AdminClient(settings)
        self.client = pytest.importorskip("confluent_kafka")
        self.producer = self.client.Producer(settings)

    def create(self, partitions, config=None):
        new = self.module.NewTopic(self.topic, partitions, 1, config=config or {})
        self.admin.create_topics([new])[self.topic].result()
        self.wait_for(partitions)

    def recreate(self, partitions: int) -> None:
        self.admin.delete_topics([self.topic])[self.topic].result()
        wait_until(lambda: self.topic not in self.admin.list_topics(timeout=20).topics)
        self.producer = self.client.Producer({"bootstrap.servers": self.address})
        self.create(partitions)

    def delete_before(self, partition: int, offset: int) -> None:
        """As retention does."""
        name = self.client.TopicPartition(self.topic, partition, offset)
        for deletion in self.admin.delete_records([name]).values():
            deletion.result()

    @contextmanager
    def transaction(self, partition: int, *values: str, timestamp: int = 0) -> Iterator[None]:
        """Writes the values, and commits them at the end of the block."""
        settings = {"bootstrap.servers": self.address, "transaction.timeout.ms": 120_000}
        producer = self.client.Producer(settings | {"transactional.id": secrets.token_hex(8)})
        producer.init_transactions(60)
        producer.begin_transaction()
        for value in values:
            producer.produce(self.topic, value, partition=partition, timestamp=timestamp)
        assert producer.flush(60) == 0
        yield
        producer.commit_transaction(60)

    def grow(self, partitions):
        more = self.module.NewPartitions(self.topic, partitions)
        self.admin.create_partitions([more])[self.topic].result()
        self.wait_for(partitions)

    def wait_for(self, partitions):
        def known():
            return self.producer.list_topics(self.topic, timeout=20).topics[self.topic].partitions

        wait_until(lambda: len(known()) == partitions)

    def wait_for_end(self, partition: int, offset: int) -> None:
        """Kafka writes a transaction's marker after it has acknowledged the commit."""
        name = self.client.TopicPartition(self.topic, partition)
        request = {name: self.module.OffsetSpec.latest()}
        wait_until(lambda: self.admin.list_offsets(request)[name].result().offset == offset)

    def value_from(self, partition: int, offset: int) -> str:
        with self.client.Consumer({"bootstrap.servers": self.address, "group.id": "-"}) as consumer:
            consumer.assign([self.client.TopicPartition(self.topic, partition, offset)])
            return consumer.poll(60).value().decode()

    def write(self, partition, *values, **fields):
        for value in values:
            self.producer.produce(self.topic, value, partition=partition, **fields)
        assert self.producer.flush(60) == 0
