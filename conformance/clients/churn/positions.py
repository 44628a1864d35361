"""Finds skipped and repeated records in a group that starts at a committed offset."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from judge import Event, Finding

# Clients pause for about 100 ms before a retry.
FAILURES_PER_SECOND = 30


class Read(NamedTuple):
    at: float
    member: str
    partition: int
    offset: int


class Positions:
    def __init__(self, committed: int) -> None:
        self.reads: list[Read] = []
        self.fetched: set[tuple[str, int, int]] = set()
        """Each member with a partition and an offset that its coordinator has returned."""
        self.failures: dict[str, list[float]] = defaultdict(list)
        """When each member's offset reads have failed."""
        self.successes: dict[str, list[float]] = defaultdict(list)
        self._committed = committed

    def findings(self) -> list[Finding]:
        return [*self._find_skips(), *self._find_rewinds(), *self._find_spins()]

    def repeats(self) -> int:
        return len(self.reads) - len({(read.partition, read.offset) for read in self.reads})

    def _find_skips(self) -> Iterable[Finding]:
        for partition in sorted({read.partition for read in self.reads}):
            offsets = {read.offset for read in self.reads if read.partition == partition}
            if skipped := sorted(set(range(self._committed, max(offsets))) - offsets):
                yield Finding("skip", f"nobody has read offsets {skipped} of partition {partition}")

    def _find_rewinds(self) -> Iterable[Finding]:
        """A member may repeat records only from the committed offset, or from its own position."""
        seen: set[tuple[int, int]] = set()
        positions: dict[tuple[str, int], int] = {}
        for at, member, partition, offset in sorted(self.reads):
            continues = positions.get((member, partition)) == offset
            is_committed = (member, partition, offset) in self.fetched
            text = f"{member} goes back to offset {offset} of partition {partition} at {at:.3f}"
            read = Event(at, member, "record", (partition,))
            if not continues and offset < self._committed:
                yield Finding("restart", text, read=read)
            elif not continues and not is_committed and (partition, offset) in seen:
                yield Finding("rewind", text, read=read)
            seen.add((partition, offset))
            positions[member, partition] = offset + 1

    def _find_spins(self) -> Iterable[Finding]:
        for member, times in self.failures.items():
            spans = zip(times, times[FAILURES_PER_SECOND:], strict=False)
            if any(last - first < 1 for first, last in spans):
                text = f"more than {FAILURES_PER_SECOND} offset reads of {member} fail in a second"
                yield Finding("spin", text)
