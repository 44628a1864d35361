"""The part of the state machine that knows which partitions the member prepares."""

import heapq
from collections.abc import Container, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ._assignment import granted_topics

if TYPE_CHECKING:
    from ._machine import Json, Partition

# The reports in one heartbeat. The server refuses more than 1,000, or a body above 1 MiB.
REPORTS_MAX = 400

# A partition, and the id of its preparation.
type PreparationId = tuple[Partition, int]


@dataclass(frozen=True)
class Preparation:
    """A partition to prepare."""

    partition: Partition
    id: int
    key: str | None
    # No move waits for it.
    is_standby: bool
    # The address of the member that works on the partition.
    source: str | None
    value: str | None = None


@dataclass(frozen=True)
class Prepare:
    """Prepare the partitions without using them, then call `prepared`. A preparation is named again
    when a move begins to wait for a standby."""

    preparations: list[Preparation]


@dataclass(frozen=True)
class Use:
    """The next `Grant` contains these partitions. Their work starts from these preparations, which
    may still run."""

    ids: list[PreparationId]


@dataclass(frozen=True)
class Discard:
    """Cancel these preparations, and drop their results."""

    ids: list[PreparationId]


UpcomingEffect = Prepare | Use | Discard


@dataclass(frozen=True)
class _Entry:
    preparation: Preparation
    topic_id: str

    def is_for(self, topic: Json, partition: Json) -> bool:
        """A topic can be created again, and a key's number can get another name or value."""
        return (
            self.topic_id == topic["topic_id"]
            and self.preparation.key == partition.get("key")
            and self.preparation.value == partition.get("value")
        )


class Preparations:
    """What the coordinator asks the member to prepare, and the member's reports."""

    def __init__(self) -> None:
        self._started: dict[Partition, _Entry] = {}
        # Not named in a `Prepare` yet, because the member still has the partition.
        self._waiting: dict[Partition, _Entry] = {}
        # Reports that the coordinator has not accepted, and those of them in the last heartbeat.
        self._reports: dict[Partition, Json] = {}
        self._sent: dict[Partition, Json] = {}
        # A heap with the partitions of the other reports. It can have obsolete entries.
        self._unsent: list[Partition] = []

    @property
    def has_reports(self) -> bool:
        return bool(self._reports)

    @property
    def waiting(self) -> Iterable[Partition]:
        return self._waiting

    def take(self, response: Json, accepts_new: bool) -> list[UpcomingEffect]:
        """Takes a response with a newer assignment, before its grants are applied."""
        old, self._started, self._waiting = self._started, {}, {}
        used = _take_granted(old, response)
        urgent = []
        for topic in response.get("upcoming", ()) if accepts_new else ():
            for item in topic["partitions"]:
                partition = topic["topic"], item["partition"]
                is_standby = item.get("standby", False)
                new = Preparation(
                    partition,
                    item["id"],
                    item.get("key"),
                    is_standby,
                    item.get("from"),
                    item.get("value"),
                )
                entry, kept = _Entry(new, topic["topic_id"]), old.get(partition)
                if kept is None or kept.preparation.id != new.id or not kept.is_for(topic, item):
                    self._waiting[partition] = entry
                    continue
                del old[partition]
                self._started[partition] = entry
                if kept.preparation.is_standby and not is_standby:
                    urgent.append(new)
        self._reports = {p: report for p, report in self._reports.items() if p in self._started}
        effects: list[UpcomingEffect] = [Discard(_ids(old))] if old else []
        if used:
            effects.append(Use(_ids(used)))
        if urgent:
            effects.append(Prepare(sorted(urgent, key=lambda x: x.partition)))
        return effects

    def start(
        self, among: set[Partition], owned: Container[Partition], assigned: Container[Partition]
    ) -> list[Prepare]:
        """Starts the preparations of these partitions, unless the member has them."""
        free = sorted(p for p in among if p in self._waiting and not (p in owned or p in assigned))
        for partition in free:
            self._started[partition] = self._waiting.pop(partition)
        return [Prepare([self._started[p].preparation for p in free])] if free else []

    def discard_all(self) -> list[Discard]:
        """The member is no successor any more. A join ends them at the coordinator too."""
        started = self._started
        self._started, self._waiting, self._reports, self._sent, self._unsent = {}, {}, {}, {}, []
        return [Discard(_ids(started))] if started else []

    def report(self, preparation: PreparationId, error: str | None) -> bool:
        """False if the preparation was used or discarded."""
        partition, number = preparation
        entry = self._started.get(partition)
        if entry is None or entry.preparation.id != number:
            return False
        report = {"topic": partition[0], "partition": partition[1], "id": number}
        self._reports[partition] = report if error is None else report | {"error": error}
        heapq.heappush(self._unsent, partition)
        return True

    def send_reports(self) -> list[Json]:
        """The reports for the next heartbeat."""
        for partition in self._sent:
            heapq.heappush(self._unsent, partition)
        self._sent = {}
        while self._unsent and len(self._sent) < REPORTS_MAX:
            if (partition := heapq.heappop(self._unsent)) in self._reports:
                self._sent[partition] = self._reports[partition]
        return list(self._sent.values())

    def note_accepted_reports(self) -> None:
        """The coordinator has accepted the last heartbeat."""
        for partition, report in self._sent.items():
            if self._reports.get(partition) is report:
                del self._reports[partition]
        self._sent = {}


def _take_granted(entries: dict[Partition, _Entry], response: Json) -> dict[Partition, _Entry]:
    """Removes and returns the entries whose partitions the response grants."""
    granted = {}
    for topic in granted_topics(response) if entries else ():
        for item in topic["partitions"]:
            partition = topic["topic"], item["partition"]
            if partition in entries and entries[partition].is_for(topic, item):
                granted[partition] = entries.pop(partition)
    return granted


def _ids(entries: dict[Partition, _Entry]) -> list[PreparationId]:
    return sorted((partition, entry.preparation.id) for partition, entry in entries.items())
