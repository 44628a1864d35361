"""Tracks the granted partitions that are loading or failing, for a heartbeat's `stalled` field."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ._clock import MS, SECOND
from ._guard import Guard, Subject
from ._machine import Granted, Json, Partition
from ._tasks import NEVER
from ._upcoming import PreparationId

ENTRIES_MAX = 100
PARTITIONS_MAX = 10_000
ERROR_BYTES_MAX = 256
OTHER_ERRORS = "too many different errors to report; see the worker's log"
# A handler has recovered once it has run twice as long as its failed call, within these limits.
RECOVERY_MIN, RECOVERY_MAX = 5 * SECOND, 60 * SECOND
# A failure is kept this long after its grant, because the partition can return.
RETENTION, SWEEP_INTERVAL = 900 * SECOND, 60 * SECOND
# The end of loading causes a heartbeat. The delay batches partitions, and keeps the long poll open
# while the handler starts, so that quick takeover notices a crash.
HURRY_DELAY, HURRY_INTERVAL, HURRY_INTERVAL_PER_PARTITION = 50 * MS, 250 * MS, MS // 40


@dataclass
class _Stall:
    granted: Granted
    # None while the partition is loading.
    error: str | None = None
    recovery: int = 0
    expires_at: int = NEVER


class Stalls:
    """It belongs to the lease thread. Times are those of `_clock`."""

    def __init__(self, prepares: bool) -> None:
        self.is_accepted = False
        # When an extra heartbeat is due.
        self.due = NEVER
        self._prepares = prepares
        self._current: dict[Subject, _Stall] = {}
        self._former: dict[Subject, _Stall] = {}
        # Successful preparations, and the partitions of the next grant that use them.
        self._prepared: dict[Partition, int] = {}
        self._warm: set[Partition] = set()
        self._next_hurry = self._next_sweep = 0

    @property
    def count(self) -> int:
        """How many partitions the next report has to look at."""
        return len(self._current)

    def note_prepared(self, preparation: PreparationId) -> None:
        self._prepared[preparation[0]] = preparation[1]

    def end_preparations(self, ids: list[PreparationId], are_used: bool) -> None:
        for partition, number in ids:
            if self._prepared.pop(partition, None) == number and are_used:
                self._warm.add(partition)

    def note_grants(self, guards: Iterable[Guard]) -> None:
        for guard in guards:
            subject, granted = guard._subject, guard._granted
            former = self._former.pop(subject, None)
            old = self._current.pop(subject, former)
            if old is not None and old.error is not None:
                self._current[subject] = _Stall(granted, old.error, old.recovery)
            elif self._prepares and granted[0] not in self._warm:
                self._current[subject] = _Stall(granted)
            guard._has_stalled = subject in self._current
        self._warm.clear()

    def note_start(self, guard: Guard, now: int) -> None:
        stall = self._current.get(guard._subject)
        if stall is not None and stall.granted == guard._granted:
            stall.expires_at = now + stall.recovery
            if stall.error is None and self.is_accepted:
                self.due = min(self.due, max(now + HURRY_DELAY, self._next_hurry))

    def note_success(self, guard: Guard) -> None:
        stall = self._current.get(guard._subject)
        if stall is not None and stall.granted == guard._granted:
            stall.expires_at = 0

    def note_failure(self, guard: Guard, error: str, ran: int) -> None:
        stall = self._current.setdefault(guard._subject, _Stall(guard._granted))
        if stall.granted == guard._granted:
            # Baton must learn of a new failure before it moves more partitions.
            if stall.error is None and self.is_accepted:
                self.due = self._next_hurry
            stall.error = error.encode(errors="replace")[:ERROR_BYTES_MAX].decode(errors="ignore")
            stall.recovery, stall.expires_at = RECOVERY_MIN, NEVER
            if ran < RECOVERY_MAX:
                stall.recovery = min(max(2 * ran, RECOVERY_MIN), RECOVERY_MAX)

    def take_due(self, now: int) -> bool:
        """Whether to send an extra heartbeat now."""
        if now < self.due:
            return False
        self.due = NEVER
        self._next_hurry = now + HURRY_INTERVAL + len(self._current) * HURRY_INTERVAL_PER_PARTITION
        return True

    def report(self, has_grant: Callable[[Granted], bool], now: int) -> list[Json]:
        """The entries for a heartbeat that is sent now."""
        self.due = NEVER
        if now >= self._next_sweep:
            self._next_sweep = now + SWEEP_INTERVAL
            self._former = {name: s for name, s in self._former.items() if now < s.expires_at}
        known, self._current = self._current, {}
        for subject, stall in known.items():
            if now >= stall.expires_at:
                continue
            if has_grant(stall.granted):
                self._current[subject] = stall
            elif stall.error is not None:
                stall.expires_at, self._former[subject] = now + RETENTION, stall
        return _group(self._current.values()) if self.is_accepted else []


def _group(stalls: Iterable[_Stall]) -> list[Json]:
    failing_first = sorted(stalls, key=lambda stall: stall.error is None)[:PARTITIONS_MAX]
    kinds = {(stall.granted[0][0], stall.error) for stall in failing_first}
    room = ENTRIES_MAX
    if len(kinds) > ENTRIES_MAX:
        # Each topic needs an entry for its other errors, and an entry for loading.
        room -= len({(topic, error is None) for topic, error in kinds})
    entries: dict[tuple[str, str | None], list[int]] = {}
    for stall in failing_first:
        (topic, number), error = stall.granted[0], stall.error
        if error is not None and (topic, error) not in entries and len(entries) >= room:
            error = OTHER_ERRORS
        entries.setdefault((topic, error), []).append(number)
    return [
        {"topic": topic, "partitions": numbers, **({} if error is None else {"error": error})}
        for (topic, error), numbers in list(entries.items())[:ENTRIES_MAX]
    ]
