"""A topic of the Kafka broker at BATON_KAFKA."""

import pytest

from cluster import needed
from testkit import wait_until


class Broker:
    def __init__(self, topic):
        self.address, self.topic = needed("BATON_KAFKA", "Kafka"), topic
        self.module = pytest.importorskip("confluent_kafka.admin")
        settings = {"bootstrap.servers": self.address}
        self.admin = self.module.AdminClient(settings)
        self.producer = pytest.importorskip("confluent_kafka").Producer(settings)

    def create(self, partitions):
        new = self.module.NewTopic(self.topic, partitions, 1)
        self.admin.create_topics([new])[self.topic].result()
        self.wait_for(partitions)

    def grow(self, partitions):
        more = self.module.NewPartitions(self.topic, partitions)
        self.admin.create_partitions([more])[self.topic].result()
        self.wait_for(partitions)

    def wait_for(self, partitions):
        def known():
            return self.producer.list_topics(self.topic, timeout=20).topics[self.topic].partitions

        wait_until(lambda: len(known()) == partitions)

    def write(self, partition, *values):
        for value in values:
            self.producer.produce(self.topic, value, partition=partition)
        assert self.producer.flush(60) == 0
