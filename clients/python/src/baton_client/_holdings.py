"""The partitions that a member owns.

Those that stop are indexed, so finding them takes no search through all others.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from ._machine import Granted, Partition

# A partition may still be used while it is `revoking`, but not once it is `lost`.
type State = Literal["active", "revoking", "lost"]


class Holdings:
    def __init__(self) -> None:
        # Each partition's token and state.
        self._all: dict[Partition, tuple[int, State]] = {}
        # Those that are not active.
        self.stopping: set[Partition] = set()
        # When the use of each taken partition ends, unless it is lost, and how many share each end.
        self._caps: dict[Partition, int] = {}
        self._cap_counts = Counter[int]()

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[Partition]:
        return iter(self._all)

    def __contains__(self, partition: object) -> bool:
        return partition in self._all

    @property
    def has_active(self) -> bool:
        return len(self._all) > len(self.stopping)

    @property
    def first_cap(self) -> int | None:
        return min(self._cap_counts, default=None)

    def get(self, partition: Partition) -> tuple[int, State] | tuple[None, None]:
        return self._all.get(partition, (None, None))

    def select(self, among: Iterable[Partition], *states: State) -> list[Granted]:
        """The grants of those partitions that are in one of these states, in order."""
        found = ((partition, self._all[partition]) for partition in among)
        return sorted((partition, token) for partition, (token, state) in found if state in states)

    def set_state(self, granted: Iterable[Granted], state: State) -> None:
        """Adds grants, or changes their state."""
        for partition, token in granted:
            self._all[partition] = token, state
            if state != "active":
                self.stopping.add(partition)
            if state == "lost":
                self._remove_cap(partition)

    def remove(self, partition: Partition) -> None:
        del self._all[partition]
        self._remove_cap(partition)
        self.stopping.discard(partition)
        if not self.stopping:
            # Otherwise the set keeps its largest table, which each iteration reads.
            self.stopping.clear()

    def add_cap(self, partition: Partition, at: int) -> Granted | None:
        """Returns the grant, unless it has a cap already or is not in use."""
        token, state = self.get(partition)
        if token is None or state == "lost" or partition in self._caps:
            return None
        self._caps[partition] = at
        self._cap_counts[at] += 1
        return partition, token

    def expired_caps(self, now: int) -> list[tuple[Granted, int]]:
        if (first := self.first_cap) is None or now < first:
            return []
        return sorted(((p, self._all[p][0]), at) for p, at in self._caps.items() if now >= at)

    def shorten_caps(self, jump: int) -> None:
        self._caps = {partition: at - jump for partition, at in self._caps.items()}
        self._cap_counts = Counter(self._caps.values())

    def _remove_cap(self, partition: Partition) -> None:
        if (at := self._caps.pop(partition, None)) is not None:
            self._cap_counts[at] -= 1
            if not self._cap_counts[at]:
                del self._cap_counts[at]
