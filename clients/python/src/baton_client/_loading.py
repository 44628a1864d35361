"""One call of `prepare`, and its state until a handler or `discard` gets it."""

import inspect
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from ._calls import TaskCall
from ._cpu import CpuTime
from ._waitable import Waitable

if TYPE_CHECKING:
    from ._preparer import Preparer
    from ._supervisor import Supervisor

OnEnd = Callable[[BaseException | None], None]


class Upcoming(Waitable):
    """A key or partition to prepare. It is not a guard: another process may still own it.

    It is `active` until its state is discarded, or until the handler that received it has exited.
    """

    def __init__(
        self,
        group: str,
        topic: str,
        partition: int,
        key: str | None,
        standby: bool = False,
        source: str | None = None,
        value: str | None = None,
    ) -> None:
        super().__init__(topic, partition, key, value)
        self.group = group
        # This process gets the partition only if its owner disappears.
        self.standby = standby
        # The `address` of the member that works on the partition, to copy state from.
        self.source = source

    def __repr__(self) -> str:
        return f"<Upcoming {self}>"


class SideCall:
    """A call of `prepare` or `discard`. No release waits for it, because it has no guard."""

    def __init__(self, supervisor: Supervisor, subject: Upcoming, on_end: OnEnd) -> None:
        self.subject = subject
        # Nobody reads it, which keeps this time out of the load reports.
        self.cpu = CpuTime()
        self._supervisor, self._on_end = supervisor, on_end
        self._task: TaskCall | None = None
        self._is_cancelled = self._has_ended = False

    def begin(self, start: Callable[[], object], is_async: bool) -> None:
        try:
            self._task = self._supervisor.call(start, self, is_async)
        except RuntimeError as error:
            self.call_ended(error)  # No thread can be started.

    def cancel(self) -> None:
        self._is_cancelled = True
        if self._task is not None:
            self._task.cancel()

    def abandon_task(self) -> None:
        """The event loop is closed, so a task will not run again."""
        if self._task is not None:
            self.call_ended(None)

    def call_awaits(self, start: Callable[[], Awaitable[object]]) -> None:
        self._supervisor.post(partial(self._continue_as_task, start))

    def call_ended(self, error: BaseException | None) -> None:
        self._supervisor.post(partial(self._end, error))

    def job_started(self) -> None:
        pass

    def job_ended(self) -> None:
        pass

    def _continue_as_task(self, start: Callable[[], Awaitable[object]]) -> None:
        self.begin(start, True)
        if self._is_cancelled:
            self.cancel()

    def _end(self, error: BaseException | None) -> None:
        if not self._has_ended:
            self._has_ended, self._task = True, None
            self._on_end(error)


class Loading:
    """It belongs to the supervisor's thread, except for `take_state`."""

    def __init__(self, preparer: Preparer, upcoming: Upcoming, on_end: OnEnd) -> None:
        self.upcoming = upcoming
        # Called when `prepare` has ended, unless this was closed before.
        self.on_end = on_end
        self.is_running = True
        self.error: BaseException | None = None
        self.call = SideCall(preparer.supervisor, upcoming, self._end)
        self._preparer = preparer
        # Empty or one item, because a state can be None.
        self._state: list[object] = []

    @property
    def has_state(self) -> bool:
        return not self.is_running and bool(self._state)

    def begin(self, prepare: Callable[[Upcoming], object], is_async: bool) -> None:
        """The state does not pass through the call's result, where a pool or a task would be
        awaited."""

        async def finish(running: Awaitable[object]) -> None:
            self._state.append(await running)

        def start() -> object:
            if self.upcoming.active:
                result = prepare(self.upcoming)
                if inspect.iscoroutine(result) or (is_async and inspect.isawaitable(result)):
                    return finish(result)
                self._state.append(result)
            return None

        self.call.begin(start, is_async)

    def take_state(self) -> object:
        """From here on the caller owns it."""
        return self._state.pop()

    def close(self) -> None:
        """Cancels `prepare`, and discards a state that nobody has taken, now or when it arrives."""
        self.upcoming._wake()
        self._preparer.readiness.drop_state(self)
        if self.is_running:
            self.call.cancel()
        elif self._state:
            self._preparer.discard(self.upcoming, self._state.pop())

    def _end(self, error: BaseException | None) -> None:
        self.is_running, self.error = False, error
        if self.upcoming.active:
            if self._state:
                self._preparer.readiness.note_success(self)
            else:
                self._preparer.readiness.note_failure(time.monotonic())
            self.on_end(error)
        else:
            self.close()
        self._preparer.on_loading_ended(self)
