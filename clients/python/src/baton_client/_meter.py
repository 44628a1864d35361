"""Measures a member's load, and builds the reports for the assignor `load`."""

from collections.abc import Collection

from . import _clock, _cpu
from ._guard import Guard
from ._machine import Json

REPORT_SECONDS = 10
NAMED_MAX = 1_000
# The coordinator ignores a report with a larger value.
RATE_MAX = 1e12
# Work that has only just begun counts as this old, or its first step would be a huge rate.
PERIOD_MIN_SECONDS = 1.0


class Meter:
    """It belongs to the lease thread. Times are those of `_clock`."""

    def __init__(self) -> None:
        # The start of the period that the next report covers. None if the group takes no reports.
        self._since: int | None = None
        self._unattributed = 0.0

    def start(self, guards: Collection[Guard], now: int) -> None:
        """The group takes reports. What was used before it did is in none."""
        if self._since is None:
            self._since, self._unattributed = now, _cpu.unattributed()
            _cpu.readers.add(self)
            for guard in guards:
                guard._cpu.take()
                guard._take_load()

    def stop(self) -> None:
        self._since = None
        _cpu.readers.discard(self)

    def report(self, guards: Collection[Guard], is_own: bool, now: int) -> Json | None:
        """The rates since the last report, if one is due: of `add_load`, or of CPU time."""
        since = self._since
        if since is None or now - since < REPORT_SECONDS * _clock.SECOND:
            return None
        self._since = now
        rates = []
        for guard in guards:
            if not guard._is_releasing:
                used = guard._take_load() if is_own else guard._cpu.take()
                seconds = (now - max(since, guard._began or since)) / _clock.SECOND
                rates.append((used / max(seconds, PERIOD_MIN_SECONDS), guard))
        rates.sort(key=lambda item: item[0], reverse=True)
        rest = sum(rate for rate, _ in rates[NAMED_MAX:])
        if is_own:
            _cpu.readers.discard(self)
        else:
            before, self._unattributed = self._unattributed, _cpu.unattributed()
            rest += max(self._unattributed - before, 0) * _clock.SECOND / (now - since)
        topics: dict[str, Json] = {}
        for rate, guard in rates[:NAMED_MAX]:
            empty = {"topic": guard.topic, "partitions": [], "values": []}
            topic = topics.setdefault(guard.topic, empty)
            topic["partitions"].append(guard.partition)
            topic["values"].append(_rounded(rate))
        unit = "own" if is_own else "cpu"
        return {"unit": unit, "topics": list(topics.values()), "rest": _rounded(rest)}


def _rounded(rate: float) -> float:
    return float(f"{min(rate, RATE_MAX):.4g}")
