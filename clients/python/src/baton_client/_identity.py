"""Which cluster a member belongs to (safety.md 38).

An address can lead to another cluster, for example after it was reused. So a member chooses one
cluster in a survey and names it in every request, and nodes of other clusters refuse these
requests. A node whose cluster is still forming names no cluster, and is accepted.
"""

from collections import Counter

from . import _clock
from ._access import Access, Server
from ._replacement import Replacement

HEADER = "x-baton-cluster"


class Identity:
    def __init__(self, access: Access) -> None:
        self._access = access
        self.cluster = access.cluster
        self.servers = list(dict.fromkeys(access.servers))
        self.replacement = Replacement(len(self.servers))
        # The deadline of a lease that has ended early. The member does not move before it.
        self.stays_until = 0
        self._is_pinned = access.cluster is not None
        # The servers that have named another cluster since this one last served a request.
        self._votes: dict[Server, str] = {}
        # The other cluster that each server has named last.
        self._foreign: dict[Server, str] = {}
        self._warnings: list[str] = []

    def needs_survey(self) -> bool:
        """Whether no request may be sent yet. Adopts the choice of a client with the same owner."""
        self.cluster = self.cluster or self._access.chosen_cluster
        return self.cluster is None and len(self.servers) > 1

    def choose(self, cluster: str) -> None:
        """Takes the result of a survey, unless another one has ended first."""
        # Python switches threads at calls, so none may come between the read and the write.
        self._access.chosen_cluster = self._access.chosen_cluster or cluster
        self.cluster = self.cluster or self._access.chosen_cluster

    def check(self, server: Server, named: str | None, is_success: bool) -> None:
        """Raises `OSError` for a response of another cluster, which has executed nothing."""
        self.cluster = self.cluster or named or None
        if named and named != self.cluster:
            self.replacement.record(server, named, _clock.now())
            self._record_foreign(server, named)
            raise OSError(f"it {self._describe(named)}")
        self.replacement.clear()
        if not named:
            return
        self._foreign.pop(server, None)
        self._votes.pop(server, None)
        if is_success:
            self._votes.clear()

    def follow_majority(self) -> bool:
        """Moves to a cluster that more than half of the servers name. Only without a lease."""
        if self._is_pinned or _clock.now() < self.stays_until:
            return False
        for cluster, count in Counter(self._votes.values()).most_common(1):
            if 2 * count > len(self.servers):
                self.cluster, self._votes, self._foreign = cluster, {}, {}
                self._access.chosen_cluster = cluster
                self._warnings.append(
                    f"most addresses lead to cluster {cluster} now, so this member joins it"
                )
                return True
        return False

    def take_warnings(self) -> list[str]:
        warnings, self._warnings = self._warnings, []
        return warnings

    def _record_foreign(self, server: Server, named: str) -> None:
        if self._foreign.get(server) != named:
            self._warnings.append(f"{server.netloc} {self._describe(named)}, so it is not used")
        self._votes[server] = self._foreign[server] = named

    def _describe(self, named: str) -> str:
        return f"leads to cluster {named}, not to cluster {self.cluster}"
