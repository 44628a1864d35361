"""Lets groups take turns, and sums up what each has done and used, for key_changes.py."""

import statistics
import time
from dataclasses import dataclass

from key_changes_groups import Group, Turn


@dataclass
class Figures:
    """What one group has done in all its turns."""

    turns: list[Turn]
    # The CPU time of each kind of process, less idle time, in seconds.
    cpu: dict[str, float]

    @property
    def seconds(self) -> float:
        return sum(turn.seconds for turn in self.turns)

    @property
    def changes(self) -> int:
        return sum(turn.changes for turn in self.turns)

    @property
    def grant_rate(self) -> float:
        return sum(turn.granted for turn in self.turns) / self.seconds

    @property
    def latency_ms(self) -> float:
        return statistics.median(x for turn in self.turns for x in turn.latencies) * 1_000

    def cpu_ms_per_change(self, kind: str) -> float:
        return self.cpu[kind] / self.changes * 1_000


class Window:
    """A period in which the CPU time of all groups is measured."""

    def __init__(self, groups: list[Group]) -> None:
        self._groups = groups
        self._began = time.monotonic()
        self._before = [group.read_cpu() for group in groups]

    def close(self) -> tuple[float, list[dict[str, float]]]:
        """Returns its length in seconds, and each group's CPU time as a share of a core."""
        after = [group.read_cpu() for group in self._groups]
        seconds = time.monotonic() - self._began
        return seconds, [
            {kind: (new[kind] - old[kind]) / seconds for kind in new}
            for old, new in zip(self._before, after, strict=True)
        ]


def measure_idle(groups: list[Group], seconds: float) -> list[dict[str, float]]:
    """The groups share one window, because the speed of a shared machine varies."""
    window = Window(groups)
    time.sleep(seconds)
    return window.close()[1]


def take_turns(
    groups: list[Group], rounds: int, seconds: float, **command: object
) -> list[Figures]:
    """Each group needs its own cluster, because its CPU time counts during all turns.

    That includes the work that a node postpones, such as checkpoints.
    """
    idle = measure_idle(groups, seconds)
    for group in groups:
        # A first turn that does not count, in which connections open and code is compiled.
        group.run(seconds=seconds / 2, **command)
        group.wait_until_quiet()
    turns: dict[Group, list[Turn]] = {group: [] for group in groups}
    window = Window(groups)
    for number in range(rounds):
        for group in groups[:: -1 if number % 2 else 1]:
            turns[group].append(group.run(seconds=seconds, **command))
    length, shares = window.close()
    if any(group.find_leader() != group.leader for group in groups):
        raise RuntimeError("a leader has changed; try again when the machine is less busy")
    return [
        Figures(turns[group], {kind: (busy[kind] - rest[kind]) * length for kind in busy})
        for group, busy, rest in zip(groups, shares, idle, strict=True)
    ]
