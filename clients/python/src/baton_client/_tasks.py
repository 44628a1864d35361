"""Coroutines for the lease thread, without asyncio.

asyncio belongs to the program: it can replace the event loop policy, close the executor that
resolves names, or patch it with gevent. The lease thread only needs to wait for sockets and time.
"""

from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from . import _clock

NEVER = 1 << 63


@dataclass(frozen=True)
class Wait:
    """Awaiting it suspends a task until a descriptor is ready, or until a time of `_clock`."""

    events: Mapping[int, int]
    until: int = NEVER

    def __await__(self) -> Generator[Wait, set[int], set[int]]:
        return (yield self)


class Task[T]:
    """A coroutine that runs when `step` is called. The first step starts it."""

    result: T

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine
        self._wait: Wait | None = None
        self.is_done = False

    def step(self, ready: set[int]) -> None:
        """Continues if what the task waits for has happened. Raises what the coroutine raises."""
        wait = self._wait
        if wait is not None and ready.isdisjoint(wait.events) and _clock.now() < wait.until:
            return
        self.is_done = True
        try:
            self._wait = self._coroutine.send(None if wait is None else ready)
            self.is_done = False
        except StopIteration as end:
            self.result = end.value

    def cancel(self) -> None:
        self.is_done = True
        self._coroutine.close()


def wait_for_any(tasks: Iterable[Task[Any]], until: int) -> Wait:
    events: dict[int, int] = {}
    for task in tasks:
        if not task.is_done:
            wait = task._wait or Wait({}, 0)
            events.update(wait.events)
            until = min(until, wait.until)
    return Wait(events, until)


async def sleep(seconds: float) -> None:
    await Wait({}, _clock.after(seconds))


async def first_success[T](
    attempts: Sequence[Callable[[], Coroutine[Any, Any, T]]], stagger: float, until: int = NEVER
) -> T:
    """Starts one attempt after the other, `stagger` seconds apart or as soon as all have failed.

    Returns the first result. Raises the first `OSError` if all fail, `TimeoutError` at `until`.
    """
    waiting, tasks, errors = list(reversed(attempts)), list[Task[T]](), list[OSError]()
    next_start, ready = 0, set[int]()
    try:
        while waiting or tasks:
            if waiting and (not tasks or _clock.now() >= next_start):
                tasks.append(Task(waiting.pop()()))
                next_start = _clock.after(stagger)
            # A response that has arrived counts, however late this thread gets to run.
            for task in tasks:
                try:
                    task.step(ready)
                except OSError as error:
                    errors.append(error)
                else:
                    if task.is_done:
                        return task.result
            tasks = [task for task in tasks if not task.is_done]
            if tasks:
                if _clock.now() >= until:
                    raise TimeoutError("timed out")
                ready = await wait_for_any(tasks, min(until, next_start if waiting else NEVER))
        raise errors[0]
    finally:
        for task in tasks:
            task.cancel()
