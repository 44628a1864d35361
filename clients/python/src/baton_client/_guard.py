"""The permission to use one partition."""

from __future__ import annotations

import asyncio
import contextvars
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import partial
from typing import ParamSpec, Protocol, TypeVar

from . import _clock
from ._errors import BatonError, Lost, NoAnswer
from ._log import log
from ._machine import Json
from ._requests import Commit, Read
from ._tasks import NEVER

P = ParamSpec("P")
T = TypeVar("T")

# How long one call of `check` pauses at most to let a starved lease thread run.
YIELD_SECONDS = 2.0
# In the protocol, the keys of a group are the partitions of this topic.
KEYS_TOPIC = "@keys"


class Owner(Protocol):
    """What a guard needs from its member."""

    group: str
    # When the lease expires, on `_clock`.
    deadline: int
    # The lease thread runs again before this time, unless other threads keep the GIL from it.
    due: int

    def submit(self, request: Read | Commit) -> None: ...

    def report_expiry(self, guard: Guard) -> None: ...


class Guard:
    """Permission to use one key or partition, under one grant.

    Call `check` before every side effect. Its fencing token grows with each grant, so a store that
    remembers the highest one can refuse every former owner.
    """

    def __init__(
        self, owner: Owner, topic: str, partition: int, token: int, key: str | None = None
    ) -> None:
        # The name of the key; None for a partition of a topic.
        self.key = key
        self.topic = topic
        self.partition = partition
        self.token = token
        self._owner = owner
        self._process = os.getpid()
        # The lease thread sets these three, because it must not take the lock of an event.
        self._cap = NEVER
        self._is_stopped = False
        self._is_ending = False
        self._ending = threading.Event()
        self._async_waiters: set[asyncio.Future[None]] = set()
        # The event loop that runs the handler, if it is async.
        self._loop: asyncio.AbstractEventLoop | None = None
        self._has_waited_async = False
        self._has_blocked_loop = False
        # On the clock of `time.monotonic`.
        self._progressed = time.monotonic()

    def check(self) -> int:
        """The fencing token, if this process may use the partition now. Raises `Lost` otherwise.

        After it has raised once, it always does.
        """
        if not self._is_valid():
            raise Lost(f"this process no longer owns {self}")
        return self.token

    @property
    def active(self) -> bool:
        """False as soon as the partition has to be given back."""
        return not self._is_ending and self._is_valid()

    def wait(self, seconds: float | None) -> bool:
        """Sleeps, but at most until the partition has to be given back. Returns `active`.

        It blocks the thread. An async handler uses `wait_async`.
        """
        if seconds and self._loop is not None and asyncio._get_running_loop() is self._loop:
            self._report_blocked_loop()
        self._ending.wait(None if seconds is None or seconds > threading.TIMEOUT_MAX else seconds)
        return self.active

    async def wait_async(self, seconds: float | None) -> bool:
        """`wait` for asyncio.

        A handler that uses it is not cancelled at once when its partition moves: it has the
        member's `cancel_timeout` to finish its step and return.
        """
        self._has_waited_async = True
        waiter = asyncio.get_running_loop().create_future()
        self._async_waiters.add(waiter)
        try:
            await asyncio.wait([waiter], timeout=seconds if self.active else 0)
        finally:
            self._async_waiters.discard(waiter)
        return self.active

    async def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """`asyncio.to_thread`, except that a cancellation waits until the function has returned.

        So the handler does not clean up what the function still uses.
        """
        call = partial(contextvars.copy_context().run, function, *args, **kwargs)
        running = asyncio.get_running_loop().run_in_executor(None, call)
        cancelled = None
        while not running.done():
            try:
                await asyncio.wait([running])
            except asyncio.CancelledError as error:
                cancelled = error
        result = running.result()
        if cancelled is not None:
            raise cancelled
        return result

    def progress(self) -> None:
        """Reports that the work advances. A handler that does not call it within the member's
        `progress_timeout` loses its partition to another process."""
        self._progressed = time.monotonic()

    @property
    def resource(self) -> str:
        """The name of the key or partition in a fence. Each group has tokens of its own."""
        if self.key is not None:
            # No topic starts with "@", and the last slash always ends the group's name.
            return f"{self._owner.group}/@{self.key.replace('%', '%25').replace('/', '%2F')}"
        return f"{self._owner.group}/{self}"

    def commit(self, offset: int, metadata: str = "", timeout: float = 5.0) -> None:
        """Stores how far the work is. Raises `Lost` if another process owns the partition."""
        self._call(self._commit(offset, metadata), timeout)

    def committed(self, timeout: float = 5.0) -> int | None:
        """The offset that was committed last, by this owner or an earlier one."""
        return self._call(self._read(), timeout).get("offset")

    async def commit_async(self, offset: int, metadata: str = "", timeout: float = 5.0) -> None:
        """`commit` for asyncio."""
        await self._call_async(self._commit(offset, metadata), timeout)

    async def committed_async(self, timeout: float = 5.0) -> int | None:
        """`committed` for asyncio."""
        return (await self._call_async(self._read(), timeout)).get("offset")

    def __str__(self) -> str:
        return f"{self.topic}:{self.partition}" if self.key is None else self.key

    def __repr__(self) -> str:
        return f"<Guard {self} token={self.token}>"

    def _is_valid(self) -> bool:
        if os.getpid() != self._process:
            return False
        if _clock.now() > self._owner.due and not self._is_stopped:
            self._yield_to_lease_thread()
        # The deadline is read before `_is_stopped`: when a lease expires, the guards are stopped
        # before a later join moves the deadline.
        deadline = min(self._owner.deadline, self._cap)
        if _clock.now() >= deadline and not self._is_stopped:
            # A renewal may be on its way. The handler has seen the expiry, so it stays final.
            self._is_stopped = self._is_ending = True
            self._owner.report_expiry(self)
        return not self._is_stopped

    def _yield_to_lease_thread(self) -> None:
        """The GIL goes to a random thread, so among hundreds that compute it is rarely that one."""
        end = min(_clock.after(YIELD_SECONDS), self._owner.deadline)
        while self._owner.due < _clock.now() < end:
            time.sleep(0.02)

    def _report_blocked_loop(self) -> None:
        if not self._has_blocked_loop:
            self._has_blocked_loop = True
            log.error(
                "%s: `wait` blocks the event loop and with it all other partitions. In an async "
                "handler, use `await tenant.wait_async(seconds)`",
                self,
            )

    def _wake(self) -> None:
        """Ends all waits, because the partition has to be given back."""
        self._is_ending = True
        self._ending.set()
        for waiter in self._async_waiters.copy():
            try:
                waiter.get_loop().call_soon_threadsafe(waiter.cancel)
            except RuntimeError:
                pass  # The event loop is closed.

    def _read(self) -> Read:
        return Read(self.topic, self.partition, self.key)

    def _commit(self, offset: int, metadata: str) -> Commit:
        return Commit((self.topic, self.partition), str(self), self.token, offset, metadata)

    def _submit(self, request: Read | Commit) -> Future[Json | BatonError]:
        if os.getpid() != self._process:
            raise Lost(f"a forked process does not own {self}")
        result: Future[Json | BatonError] = Future()
        result.set_running_or_notify_cancel()
        request.answer = result.set_result
        self._owner.submit(request)
        return result

    def _call(self, request: Read | Commit, timeout: float) -> Json:
        result = self._submit(request)
        try:
            wait([result], timeout)
        finally:
            request.is_abandoned = True
        return _outcome(request, result, timeout)

    async def _call_async(self, request: Read | Commit, timeout: float) -> Json:
        result = self._submit(request)
        done = asyncio.wrap_future(result)
        try:
            await asyncio.wait([done], timeout=timeout)
        finally:
            request.is_abandoned = True
            done.cancel()
        return _outcome(request, result, timeout)


def _outcome(request: Read | Commit, result: Future[Json | BatonError], timeout: float) -> Json:
    if not result.done():
        cause = f": {request.cause}" if request.cause else ""
        raise NoAnswer(f"no server has answered within {timeout:g} s{cause}")
    if isinstance(outcome := result.result(), BatonError):
        raise outcome
    return outcome
