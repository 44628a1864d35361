"""When a client may choose a cluster, given what its addresses have answered (safety.md 38).

At least half of the addresses must name one cluster, and none another. The verdicts are pinned in
`clients/vectors/cluster-choice.jsonl`.
"""

from collections.abc import Collection, Iterable
from typing import Literal, NamedTuple

from . import _clock
from ._access import Server
from ._errors import NoAnswer
from ._tasks import NEVER

# How long pending addresses get to dissent, or to complete the message of a refusal.
GRACE = 500 * _clock.MS

type Verdict = Literal["choose", "grace", "ask", "refuse"]


class NoCluster(NoAnswer):
    """A survey has failed, so no request was sent."""


class Answer(NamedTuple):
    kind: Literal["named", "unnamed", "failed", "pending"]
    # The cluster's id, or the reason of the failure.
    text: str = ""


def judge(answers: Collection[Answer]) -> Verdict:
    named = [answer.text for answer in answers if answer.kind == "named"]
    is_complete = all(answer.kind != "pending" for answer in answers)
    if len(set(named)) > 1:
        return "refuse"
    if 2 * len(named) >= len(answers):
        return "choose" if is_complete else "grace"
    return "refuse" if is_complete else "ask"


class Survey:
    """One round of asking all addresses. Times are those of `_clock`."""

    def __init__(self, servers: Iterable[Server]) -> None:
        # When to stop waiting for pending answers.
        self.ends_at = NEVER
        self._answers = dict.fromkeys(servers, Answer("pending"))
        self._verdict: Verdict = "ask"

    def record(self, server: Server, answer: Answer, now: int) -> None:
        self._answers[server] = answer
        former, self._verdict = self._verdict, judge(self._answers.values())
        if Answer("pending") not in self._answers.values():
            self.ends_at = now
        elif self._verdict != former:
            self.ends_at = now + GRACE

    def agreeing(self) -> list[Server]:
        """The servers that have named a cluster, or none if they disagree.

        Their connections are worth keeping: an overloaded node lets new ones wait.
        """
        named = {s: answer.text for s, answer in self._answers.items() if answer.kind == "named"}
        return list(named) if len(set(named.values())) == 1 else []

    def has_only_timed_out(self) -> bool:
        """Whether every server has named a cluster or timed out."""
        return all(a.kind == "named" or a.text == "timed out" for a in self._answers.values())

    def conclude(self, now: int) -> str:
        """The cluster to choose. Raises `NoCluster` after a refusal, and before `ends_at`."""
        if self._verdict != "refuse" and now >= self.ends_at:
            return next(a.text for a in self._answers.values() if a.kind == "named")
        findings = "; ".join(
            f"{server.netloc}{server.prefix} {_describe(answer)}"
            for server, answer in self._answers.items()
        )
        raise NoCluster(
            f"cannot choose a cluster: {findings}. At least half of the addresses must name one "
            "cluster, and none another: correct the addresses, or set BATON_CLUSTER"
        )


def _describe(answer: Answer) -> str:
    if answer.kind == "named":
        return f"names cluster {answer.text}"
    if answer.kind == "unnamed":
        return "names no cluster"
    return f"does not respond ({answer.text or 'timed out'})"
