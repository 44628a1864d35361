"""Tells a replaced cluster from a stray node behind a load balancer (safety.md 38)."""

from collections import Counter
from dataclasses import dataclass

from . import _clock
from ._access import Server

CONFIRM_AFTER = 1_500 * _clock.MS
CONFIRM_CONNECTIONS = 3


@dataclass
class _Sighting:
    cluster: str
    first: int
    last: int
    # A response of another cluster closes the connections, so each further one is on a new one.
    connections: int = 0


class Replacement:
    """What the servers have named since the last response of the client's own cluster."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._sightings: dict[Server, _Sighting] = {}

    def record(self, server: Server, cluster: str, now: int) -> None:
        known = self._sightings.get(server)
        if known is None or known.cluster != cluster:
            self._sightings[server] = _Sighting(cluster, now, now)
        else:
            known.last = now
            known.connections += 1

    def clear(self) -> None:
        self._sightings.clear()

    def is_suspected(self) -> bool:
        return bool(self._majority(0))

    def is_confirmed(self) -> bool:
        return sum(s.connections for s in self._majority(CONFIRM_AFTER)) >= CONFIRM_CONNECTIONS

    def _majority(self, duration: int) -> list[_Sighting]:
        """The sightings of a cluster that most servers have named for so long."""
        lasting = [s for s in self._sightings.values() if s.last - s.first >= duration]
        counts = Counter(s.cluster for s in lasting)
        return [s for s in lasting if 2 * counts[s.cluster] > self._size]
