"""Runs `prepare` for the partitions that others still own, a few at a time, and `discard`."""

import logging
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from . import _calls
from ._guard import Guard
from ._loading import Loading, OnEnd, SideCall, Upcoming
from ._log import log, names
from ._machine import Partition
from ._readiness import Readiness
from ._upcoming import Preparation, PreparationId
from ._work import describe, next_pause, with_jitter

if TYPE_CHECKING:
    from ._supervisor import Supervisor


@dataclass(frozen=True)
class Preparing:
    """The options of a member with `prepare`."""

    prepare: Callable[[Upcoming], object]
    discard: Callable[[Any], object] | None
    concurrency: int


@dataclass
class _Entry:
    preparation: Preparation
    # None while it waits for its turn or for a retry.
    loading: Loading | None = None
    pause: float = 0.0


class Preparer:
    """It belongs to the supervisor's thread."""

    def __init__(self, options: Preparing, supervisor: Supervisor) -> None:
        self.supervisor = supervisor
        self.readiness = Readiness()
        self._options = options
        self._entries: dict[Partition, _Entry] = {}
        self._moves: OrderedDict[Partition, _Entry] = OrderedDict()
        self._standbys: OrderedDict[Partition, _Entry] = OrderedDict()
        # All calls of `prepare` that run, and those that count towards the limit. A cancelled call
        # counts until it has returned.
        self._running: set[Loading] = set()
        self._limited: set[Loading] = set()
        # Between `use` and the grant.
        self._used: dict[Partition, Loading] = {}
        self._to_discard: deque[tuple[Upcoming, object]] = deque()
        self._discarding: set[SideCall] = set()
        # For the log: since when there is something to prepare, and how many calls have succeeded.
        self._busy_since: float | None = None
        self._succeeded = 0

    @property
    def has_to_discard(self) -> bool:
        """Whether a call of `discard` runs or may still follow."""
        return self._options.discard is not None and bool(self._running or self._discarding)

    @property
    def is_in_doubt(self) -> bool:
        """Any thread may read it."""
        return self.readiness.is_in_doubt(bool(self._running), time.monotonic())

    def on_prepare(self, preparations: list[Preparation]) -> None:
        new = []
        for preparation in preparations:
            partition = preparation.partition
            if (entry := self._entries.get(partition)) is None:
                entry = self._entries[partition] = _Entry(preparation)
                new.append(preparation.key or f"{partition[0]}:{partition[1]}")
                self._enqueue(entry)
                continue
            entry.preparation = preparation
            if entry.loading is not None:
                entry.loading.upcoming.standby = preparation.is_standby
                entry.loading.upcoming.source = preparation.source
            elif self._standbys.pop(partition, None) is not None:
                self._enqueue(entry)
        if new and self._busy_since is None:
            self._busy_since, self._succeeded = time.monotonic(), 0
            self.supervisor.say(logging.INFO, f"preparing {names(new)}")
        self._fill_slots()

    def on_use(self, ids: list[PreparationId]) -> None:
        for partition, _ in ids:
            if (loading := self._remove(partition)) is not None:
                loading.on_end = lambda _: None
                self._limited.discard(loading)
                self._used[partition] = loading
        self._fill_slots()

    def on_discard(self, ids: list[PreparationId]) -> None:
        for partition, _ in ids:
            if (loading := self._remove(partition)) is not None:
                loading.close()
        self._fill_slots()

    def discard_all(self) -> None:
        self.on_discard([(p, entry.preparation.id) for p, entry in self._entries.items()])
        while self._used:
            self._used.popitem()[1].close()

    def abandon_tasks(self) -> None:
        for call in [*self._discarding, *(loading.call for loading in self._running)]:
            call.abandon_task()

    def take(self, guard: Guard) -> Loading | None:
        """The preparation that the work under a new grant starts from."""
        return self._used.pop((guard.topic, guard.partition), None)

    def load_now(self, guard: Guard, on_end: OnEnd) -> Loading:
        """Prepares a partition that this process owns. It does not wait for a slot."""
        group = self.supervisor.keeper.group
        upcoming = Upcoming(group, guard.topic, guard.partition, guard.key, value=guard.value)
        return self._load(upcoming, on_end)

    def on_loading_ended(self, loading: Loading) -> None:
        self._running.discard(loading)
        self._limited.discard(loading)
        self._fill_slots()

    def discard(self, upcoming: Upcoming, state: object) -> None:
        if self._options.discard is not None:
            self._to_discard.append((upcoming, state))
            if len(self._discarding) < self._options.concurrency:
                self._discard_next(self._options.discard)

    def _discard_next(self, discard: Callable[[Any], object]) -> None:
        upcoming, state = self._to_discard.popleft()

        def end(error: BaseException | None) -> None:
            self._discarding.remove(call)
            if error is not None:
                log.error("%s: `discard` failed", upcoming, exc_info=error)
            if self._to_discard:
                self._discard_next(discard)

        call = SideCall(self.supervisor, upcoming, end)
        self._discarding.add(call)
        call.begin(partial(discard, state), _calls.is_async(discard))

    def _enqueue(self, entry: _Entry) -> None:
        queue = self._standbys if entry.preparation.is_standby else self._moves
        queue[entry.preparation.partition] = entry

    def _remove(self, partition: Partition) -> Loading | None:
        self._moves.pop(partition, None)
        self._standbys.pop(partition, None)
        entry = self._entries.pop(partition, None)
        return None if entry is None else entry.loading

    def _fill_slots(self) -> None:
        group = self.supervisor.keeper.group
        while (self._moves or self._standbys) and len(self._limited) < self._options.concurrency:
            partition, entry = (self._moves or self._standbys).popitem(last=False)
            asked = entry.preparation
            upcoming = Upcoming(
                group, *partition, asked.key, asked.is_standby, asked.source, asked.value
            )
            entry.loading = self._load(upcoming, partial(self._report, entry))
            self._limited.add(entry.loading)
        if self._busy_since is not None and not self._limited:
            seconds, self._busy_since = time.monotonic() - self._busy_since, None
            message = f"finished preparing after {seconds:.1f} s, {self._succeeded} prepared"
            self.supervisor.say(logging.INFO, message)

    def _load(self, upcoming: Upcoming, on_end: OnEnd) -> Loading:
        loading = Loading(self, upcoming, on_end)
        self._running.add(loading)
        loading.begin(self._options.prepare, _calls.is_async(self._options.prepare))
        return loading

    def _report(self, entry: _Entry, error: BaseException | None) -> None:
        loading, preparation = entry.loading, (entry.preparation.partition, entry.preparation.id)
        assert loading is not None
        if loading.has_state:
            self._succeeded += 1
            self.supervisor.keeper.prepared(preparation, None)
            return
        loading.close()
        entry.loading, entry.pause = None, next_pause(entry.pause, self.supervisor.max_backoff)
        if error is not None:  # Otherwise the event loop is closed.
            delay = with_jitter(entry.pause)
            text = "%s: `prepare` failed, retrying in %.1f s"
            log.error(text, loading.upcoming, delay, exc_info=error)
            self.supervisor.keeper.prepared(preparation, describe(error))
            self.supervisor.later(delay, partial(self._retry, entry))

    def _retry(self, entry: _Entry) -> None:
        if self._entries.get(entry.preparation.partition) is entry:
            self._enqueue(entry)
            self._fill_slots()
