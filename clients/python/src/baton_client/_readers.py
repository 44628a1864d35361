"""The consumers of confluent-kafka and kafka-python behind one interface."""

import inspect
import itertools
import time
from annotationlib import Format
from collections.abc import Collection, Iterator
from importlib import import_module
from typing import Any, Protocol

from ._errors import KafkaError
from ._log import log
from ._machine import Partition
from ._positions import ASK_SECONDS, POLL_SECONDS, Bounds, Position, known_timestamp

type Assigned = dict[Partition, Position[Any]]
# The partition, the offset, the timestamp and the client's own record.
type Record = tuple[Partition, int, int | None, Any]


class Reader(Protocol):
    def partitions(self, topic: str, wanted: list[int]) -> Collection[int]:
        """The partitions that Kafka has. Raises if it does not answer."""

    def bounds(self, positions: list[Position[Any]]) -> dict[Partition, Bounds]:
        """Raises if Kafka does not answer."""

    def assign(self, positions: Assigned) -> None: ...

    def starts(self) -> Iterator[tuple[Position[Any], int]]:
        """Where the consumer begins partitions that have no offset, as far as it knows."""

    def poll(self) -> Iterator[Record]: ...


def reader_for(consumer: Any) -> Reader:
    return Confluent(consumer) if hasattr(consumer, "incremental_assign") else KafkaPython(consumer)


class KafkaPython:
    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._name: Any = import_module("kafka").TopicPartition
        self._assigned: Assigned = {}
        self._unstarted: list[Position[Any]] = []
        self._turns = itertools.count()

    def partitions(self, topic: str, wanted: list[int]) -> Collection[int]:
        # The client refreshes its metadata without a time limit, so first see that Kafka answers.
        if known := sorted(self._consumer.partitions_for_topic(topic) or ()):
            name = self._name(topic, known[next(self._turns) % len(known)])
            _call_with_timeout(self._consumer.end_offsets, [name])
        if not set(wanted) <= set(known):
            self._consumer.topics()
        return set(self._consumer.partitions_for_topic(topic) or ())

    def bounds(self, positions: list[Position[Any]]) -> dict[Partition, Bounds]:
        names = [self._name(*position.partition) for position in positions]
        firsts = _call_with_timeout(self._consumer.beginning_offsets, names)
        ends = _call_with_timeout(self._consumer.end_offsets, names)
        return collect_bounds(self._consumer, positions, firsts, ends)

    def assign(self, positions: Assigned) -> None:
        self._consumer.assign([self._name(*partition) for partition in positions])
        for partition, position in positions.items():
            if (offset := position.take_seek()) is not None:
                self._consumer.seek(self._name(*partition), offset)
        self._assigned = positions
        self._unstarted = [p for p in positions.values() if p.offset is None]

    def starts(self) -> Iterator[tuple[Position[Any], int]]:
        while self._unstarted:
            position = self._unstarted[-1]
            if position.offset is None:
                name = self._name(*position.partition)
                if (offset := _call_with_timeout(self._consumer.position, name)) is None:
                    return
                yield position, offset
            self._unstarted.pop()

    def poll(self) -> Iterator[Record]:
        if not self._assigned:
            time.sleep(POLL_SECONDS / 10)
            return
        for name, records in self._consumer.poll(timeout_ms=int(POLL_SECONDS * 1_000)).items():
            for record in records:
                timestamp = known_timestamp(record.timestamp)
                yield (name.topic, name.partition), record.offset, timestamp, record


def collect_bounds(
    consumer: Any, positions: list[Position[Any]], firsts: dict[Any, int], ends: dict[Any, int]
) -> dict[Partition, Bounds]:
    """For kafka-python and aiokafka, whose names of partitions are tuples."""
    fetching = {position.partition for position in positions if position.is_assigned}
    bounds = {}
    for name in firsts.keys() & ends.keys():
        high = consumer.highwater(name) if name in fetching else None
        bounds[name] = Bounds(firsts[name], ends[name], -1 if high is None else high)
    return bounds


def _call_with_timeout(method: Any, argument: object) -> Any:
    """Older versions of kafka-python have no such parameter."""
    if "timeout_ms" in inspect.signature(method, annotation_format=Format.FORWARDREF).parameters:
        return method(argument, timeout_ms=int(ASK_SECONDS * 1_000))
    return method(argument)


