"""The scope in which a service handles one request."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from ._errors import NotOwner
from ._guard import Guard


@dataclass(frozen=True)
class Request:
    """A request that `Member.serve` has admitted. Use it only inside its `with` block."""

    state: Any
    """What the handler has passed to `Guard.publish`."""
    guard: Guard
    """The handler's guard, for `check`, `commit` and fences."""


@contextmanager
def serve(guard: Guard | None, name: str) -> Iterator[Request]:
    def refusal() -> NotOwner:
        return NotOwner(f"this process is not serving {name!r}")

    if guard is None or not guard.active:
        raise refusal()
    with guard._admission.admit(refusal) as state:
        yield Request(state, guard)
