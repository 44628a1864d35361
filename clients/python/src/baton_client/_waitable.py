"""What a guard and an upcoming partition have in common: a name, and an end to wait for."""

import asyncio
import contextvars
import threading
from collections.abc import Callable
from functools import partial

from ._log import log


class Waitable:
    def __init__(self, topic: str, partition: int, key: str | None, value: str | None) -> None:
        # The name of the key; None for a partition of a topic.
        self.key = key
        # The key's value, if it has one. It never changes: a new value restarts the work.
        self.value = value
        self.topic = topic
        self.partition = partition
        self._is_ending = False
        self._ending = threading.Event()
        self._async_waiters: set[asyncio.Future[None]] = set()
        # The event loop that runs the handler, if it is async.
        self._loop: asyncio.AbstractEventLoop | None = None
        self._has_waited_async = False
        self._has_blocked_loop = False

    @property
    def active(self) -> bool:
        """False as soon as the work must stop."""
        return not self._is_ending

    def wait(self, seconds: float | None) -> bool:
        """Sleeps, waking early if `active` becomes False. Returns `active`.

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

    async def to_thread[**P, T](
        self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """`asyncio.to_thread`, except that a cancellation waits until the function has returned.

        This keeps the handler from cleaning up resources that the function is still using.
        AnyIO, and so FastAPI, cancels repeatedly, which makes that wait spin. Call it inside
        `anyio.CancelScope(shield=True)` there.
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

    def __str__(self) -> str:
        return f"{self.topic}:{self.partition}" if self.key is None else self.key

    def _report_blocked_loop(self) -> None:
        if not self._has_blocked_loop:
            self._has_blocked_loop = True
            log.error(
                "%s: `wait` blocks the event loop and with it all other partitions. In an async "
                "handler, use `await tenant.wait_async(seconds)`",
                self,
            )

    def _wake(self) -> None:
        """Ends all waits, because the work has to end."""
        self._is_ending = True
        self._ending.set()
        for waiter in self._async_waiters.copy():
            try:
                waiter.get_loop().call_soon_threadsafe(waiter.cancel)
            except RuntimeError:
                pass  # The event loop is closed.
