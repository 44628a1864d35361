"""Tells an overloaded cluster from a failed node, so that retries do not add to an overload."""

import random
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

# Heartbeats are hedged until they have failed for this long, which is longer than an election.
HEDGED_MAX_MS = 1_000
# How often the timeouts and pauses of a member without a lease double.
DOUBLINGS_MAX = 2
PAUSE_SECONDS = 0.2
BACKOFF_MAX_SECONDS = 2.0
# The longest pause that a node can ask for. Unless it is overloaded, another node may do better.
UNAVAILABLE_PAUSE_MAX_SECONDS = 1.0
OVERLOAD_PAUSE_MAX_SECONDS = 5.0


def is_overload(problem: Mapping[str, Any]) -> bool:
    """Whether an overloaded node has refused the request."""
    return problem.get("limit") == "load"


@dataclass
class Strain:
    """What the heartbeats since the last accepted one have shown."""

    # Joins in a row that have timed out, or that an overloaded node has refused.
    joins: int = 0
    # The time spent on hedged heartbeats.
    hedged_ms: int = 0

    def may_hedge(self) -> bool:
        return self.hedged_ms < HEDGED_MAX_MS

    def factor(self) -> int:
        """The factor for timeouts and pauses. It is 1 while the member has a lease."""
        return 1 << min(max(self.joins - 1, 0), DOUBLINGS_MAX)


class Backoff:
    """Spaces the attempts of commits or reads. Pauses double while nodes are silent or busy."""

    def __init__(self) -> None:
        self._longest = 0.0

    def reset(self) -> None:
        self._longest = 0.0

    def pause(self, problem: Mapping[str, Any] | None) -> float:
        """The seconds to wait after a refusal, or with None after silence."""
        asked = 0.0
        if problem is not None:
            asked_max = OVERLOAD_PAUSE_MAX_SECONDS
            if not is_overload(problem):
                asked_max = UNAVAILABLE_PAUSE_MAX_SECONDS
                self.reset()
            asked = min((problem.get("retry_after_ms") or 0) / 1_000, asked_max)
        self._longest = min(max(2 * self._longest, PAUSE_SECONDS), BACKOFF_MAX_SECONDS)
        # A forked or seeded program would give the same pauses to all its workers.
        jittered = random.SystemRandom().uniform(self._longest / 2, self._longest)
        return max(jittered, asked)
