"""What the Kafka adapters share: the partitions of this process, and how far each is handled.

The member's handler only holds a partition and commits its offset. One loop reads them all. A lock
for each partition keeps the handler from returning while one of its records is in work.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Generic, TypeVar

from ._errors import BatonError, KafkaError, Lost
from ._guard import Guard
from ._log import log
from ._machine import Json, Partition
from ._requests import Read

L = TypeVar("L")

COMMIT_SECONDS = 5.0
POLL_SECONDS = 0.5
# How often the adapter asks Kafka which partitions it has, and how long it waits for an answer.
COMPARE_SECONDS = 10.0
ASK_SECONDS = 5.0
# Partitions fail when Kafka has not answered for so long. Another process may be able to read them.
SILENCE_SECONDS = 30.0
SLOW_RECORD_SECONDS = 30.0


class Position(Generic[L]):
    """How far the records of one partition are handled, under one grant."""

    def __init__(self, guard: Guard, stored: int | None, lock: L) -> None:
        self.guard = guard
        self.partition: Partition = (guard.topic, guard.partition)
        self.lock = lock
        # The next record to read. None until the consumer has said where it starts.
        self.offset = stored
        self.stored = stored
        # Why the partition cannot be read. Its handler fails with it.
        self.error: BatonError | None = None
        self.is_closed = False
        self.since = time.monotonic()
        # The offset of the record in work and when it began, until it is reported as slow.
        self.in_work: tuple[int, float] | None = None

    @property
    def is_readable(self) -> bool:
        return self.error is None and not self.is_closed and self.guard.active

    def is_new_start(self, offset: int) -> bool:
        """Whether a record's offset has to be stored before the record is handled.

        Otherwise the next owner would start behind it, for example at the end of the partition.
        """
        return self.stored is None or offset < self.stored

    @contextmanager
    def starting_at(self, offset: int) -> Iterator[None]:
        """Around the commit of where reading starts. Without it the partition is not read."""
        try:
            yield
            self.offset = self.stored = offset
        except BatonError as error:
            self.error = error

    @contextmanager
    def storing(self, offset: int) -> Iterator[None]:
        """Around the commit of progress. If it fails, the next owner repeats some records."""
        try:
            yield
            self.stored = offset
        except Lost:
            pass
        except BatonError as error:
            log.warning("%s: could not store offset %d: %s", self.guard, offset, error)

    @contextmanager
    def handling(self, offset: int) -> Iterator[None]:
        """Around the call for one record. The loss of this partition does not end the others."""
        self.in_work = (offset, time.monotonic())
        try:
            yield
            self.offset = offset + 1
        except Lost:
            if self.guard.active:
                raise
        finally:
            self.in_work = None

    def report_if_slow(self) -> None:
        if (work := self.in_work) and time.monotonic() - work[1] > SLOW_RECORD_SECONDS:
            self.in_work = None
            log.warning(
                "%s: the record at offset %d has been processing for %g s, blocking all "
                "partitions. With `progress_timeout`, other processes take over",
                *(self.guard, work[0], SLOW_RECORD_SECONDS),
            )

    def fail(self, reason: str) -> None:
        self.error = KafkaError(f"{self.guard} cannot be read from Kafka: {reason}")


class Positions(Generic[L]):
    """Handlers add their partitions, and the loop of `consume` reads them."""

    def __init__(self) -> None:
        # What the consumer reads. A fetched record belongs to these, never to a later grant.
        self.assigned: dict[Partition, Position[L]] = {}
        self._is_stale = False
        self._added: deque[Position[L]] = deque()
        self._scanned = self._compared = 0.0
        # Since when the loop has asked Kafka without an answer, and the last error.
        self._unanswered_since: float | None = None
        self._cause = "no answer"
        self._reported: dict[str, tuple[int, int]] = {}
        self._count_requests: dict[str, Read] = {}

    def add(self, position: Position[L]) -> None:
        self._added.append(position)

    def watch(self, position: Position[L]) -> None:
        """Called by the handler. Raises if its partition cannot be read."""
        position.report_if_slow()
        since = self._unanswered_since
        if since is not None and time.monotonic() - max(since, position.since) > SILENCE_SECONDS:
            position.fail(self._cause)
        if position.error is not None:
            raise position.error

    def progress(self) -> None:
        """Called by the loop. Looking at all partitions after each record would be slow."""
        if time.monotonic() >= self._scanned + POLL_SECONDS / 5:
            for position in self.assigned.values():
                position.guard.progress()
                self._is_stale = self._is_stale or not position.is_readable
            self._scanned = time.monotonic()

    def topics_to_compare(self) -> list[str]:
        """Takes the new partitions in. Returns the topics that are due for `compare`."""
        added = [self._added.popleft() for _ in range(len(self._added))]
        self.assigned.update((position.partition, position) for position in added)
        self._is_stale = self._is_stale or bool(added)
        if not added and time.monotonic() < self._compared + COMPARE_SECONDS:
            return []
        self._compared = time.monotonic()
        return sorted({topic for topic, _ in self.assigned})

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Around a question to Kafka. If it fails, it is asked again later."""
        self._unanswered_since = self._unanswered_since or time.monotonic()
        try:
            yield
            self._unanswered_since = None
        except Exception as error:
            if self._cause != repr(error):
                log.warning("Kafka is not responding: %r", error)
            self._cause = repr(error)

    def compare(self, topic: str, in_kafka: Collection[int]) -> None:
        """Fails the partitions that Kafka lacks, and reports those that Baton lacks."""
        owned = [p for p in self.assigned.values() if p.guard.topic == topic]
        for position in owned:
            if position.guard.partition not in in_kafka:
                position.fail(f"the topic has {len(in_kafka)} partitions in Kafka")
                self._is_stale = True
            elif position.offset is None and time.monotonic() - position.since > SILENCE_SECONDS:
                position.fail("the consumer cannot determine its starting offset")
        if (earlier := self._count_requests.get(topic)) is not None:
            earlier.is_abandoned = True
        request = self._count_requests[topic] = Read(topic)
        request.answer = partial(self._report_unread, topic, len(in_kafka))
        with suppress(Lost):
            owned[0].guard._owner.submit(request)

    def has_changed(self) -> bool:
        """Drops what is not readable. Returns whether the consumer needs `assigned` again."""
        is_stale, self._is_stale = self._is_stale, False
        if is_stale:
            self.assigned = {name: p for name, p in self.assigned.items() if p.is_readable}
        return is_stale

    def _report_unread(self, topic: str, in_kafka: int, declared: Json | BatonError) -> None:
        if isinstance(declared, BatonError):
            return
        counts = (in_kafka, declared["partitions"])
        if counts[0] > counts[1] and self._reported.get(topic) != counts:
            log.error(
                "topic %s has %d partitions in Kafka and %d in Baton, so nobody reads the rest. "
                "Run `baton topic declare %s --partitions %d`",
                *(topic, *counts, topic, in_kafka),
            )
        self._reported[topic] = counts