class Confluent:
    """This consumer tells neither its `auto.offset.reset` nor where that has put it.

    So a partition without an offset starts at its first record. If a fetch brings none, it starts
    at the end that this fetch has reported.
    """

    # Makes the consumer apply `auto.offset.reset` without asking a group coordinator.
    OUT_OF_RANGE = 1 << 62
    # The timestamps that ask Kafka for the ends of a partition.
    EARLIEST = -2
    LATEST = -1
    # The consumer reports these as messages, and retries forever or stops fetching.
    LASTING_ERRORS = frozenset(
        (
            "_AUTHENTICATION",
            "_AUTO_OFFSET_RESET",
            "_BAD_COMPRESSION",
            "_BAD_MSG",
            "_NOT_IMPLEMENTED",
            "CLUSTER_AUTHORIZATION_FAILED",
            "MSG_SIZE_TOO_LARGE",
            "OFFSET_OUT_OF_RANGE",
            "SASL_AUTHENTICATION_FAILED",
            "TOPIC_AUTHORIZATION_FAILED",
        )
    )

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._name: Any = import_module("confluent_kafka").TopicPartition
        self._wanted: Assigned = {}
        self._reading: Assigned = {}
        self._unstarted: list[Position[Any]] = []
        # The ends of these partitions before the last poll, and whether that poll was empty.
        self._ends: list[tuple[Position[Any], int]] = []
        self._was_quiet = False
        self._last_error = ""

    def partitions(self, topic: str, wanted: list[int]) -> Collection[int]:
        found = self._consumer.list_topics(topic, timeout=ASK_SECONDS).topics[topic]
        if found.error is not None and found.error.name() != "UNKNOWN_TOPIC_OR_PART":
            raise KafkaError(f"topic {topic}: {found.error.str()}")
        return set(found.partitions)

    def bounds(self, positions: list[Position[Any]]) -> dict[Partition, Bounds]:
        firsts = self._offsets_at(self.EARLIEST, positions)
        ends = self._offsets_at(self.LATEST, positions)
        bounds = {}
        for position in positions:
            name = position.partition
            # The cache can be from an earlier grant, until the consumer has had time to fetch.
            high = self._cached_end(position) if self._reading.get(name) is position else -1
            bounds[name] = Bounds(firsts.get(name, -1), ends.get(name, -1), high)
        return bounds

    def assign(self, positions: Assigned) -> None:
        self._wanted = positions
        self._unstarted = [p for p in positions.values() if p.offset is None]
        self._ends = []
        self._update()

    def starts(self) -> Iterator[tuple[Position[Any], int]]:
        if not self._unstarted:
            return
        if self._was_quiet:
            yield from ((p, end) for p, end in self._ends if p.offset is None and end >= 0)
        self._unstarted = [p for p in self._unstarted if p.offset is None and p.is_readable]
        self._ends = [(p, self._cached_end(p)) for p in self._unstarted]
        self._update()

    def poll(self) -> Iterator[Record]:
        message = self._consumer.poll(POLL_SECONDS if self._reading else POLL_SECONDS / 10)
        self._was_quiet = message is None
        if message is None:
            return
        if (error := message.error()) is None:
            timestamp = known_timestamp(message.timestamp()[1])
            yield (message.topic(), message.partition()), message.offset(), timestamp, message
        elif error.fatal() or error.name() in self.LASTING_ERRORS:
            raise KafkaError(f"{error.name()}: {error.str()}")
        elif error.name() not in ("_PARTITION_EOF", self._last_error):
            self._last_error = error.name()
            log.warning("Kafka: %s", error)

    def _offsets_at(self, timestamp: int, positions: list[Position[Any]]) -> dict[Partition, int]:
        names = [self._name(*position.partition, timestamp) for position in positions]
        found = self._consumer.offsets_for_times(names, timeout=ASK_SECONDS)
        return {(name.topic, name.partition): name.offset for name in found if name.error is None}

    def _cached_end(self, position: Position[Any]) -> int:
        """Negative until a fetch has succeeded."""
        marks = self._consumer.get_watermark_offsets(self._name(*position.partition), cached=True)
        return -1 if marks is None else int(marks[1])

    def _update(self) -> None:
        # The others wait for a moment, because their records would keep a poll from being empty.
        now = time.monotonic()
        first = {p.partition: p for p in self._unstarted if now < p.since + ASK_SECONDS}
        reading = first or self._wanted
        kept = {n for n, p in reading.items() if self._reading.get(n) is p and not p.needs_seek}
        old = [name for name in self._reading if name not in kept]
        new = {name: p.take_seek() for name, p in reading.items() if name not in kept}
        if old:
            self._consumer.incremental_unassign([self._name(*partition) for partition in old])
        if new:
            self._consumer.incremental_assign(
                [
                    self._name(*name, self.OUT_OF_RANGE if offset is None else offset)
                    for name, offset in new.items()
                ]
            )
        self._reading = dict(reading)
        # Those that wait will be assigned at the right offset.
        for position in self._wanted.values():
            position.needs_seek = False
