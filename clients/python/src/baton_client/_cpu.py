"""Attributes CPU time to the handler that uses it.

The lease thread reads the times, so nothing here takes a lock. Without the GIL an addition can be
lost, which only makes one load report a little low.
"""

import threading
import time
import types
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from functools import partial
from typing import Any

from . import _native

# The meters that report CPU time now. Steps of tasks and executor jobs are timed only for them.
readers: set[object] = set()

_native_thread_id = _native.original("_thread", "get_ident")
# Lets one thread read the CPU time of another. macOS and Windows do not have it.
_clock_of_thread: Callable[[int], int] | None = getattr(time, "pthread_getcpuclockid", None)


class CpuTime:
    """The CPU time of some calls, including those that are still running."""

    def __init__(self) -> None:
        self._finished = self._taken = 0.0
        # The clock of each thread that is in a call, and its value at the start of the call.
        self._running: dict[int, float] = {}

    def total(self) -> float:
        """In seconds. A call that returns just now may be missing, but never counts twice."""
        seconds = self._finished
        for clock, start in self._running.copy().items():
            with suppress(OSError):  # The thread has exited.
                seconds += time.clock_gettime(clock) - start
        return seconds

    def take(self) -> float:
        """The seconds since the last `take`."""
        seconds = max(self.total() - self._taken, 0.0)
        self._taken += seconds
        return seconds

    def run_thread[T](self, call: Callable[[], T]) -> T:
        """For a call that can last for days: it counts only if it can be read while it runs."""
        return call() if _clock_of_thread is None else self._run(call)

    def run_job[T](self, call: Callable[[], T]) -> T:
        return self._run(call) if readers else call()

    @types.coroutine
    def run_steps[T](self, awaitable: Awaitable[T]) -> Generator[Any, Any, T]:
        """Awaits it, and counts the time between its suspensions."""
        steps = _await(awaitable)
        resume: Callable[[Any], Any] = steps.send
        value: Any = None
        while True:
            try:
                waits_for = self._run(partial(resume, value)) if readers else resume(value)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                value = None  # An exception would refer to itself through this frame.
            try:
                resume, value = steps.send, (yield waits_for)
            except BaseException as error:
                resume, value = steps.throw, error

    def _run[T](self, call: Callable[[], T]) -> T:
        thread = _native_thread_id()
        if threading.get_ident() != thread:
            return call()  # Greenlets share the clock of their thread.
        clock = None if _clock_of_thread is None else _clock_of_thread(thread)
        if clock in attributed._running:
            return call()  # A call further up the stack counts this time.
        start = time.thread_time()
        if clock is not None:
            self._running[clock] = attributed._running[clock] = start
        try:
            return call()
        finally:
            seconds = time.thread_time() - start
            for account in (self, attributed):
                if clock is not None:
                    account._running.pop(clock, None)
                account._finished += seconds


# The sum of all others: of every member's handlers, and of `prepare` and `discard`.
attributed = CpuTime()


def unattributed() -> float:
    """The seconds of CPU time that this process has used outside those calls."""
    return time.process_time() - attributed.total()


async def _await[T](awaitable: Awaitable[T]) -> T:
    return await awaitable
