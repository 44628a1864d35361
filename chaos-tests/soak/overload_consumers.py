"""The fleet of clients/scenarios/README.md with librdkafka's consumers of the topic `fleet`.

Kafka's protocol has no fencing token, so the time of the assignment stands in for it. Every second
writer commits asynchronously, and so sends its commits without awaiting the responses.
"""

import os
import sys
import threading
import time
from contextlib import suppress
from typing import Any

from confluent_kafka import Consumer, KafkaException, TopicPartition

TOPIC = "fleet"
# The pause of a writer that commits asynchronously.
PAUSE_SECONDS = 0.05


def say(*words: object) -> None:
    sys.stdout.write(" ".join(map(str, words)) + "\n")


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Member:
    def __init__(self, number: int, group: str) -> None:
        self.number, self.group = number, group
        self.tokens: dict[int, int] = {}
        ca = os.environ.get("BATON_CA")
        settings: dict[str, Any] = {
            "bootstrap.servers": os.environ["BOOTSTRAP"],
            "group.id": group,
            "group.protocol": "consumer",
            "enable.auto.commit": False,
            "on_commit": self.on_commit,
            **({"security.protocol": "ssl", "ssl.ca.location": ca} if ca else {}),
        }
        self.consumer = Consumer(settings)

    def on_assign(self, _: object, partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            say("start", self.group)
            self.tokens[partition.partition] = time.time_ns()

    def on_revoke(self, _: object, partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            self.tokens.pop(partition.partition, None)

    def on_commit(self, error: object, _: object) -> None:
        if error is None:
            say("commit", self.group)

    def run(self) -> None:
        self.consumer.subscribe([TOPIC], on_assign=self.on_assign, on_revoke=self.on_revoke)
        while True:
            for partition, token in self.tokens.items():
                say("use", self.group, self.number, partition, token, now_ms(), now_ms())
            if self.tokens and self.group.startswith("writer") and os.path.exists("flood"):
                self.commit()
            else:
                self.consumer.poll(0.5)

    def commit(self) -> None:
        offsets = [TopicPartition(TOPIC, partition, 0) for partition in self.tokens]
        with suppress(KafkaException):
            if self.number % 2:
                self.consumer.commit(offsets=offsets, asynchronous=True)
            else:
                self.consumer.commit(offsets=offsets, asynchronous=False)
        self.consumer.poll(PAUSE_SECONDS if self.number % 2 else 0)


if __name__ == "__main__":
    for number, group in enumerate(os.environ["FLEET"].split()):
        threading.Thread(target=Member(number, group).run).start()
