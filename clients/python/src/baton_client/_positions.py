"""What the Kafka adapters share: the partitions of this process, and how far each is handled.

The member's handler only holds a partition and commits its offset. One loop reads them all. A lock
for each partition keeps the handler from returning while one of its records is in work.

A partition resumes by rereading the last record that was handled. If Kafka has another record at
that offset, or ends before it, the offset belongs to an earlier topic of the same name. A record
that retention or compaction has deleted proves nothing.
"""

import shlex
import time
from collections import deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

from ._errors import BatonError, KafkaError, Lost
from ._guard import CommittedOffset, Guard
from ._last_record import LastRecord
from ._log import log
from ._machine import Json, Partition
from ._requests import Read

COMMIT_SECONDS = 5.0
POLL_SECONDS = 0.5
# How often the adapter asks Kafka which partitions it has, and how long it waits for an answer.
COMPARE_SECONDS = 10.0
ASK_SECONDS = 5.0
# Partitions fail when Kafka has not answered for so long. Another process may be able to read them.
SILENCE_SECONDS = 30.0
SLOW_RECORD_SECONDS = 30.0
# While a reread record has not arrived, its partition is reviewed at pauses that double.
REVIEW_SECONDS = 2.0
REVIEW_MAX_SECONDS = 60.0


class Bounds(NamedTuple):
    """What Kafka reports about a partition. An unknown offset is negative."""

    first: int
    # With `read_committed`, an open transaction keeps this below the high watermark.
    end: int
    # From the consumer's last fetch, so it may be out of date.
    high_watermark: int


def known_timestamp(timestamp: int | None) -> int | None:
    """Clients report -1 or None for a record without a timestamp."""
    return None if timestamp is None or timestamp < 0 else timestamp


class Position[L]:
    """How far the records of one partition are handled, under one grant."""

    def __init__(self, guard: Guard, stored: CommittedOffset | None, lock: L) -> None:
        self.guard = guard
        self.partition: Partition = (guard.topic, guard.partition)
        self.lock = lock
        # The next record to handle. None until the consumer has said where it starts.
        self.offset = self.stored = None if stored is None else stored.offset
        self.last = None if stored is None else LastRecord.parse(stored)
        # Whether the consumer starts at `last`, and has not delivered a record yet.
        self.is_rereading = self.last is not None
        # Fetched records are dropped until the consumer has moved to `take_seek`.
        self.needs_seek = False
        self.is_assigned = False
        self.review_at = 0.0
        self._review_pause = REVIEW_SECONDS
        # Why the partition cannot be read. Its handler fails with it.
        self.error: BatonError | None = None
        self.is_closed = False
        self.since = time.monotonic()
        # The offset of the record in work and when it began, until it is reported as slow.
        self.in_work: tuple[int, float] | None = None

    @property
    def is_readable(self) -> bool:
        return self.error is None and not self.is_closed and self.guard.active

    def take_seek(self) -> int | None:
        """The offset to which the caller must move the consumer."""
        self.needs_seek = False
        self.is_assigned = True
        return self.last.offset if self.last and self.is_rereading else self.offset

    def unstored(self) -> CommittedOffset | None:
        """The progress to commit, if there is any. A record may be in work meanwhile."""
        # `handling` writes these in the opposite order, so no offset lacks its record.
        offset = self.offset
        last = self.last
        if offset is None or offset == self.stored:
            return None
        return last.to_commit() if last else CommittedOffset(offset, "")

    def admit(self, offset: int, timestamp: int | None) -> bool:
        """Whether a fetched record is to be handled. Fails the partition if it is a new topic's."""
        if self.needs_seek or not self.is_readable:
            return False
        if (last := self.last) is None:
            return True
        was_rereading, self.is_rereading = self.is_rereading, False
        if offset < last.offset:
            # Only an offset beyond the end makes a consumer go back.
            self._fail_as_recreated(f"it ends before offset {last.offset}")
        elif offset == last.offset and timestamp not in (None, last.timestamp):
            self._fail_as_recreated(f"offset {last.offset} has another record")
        elif was_rereading and offset > last.offset + 1:
            # If `last` was deleted, `auto.offset.reset` may have skipped records that exist.
            self.needs_seek = True
        return offset > last.offset and not self.needs_seek

    def review(self, bounds: Bounds | None) -> None:
        """Stops waiting for a reread record that Kafka does not have."""
        self.review_at = time.monotonic() + self._review_pause
        # aiokafka forgets the high watermarks at each assignment, and soon has them again.
        if bounds is None or bounds.high_watermark >= 0:
            self._review_pause = min(2 * self._review_pause, REVIEW_MAX_SECONDS)
        if bounds is None or (last := self.last) is None:
            return
        if bounds.first > last.offset:
            self.is_rereading = False
            self.needs_seek = True
        elif 0 <= bounds.end <= last.offset and 0 <= bounds.high_watermark <= last.offset:
            self._fail_as_recreated(f"it ends before offset {last.offset}")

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
    def handling(self, offset: int, timestamp: int | None) -> Iterator[None]:
        """Around the call for one record. The loss of this partition does not end the others."""
        self.in_work = (offset, time.monotonic())
        try:
            yield
            self.last = None if timestamp is None else LastRecord(offset, timestamp)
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

    def _fail_as_recreated(self, proof: str) -> None:
        group = shlex.quote(self.guard._owner.group)
        self.error = KafkaError(
            f"the topic was re-created or truncated in Kafka. Stop the workers, then run `baton "
            f"offsets reset {group} --topic {self.guard.topic} --to 0` ({self.guard}: {proof})"
        )


class Positions[L]:
    """Handlers add their partitions, and the loop of `consume` reads them."""

    def __init__(self) -> None:
        # What the consumer reads. A fetched record belongs to these, never to a later grant.
        self.assigned: dict[Partition, Position[L]] = {}
        self._is_stale = False
        self._added: deque[Position[L]] = deque()
        self._rereading: list[Position[L]] = []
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
                self._is_stale = self._is_stale or position.needs_seek or not position.is_readable
            self._scanned = time.monotonic()

    def topics_to_compare(self) -> list[str]:
        """Takes the new partitions in. Returns the topics that are due for `compare`."""
        added = [self._added.popleft() for _ in range(len(self._added))]
        self.assigned.update((position.partition, position) for position in added)
        self._rereading += added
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

    def due_reviews(self) -> list[Position[L]]:
        """The positions that are due for `review`."""
        self._rereading = [p for p in self._rereading if p.is_rereading and p.is_readable]
        now = time.monotonic()
        return [position for position in self._rereading if position.review_at <= now]

    def review(self, due: list[Position[L]], bounds: Mapping[Partition, Bounds]) -> None:
        for position in due:
            position.review(bounds.get(position.partition))
            self._is_stale = self._is_stale or position.needs_seek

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
