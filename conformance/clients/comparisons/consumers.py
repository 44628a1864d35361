"""Hosts groups of four consumers for shutdowns.py: see README.md.

usage: consumers.py CLIENT PROTOCOL COMMITS BOOTSTRAP TOPIC GROUP ...
"""

import asyncio
import contextlib
import os
import queue
import sys
import threading
import time
from collections.abc import Iterable
from typing import Any

import aiokafka
import confluent_kafka
import kafka

CLIENT, PROTOCOL, COMMITS, BOOTSTRAP, TOPIC, *GROUPS = sys.argv[1:]
CONSUMERS = 4
POLL_S = 0.1


class Worker:
    """What the application knows of one consumer."""

    def __init__(self, group: str, number: int) -> None:
        self.group, self.number = group, number
        self.gaps: queue.Queue[float] = queue.Queue()
        self.count = 0

    def owns(self, count: int) -> None:
        if count != self.count:
            self.count = count
            say(f"owns {self.group} {self.number} {count}")

    def process(self, records: Iterable[Any]) -> None:
        for record in records:
            say(f"processed {self.group} {record.partition} {record.offset}")

    def is_running(self) -> bool:
        return self.gaps.empty()

    def seconds_until_close(self) -> float:
        return self.number * self.gaps.get()


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def run_librdkafka(worker: Worker) -> None:
    config: dict[str, Any] = {
        "bootstrap.servers": BOOTSTRAP,
        "group.id": worker.group,
        "group.protocol": "consumer" if PROTOCOL == "consumer" else "classic",
        "enable.auto.commit": COMMITS in ("auto", "stored"),
        "enable.auto.offset.store": COMMITS != "stored",
        # A joining member can miss its topic until the next refresh: see docs/kafka/clients.md.
        "topic.metadata.refresh.interval.ms": 20_000,
        "log_level": 0,
    }
    if PROTOCOL == "cooperative":
        config["partition.assignment.strategy"] = "cooperative-sticky"
    consumer = confluent_kafka.Consumer(config)

    def commit(way: str) -> None:
        # It also fails if there is nothing to commit.
        with contextlib.suppress(confluent_kafka.KafkaException):
            if way == COMMITS:
                consumer.commit(asynchronous=False)

    consumer.subscribe([TOPIC], on_revoke=lambda *_: commit("on-revoke"))
    while worker.is_running():
        message = consumer.poll(POLL_S)
        worker.owns(len(consumer.assignment()))
        if message and not message.error():
            say(f"processed {worker.group} {message.partition()} {message.offset()}")
            if COMMITS == "stored":
                consumer.store_offsets(message)
            elif COMMITS == "async":
                consumer.commit(message=message, asynchronous=True)
    time.sleep(worker.seconds_until_close())
    commit("before-close")
    consumer.close()


def run_kafka_python(worker: Worker) -> None:
    consumer = kafka.KafkaConsumer(TOPIC, bootstrap_servers=BOOTSTRAP, group_id=worker.group)
    while worker.is_running():
        # After a rebalance that takes longer than a poll, the client has no partitions.
        for records in consumer.poll(timeout_ms=100 if worker.count == 2 else 5000).values():
            worker.process(records)
        worker.owns(len(consumer.assignment()))
    time.sleep(worker.seconds_until_close())
    consumer.close()


async def run_aiokafka(worker: Worker) -> None:
    consumer = aiokafka.AIOKafkaConsumer(TOPIC, bootstrap_servers=BOOTSTRAP, group_id=worker.group)
    await consumer.start()
    while worker.is_running():
        for records in (await consumer.getmany(timeout_ms=int(1000 * POLL_S))).values():
            worker.process(records)
        worker.owns(len(consumer.assignment()))
    await asyncio.sleep(worker.seconds_until_close())
    await consumer.stop()


def run(worker: Worker) -> None:
    if CLIENT == "librdkafka":
        run_librdkafka(worker)
    elif CLIENT == "kafka-python":
        run_kafka_python(worker)
    else:
        asyncio.run(run_aiokafka(worker))


def main() -> None:
    workers = [Worker(group, number) for group in GROUPS for number in range(CONSUMERS)]
    for worker in workers:
        threading.Thread(target=run, args=(worker,)).start()
    for _ in GROUPS:
        group, gap_ms = input().split()
        for worker in workers:
            if worker.group == group:
                worker.gaps.put(int(gap_ms) / 1000)


if __name__ == "__main__":
    main()
