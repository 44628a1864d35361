"""Which cluster a member belongs to (safety.md 38).

An address can lead to another cluster, for example after it was reused. So a member chooses one
cluster and names it in every request, and nodes of other clusters refuse these requests. A node
whose cluster is still forming names no cluster, and is accepted.

If most addresses were silent, the choice may be wrong, so a member asks again. If most then name
another cluster, it uses only those addresses, and so finds its cluster replaced.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from . import _clock
from ._access import Server
from ._replacement import Replacement

HEADER = "x-baton-cluster"
RECHECK_INTERVAL_SECONDS = 2.0
# An address that is silent for longer may be out of use, and later lead to another cluster.
RECHECK_PERIOD_SECONDS = 300.0


class Identity:
    def __init__(self, servers: Sequence[Server], pinned: str | None) -> None:
        self.cluster = pinned
        self.servers = list(dict.fromkeys(servers))
        # Whether to ask all servers for their cluster before the next request.
        self.needs_survey = pinned is None and len(self.servers) > 1
        self.replacement = Replacement(len(self.servers))
        # The deadline of a lease that has ended early. The member does not move before it.
        self.stays_until = 0
        self._is_pinned = pinned is not None
        # The servers that have named another cluster since this one last served a request.
        self._votes: dict[Server, str] = {}
        # The other cluster that each server has named last.
        self._foreign: dict[Server, str] = {}
        # When to repeat the survey, while fewer than half of the servers have named the cluster.
        self._recheck_at = 0
        self._recheck_until = 0
        # The majority that has named another cluster in a survey, if there is one.
        self._outvoted_by: set[Server] = set()
        self._warnings: list[str] = []

    def choose(self, answers: Mapping[Server, str | None]) -> None:
        """Takes the cluster that most servers name; in a tie, that of the earliest one."""
        if not self.cluster:
            self._recheck_until = _clock.after(RECHECK_PERIOD_SECONDS)
        if answers and self.needs_survey:
            self.needs_survey = False
            named = Counter(answers[server] for server in self.servers if server in answers)
            self.cluster = named.most_common(1)[0][0]
        for server, cluster in answers.items():
            if cluster and self.cluster and cluster != self.cluster:
                self._record_foreign(server, cluster)
        if not self.cluster:
            return
        for cluster, count in Counter(answers.values()).items():
            if cluster == self.cluster and 2 * count >= len(self.servers):
                self._recheck_until = 0
            elif cluster and 2 * count > len(self.servers):
                self._outvoted_by = {server for server in answers if answers[server] == cluster}

    def take_recheck(self) -> bool:
        """Whether the caller must repeat the survey now."""
        if not self.cluster or not self._recheck_at <= _clock.now() < self._recheck_until:
            return False
        self._recheck_at = _clock.after(RECHECK_INTERVAL_SECONDS)
        return True

    def is_outvoted(self, server: Server) -> bool:
        """Whether the server must not get a request."""
        return bool(self._outvoted_by) and server not in self._outvoted_by

    def check(self, server: Server, named: str | None, is_success: bool) -> None:
        """Raises `OSError` for a response of another cluster, which has executed nothing."""
        if named or is_success:
            self.needs_survey = False
        self.cluster = self.cluster or named or None
        if named and named != self.cluster:
            self.replacement.record(server, named, _clock.now())
            self._record_foreign(server, named)
            raise OSError(f"it {self._describe(named)}")
        self.replacement.clear()
        if not named:
            return
        if server in self._outvoted_by:
            self._outvoted_by.clear()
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
                self._outvoted_by.clear()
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
