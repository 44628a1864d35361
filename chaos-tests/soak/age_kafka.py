"""Groups of librdkafka consumers that come and go through the nodes' Kafka ports."""

import secrets
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from cluster import PATIENCE, Cluster, wait_until

PARTITIONS = 48


def create_topic(upstream: str) -> str:
    topic = f"age-{secrets.token_hex(4)}"
    admin = AdminClient({"bootstrap.servers": upstream})
    admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result(PATIENCE)
    return topic


class KafkaGroup:
    """Groups with an even number use the consumer protocol, the others the classic protocol."""

    def __init__(self, cluster: Cluster, topic: str, number: int) -> None:
        self.cluster, self.topic = cluster, topic
        self.name = f"{topic}-{number}"
        self.protocol = "classic" if number % 2 else "consumer"
        self.offset = 0

    def _connect(self) -> Consumer:
        servers = ",".join(node.options["kafka"] for node in self.cluster.nodes)
        group = {"group.id": self.name, "group.protocol": self.protocol}
        return Consumer(
            {"bootstrap.servers": servers, "enable.auto.commit": False, "log_level": 2, **group}
        )

    def deploy(self) -> None:
        """A consumer joins, commits all partitions and leaves."""
        self.offset += 1
        offsets = [TopicPartition(self.topic, p, self.offset) for p in range(PARTITIONS)]

        def has_committed() -> bool:
            consumer.poll(0.1)
            if len(consumer.assignment()) < PARTITIONS:
                return False
            try:
                results = consumer.commit(offsets=offsets, asynchronous=False)
            except KafkaException:
                return False
            return not any(result.error for result in results)

        with closing(self._connect()) as consumer:
            consumer.subscribe([self.topic])
            wait_until(f"a consumer of {self.name} commits", has_committed)

    def has_offsets(self) -> bool:
        partitions = [TopicPartition(self.topic, p) for p in range(PARTITIONS)]
        with closing(self._connect()) as consumer:
            return all(p.offset == self.offset for p in consumer.committed(partitions, PATIENCE))
