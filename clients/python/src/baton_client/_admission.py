"""Admits requests to the state that a handler has published, and tracks the running ones."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager


class Admission:
    """The requests of one grant. Any thread may use it.

    It has no lock, because the lease thread must never wait for the program. Instead, a request
    registers itself before it reads the state, and a release closes admission before it looks
    for requests. So at least one of them sees the other.
    """

    def __init__(self) -> None:
        # Whether the release has begun. This is final.
        self.is_closed = False
        # Called when the last request finishes after a failure, or during a release.
        self.on_drained: Callable[[], object] | None = None
        # Each call of the handler has its own list, which is empty until the handler publishes.
        self._published: list[object] | None = None
        self._running: set[object] = set()

    @property
    def has_requests(self) -> bool:
        return bool(self._running)

    def expect_state(self) -> None:
        """Lets the next call of the handler publish."""
        self._published = []

    def publish(self, state: object) -> None:
        if (published := self._published) is not None and not self.is_closed:
            published[:] = [state]

    def withdraw_state(self) -> None:
        self._published = None

    def close(self) -> None:
        """Keeps the state, whose finalizer must not run on the lease thread."""
        self.is_closed = True

    @contextmanager
    def admit(self, refusal: Callable[[], Exception]) -> Iterator[object]:
        # Without this first check, a stream of refused requests could delay a release forever.
        if not self._offered():
            raise refusal()
        request = object()
        try:
            self._running.add(request)
            if not (offered := self._offered()):
                raise refusal()
            yield offered[0]
        finally:
            self._running.discard(request)
            if not self._running and not self._offered() and (notify := self.on_drained):
                notify()

    def _offered(self) -> list[object]:
        """A copy, so that a request keeps only its own state alive."""
        return [] if self.is_closed else list(self._published or ())
