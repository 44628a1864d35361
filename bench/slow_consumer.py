"""The lag of a Kafka consumer group in which one consumer runs at half speed.

Two groups of unmodified librdkafka consumers read the same topic: one through Baton with
`consumer.assignor=load`, the other directly from Kafka. A consumer at full speed is 70 % busy with
an equal share. The lag is the age of the oldest record that the group has not committed, so it
includes up to 5 s of auto-commit interval. Needs the package confluent-kafka and Kafka 4.
"""

import argparse
import os
import random
import secrets
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

from testkit import wait_until  # noqa: E402

from cluster import Server  # noqa: E402
from processes import Process  # noqa: E402

BUSY = 0.7
RECORD_SECONDS = 0.04
RECORD = bytes(200)
TICK_SECONDS = 0.5
COLUMNS = "minute", "Baton: lag", "moves", "slow consumer", "Kafka: lag", "moves", "slow consumer"


class Topic:
    """A new topic whose records go to random partitions."""

    def __init__(self, address: str, partitions: int, rate: float) -> None:
        self.name = f"slow-consumer-{secrets.token_hex(4)}"
        self.admin = AdminClient({"bootstrap.servers": address})
        self.admin.create_topics([NewTopic(self.name, partitions)])[self.name].result(30)
        self.producer = Producer({"bootstrap.servers": address})
        self.random = random.Random(1)
        # For each partition and offset, when the record was due.
        self.written_at: list[list[float]] = [[] for _ in range(partitions)]
        self.rate, self.records = rate, 0

    def fill(self, seconds: float) -> None:
        """Writes the records that are due by now, if the topic is so many seconds old."""
        start = time.monotonic() - seconds
        while self.records < self.rate * seconds:
            partition = self.random.randrange(len(self.written_at))
            self.producer.produce(self.name, RECORD, partition=partition)
            self.written_at[partition].append(start + self.records / self.rate)
            self.records += 1
        if self.producer.flush(30):
            sys.exit("Kafka does not accept the records")

    def rewind(self, group: str) -> None:
        """Consumers with default settings would skip the records that are older than the group."""
        offsets = [TopicPartition(self.name, p, 0) for p in range(len(self.written_at))]
        request = [ConsumerGroupTopicPartitions(group, offsets)]
        self.admin.alter_consumer_group_offsets(request)[group].result(30)

    def worst_lag(self, group: str) -> float:
        """In seconds. Kafka has the offsets of both groups."""
        asked = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])
        committed = {p.partition: p.offset for p in asked[group].result(30).topic_partitions}
        now = time.monotonic()
        waiting = (times[committed.get(p, 0) :] for p, times in enumerate(self.written_at))
        return max((now - times[0] for times in waiting if times), default=0)

    def delete(self) -> None:
        self.admin.delete_topics([self.name])[self.name].result(30)


class Group:
    """Consumer processes. The first one is slow."""

    def __init__(self, name: str, topic: Topic) -> None:
        self.name, self.topic = f"{topic.name}-{name}", topic
        self.consumers: list[Process] = []
        self.assigned_at_start = 0

    def start(self, address: str, consumers: int, folder: Path) -> None:
        self.topic.rewind(self.name)
        program = ROOT / "bench" / "slow_consumer_worker.py"
        for n in range(consumers):
            seconds = RECORD_SECONDS * (2 if n == 0 else 1)
            command = [sys.executable, program, address, self.name, self.topic.name, str(seconds)]
            self.consumers.append(Process(command, folder / f"{self.name}-{n}", {}))

    def settle(self) -> None:
        wait_until(self._is_even, 120)
        self.assigned_at_start = self._assigned()

    def _is_even(self) -> bool:
        counts = self._counts()
        return sum(counts) == len(self.topic.written_at) and max(counts) - min(counts) <= 1

    def _counts(self) -> list[int]:
        for consumer in self.consumers:
            if consumer.process.poll() is not None:
                sys.exit(f"a consumer has exited:\n{consumer.log}")
        return [len(consumer.working()) for consumer in self.consumers]

    def _assigned(self) -> int:
        return sum(len(consumer.events("start")) for consumer in self.consumers)

    def cells(self) -> list[str]:
        lag, moves = self.topic.worst_lag(self.name), self._assigned() - self.assigned_at_start
        return [f"{lag:.0f} s", str(moves), f"{self._counts()[0]} partitions"]

    def stop(self) -> None:
        for consumer in self.consumers:
            consumer.kill()


def print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def measure(topic: Topic, groups: list[Group], backlog: float, minutes: int) -> None:
    print_row(*COLUMNS)
    print_row(*["---"] * len(COLUMNS))
    start = time.monotonic()
    for minute in range(1, minutes + 1):
        while (elapsed := time.monotonic() - start) < 60 * minute:
            topic.fill(backlog + elapsed)
            time.sleep(TICK_SECONDS)
        print_row(str(minute), *(cell for group in groups for cell in group.cells()))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baton", type=Path, help="the server binary")
    parser.add_argument("--kafka", default="127.0.0.1:9092", help="default: 127.0.0.1:9092")
    parser.add_argument("--consumers", type=int, default=6, help="per group; default: 6")
    parser.add_argument("--partitions", type=int, default=48, help="default: 48")
    parser.add_argument("--minutes", type=int, default=15, help="default: 15")
    parser.add_argument("--backlog", type=int, default=0, help="seconds of lag at the start")
    arguments = parser.parse_args()
    if not 2 <= arguments.consumers <= arguments.partitions:
        parser.error("there must be at least 2 consumers, and a partition for each")
    if not arguments.baton.is_file():
        parser.error(f"{arguments.baton} does not exist")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["BATON"] = str(arguments.baton.resolve())
    consumers, partitions = arguments.consumers, arguments.partitions
    rate = BUSY * consumers / RECORD_SECONDS
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        topic = Topic(arguments.kafka, partitions, rate)
        stack.callback(topic.delete)
        topic.fill(arguments.backlog)
        options = "--upstream", arguments.kafka
        server = stack.enter_context(Server(folder, options=options))
        groups = [Group("baton", topic), Group("kafka", topic)]
        server.configure(groups[0].name, {"consumer.assignor": "load"})
        addresses = server.kafka, arguments.kafka
        for group, address in zip(groups, addresses, strict=True):
            stack.callback(group.stop)
            group.start(address, consumers, folder)
        for group in groups:
            group.settle()
        print(f"{consumers} consumers, {partitions} partitions, {rate:.0f} records/s")
        print(f"Watch http://{server.address}/v1/groups/{groups[0].name}/load\n")
        measure(topic, groups, arguments.backlog, arguments.minutes)
        print("\nMoves by load:")
        for record in server.history(groups[0].name, "load"):
            print("-", record["cause"])


if __name__ == "__main__":
    main()
