"""Helpers for unit-testing a handler without a server."""

from ._errors import Lost, Refused
from ._guard import KEYS_TOPIC, Guard
from ._loading import Upcoming
from ._machine import Json
from ._member import Member as Member
from ._requests import Commit, Read, commit_error
from ._tasks import NEVER


class _Owner:
    """A member whose lease never expires, and that stores offsets in memory."""

    guard: Guard

    def __init__(self, group: str) -> None:
        self.group = group
        self.deadline = self.due = NEVER
        self.has_own_load = False
        self._stored: Json = {}

    def submit(self, request: Read | Commit) -> None:
        if isinstance(request, Commit):
            if self.guard._is_stopped:
                raise Lost(f"another process owns {self.guard}")
            if request.refusal == "INVALID_FIELD":
                text = "the offset must be a 64-bit integer, and the metadata must be text"
                raise Refused(text, code=request.refusal)
            if error := commit_error(request, request.refusal):
                raise error
            self._stored = request.item
        request.answer(self._stored)

    def report_expiry(self, guard: Guard) -> None:
        guard._wake()


def guard(
    topic: str = "topic",
    partition: int = 0,
    token: int = 1,
    group: str = "group",
    *,
    key: str | None = None,
    value: str | None = None,
) -> Guard:
    """A guard for a partition or `key` that this process owns until `take_away`."""
    owner = _Owner(group)
    owner.guard = Guard(owner, topic if key is None else KEYS_TOPIC, partition, token, key, value)
    return owner.guard


def upcoming(
    topic: str = "topic",
    partition: int = 0,
    group: str = "group",
    *,
    key: str | None = None,
    standby: bool = False,
    source: str | None = None,
    value: str | None = None,
) -> Upcoming:
    """The argument of `prepare` for a partition, or for `key`. It is active until `cancel`."""
    return Upcoming(
        group, topic if key is None else KEYS_TOPIC, partition, key, standby, source, value
    )


def cancel(upcoming: Upcoming) -> None:
    """Simulates a cancelled move: `wait` returns False."""
    upcoming._wake()


def take_away(guard: Guard) -> None:
    """Simulates a lost partition: `check` raises `Lost`, and `wait` returns False."""
    guard._is_stopped = True
    guard._wake()


def ask_back(guard: Guard) -> None:
    """Asks the handler to stop: `wait` returns False, and `check` still succeeds."""
    guard._wake()


def load(guard: Guard) -> float:
    """The sum of what was passed to `add_load`."""
    return guard._load


__all__ = ["ask_back", "cancel", "guard", "load", "take_away", "upcoming"]
