"""The work on one partition under one grant: calls, retries and the end."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from . import _clock
from ._calls import TaskCall
from ._errors import Lost
from ._guard import Guard
from ._log import log

if TYPE_CHECKING:
    from ._loading import Loading
    from ._supervisor import Supervisor

RETRY_MIN_SECONDS = 1.0
RETRY_MAX_SECONDS = 10.0
# A failure after this much work counts as the first one.
WORKED_SECONDS = 60.0
# An owned partition that waits longer for its state is named in the log.
LOADING_WARNING_SECONDS = 30.0
# A retry that waits this long for requests counts as another failure.
DRAIN_SECONDS = 10.0


class Work:
    """Its state belongs to the supervisor's thread; a call reports to it through `post`.

    A handler that returns leaves the partition with this process, without work. In a member with
    `prepare`, each call begins by waiting for its state. A retry and a release both wait for
    running requests.
    """

    def __init__(self, guard: Guard, supervisor: Supervisor, pause: float) -> None:
        self.guard = self.subject = guard
        self.cpu = guard._cpu
        self.is_calling = False
        # The pause after the last failure, without jitter, and its end. It doubles each time.
        self.pause = pause
        self.retry_at = float("-inf")
        self._supervisor = supervisor
        self._task: TaskCall | None = None
        # The state for the present or the first call, and whether the call still waits for it.
        self._loading: Loading | None = (
            supervisor.preparer.take(guard) if supervisor.preparer else None
        )
        self._is_loading = False
        # Executor jobs of the handler. They can outlive its task.
        self._jobs = 0
        self._failures = 0
        self._began = 0.0
        # When the running handler was called, on `_clock`.
        self._called_at: int | None = None
        self._is_stopping = False
        self._has_ended = False
        # The retry or the stop that is waiting for requests to finish.
        self._deferred: Callable[[], None] | None = None
        self._admission = guard._admission
        self._admission.on_drained = partial(supervisor.post, self._on_drained)

    @property
    def is_in_handler(self) -> bool:
        return self.is_calling and not self._is_loading

    @property
    def blocker(self) -> str:
        """What keeps stopped work from ending, for messages."""
        return "a request" if self._admission.has_requests else "the handler"

    def begin(self) -> None:
        if self.guard._is_releasing:
            return
        self._began = self.guard._progressed = time.monotonic()
        if self._admission.has_requests:
            self._deferred = retry = partial(self.begin)
            self._supervisor.later(DRAIN_SECONDS, partial(self._fail_if_deferred, retry))
            return
        self.is_calling = True
        if (preparer := self._supervisor.preparer) is None:
            self._call_handler()
            return
        self._is_loading = True
        if self._loading is None:
            self._loading = preparer.load_now(self.guard, self._on_loaded)
        elif self._loading.is_running:
            self._loading.on_end = self._on_loaded
        else:
            self._on_loaded(self._loading.error)
        if self._is_loading:
            warn = partial(self._warn_if_loading, self._began)
            self._supervisor.later(LOADING_WARNING_SECONDS, warn)

    def _warn_if_loading(self, began: float) -> None:
        if self._is_loading and self._began == began:
            log.warning("%s: stalled, prepare has not returned", self.guard)

    def _fail_if_deferred(self, retry: Callable[[], None]) -> None:
        if self._deferred is retry:
            self._deferred = None
            self._retry_after(TimeoutError("requests are still running after the handler failed"))

    def release(self, seconds: float) -> None:
        """Calls `stop` once the running requests have finished."""
        self._admission.withdraw_state()
        if self._admission.has_requests:
            self._deferred = partial(self.stop, seconds)
        else:
            self.stop(seconds)

    def _on_drained(self) -> None:
        if (deferred := self._deferred) is not None and not self._admission.has_requests:
            self._deferred = None
            deferred()
        self._end_if_idle()

    def stop(self, seconds: float) -> None:
        """Asks the handler to end. One that waits for this has `seconds` before it is cancelled."""
        self._is_stopping = True
        self._deferred = None
        self._admission.close()
        self._admission.withdraw_state()
        self.guard._wake()
        if self._is_loading or not self.is_calling:
            # `prepare` has no guard, so the release does not wait for it.
            self.is_calling = False
            self._close_loading()
        if seconds > 0 and self.guard._has_waited_async:
            self._supervisor.later(seconds, self._cancel_overdue)
        else:
            self._cancel()
        self._end_if_idle()

    def report_failure(self, error: str) -> None:
        ran = 0 if self._called_at is None else _clock.now() - self._called_at
        self._supervisor.keeper.note_failure(self.guard, error, ran)

    def abandon_task(self) -> None:
        """The event loop is closed, so a task will not run again."""
        if self._task is not None:
            self._on_call_ended(None)

    def call_awaits(self, start: Callable[[], Awaitable[object]]) -> None:
        self._supervisor.post(partial(self._on_call_awaits, start))

    def call_ended(self, error: BaseException | None) -> None:
        if error is not None:
            self._admission.withdraw_state()  # At once, because the supervisor may be busy.
        self._supervisor.post(partial(self._on_call_ended, error))

    def job_started(self) -> None:
        self._supervisor.post(partial(self._count_jobs, 1))

    def job_ended(self) -> None:
        self._supervisor.post(partial(self._count_jobs, -1))

    def _on_loaded(self, error: BaseException | None) -> None:
        self._is_loading = False
        if self._loading is not None and self._loading.has_state:
            self.guard.progress()
            self._call_handler()
        else:
            self._on_call_ended(error)

    def _call_handler(self) -> None:
        supervisor, guard, loading = self._supervisor, self.guard, self._loading
        self._called_at = _clock.now()
        guard._began = guard._began or self._called_at
        supervisor.keeper.note_start(guard)
        self._admission.expect_state()

        def start() -> object:
            if not guard.active:
                return None
            if loading is None:
                return supervisor.handler(guard)
            guard._is_loaded = True
            return supervisor.handler(guard, loading.take_state())

        try:
            self._task = supervisor.call(start, self, supervisor.is_async)
        except RuntimeError as error:
            self._on_call_ended(error)  # No thread can be started.

    def _close_loading(self) -> None:
        if self._loading is not None:
            self._loading.close()
        self._loading, self._is_loading = None, False

    def _cancel_overdue(self) -> None:
        if self._task is not None:
            log.warning("%s: cancelling the handler, which exceeded cancel_timeout", self.guard)
        self._cancel()

    def _cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _on_call_awaits(self, start: Callable[[], Awaitable[object]]) -> None:
        try:
            self._task = self._supervisor.call(start, self, True)
        except RuntimeError as error:
            self._on_call_ended(error)
        if self._is_stopping:
            self._cancel()

    def _on_call_ended(self, error: BaseException | None) -> None:
        self.is_calling, self._task = False, None
        self._close_loading()
        if error is not None and not self.guard._is_releasing:
            self._retry_after(error)
        elif error is not None and not isinstance(error, Lost | asyncio.CancelledError):
            log.warning("%s: the handler failed while stopping", self.guard, exc_info=error)
        elif not self.guard._is_releasing:
            self._supervisor.keeper.note_success(self.guard)
        self._called_at = None
        self._end_if_idle()

    def _retry_after(self, error: BaseException) -> None:
        self.guard._is_loaded = False
        self._admission.withdraw_state()
        self.report_failure(describe(error))
        now = time.monotonic()
        if now - self._began > WORKED_SECONDS:
            self._failures, self.pause = 0, 0.0
        self._failures += 1
        self.pause = next_pause(self.pause, self._supervisor.max_backoff)
        delay = with_jitter(self.pause)
        self.retry_at = now + delay
        log.error("%s: the handler failed, retrying in %.1f s", self.guard, delay, exc_info=error)
        self._supervisor.later(delay, self.begin)
        limit = self._supervisor.max_failures
        # No other member could get the partition now. But after `Lost`, no retry can succeed.
        must_keep = self._supervisor.keeper.is_cut_off and not isinstance(error, Lost)
        if limit is not None and self._failures >= limit and not must_keep:
            times = "once" if self._failures == 1 else f"{self._failures} times"
            self._supervisor.give_up(self, f"failed {times}: {describe(error)}")

    def _count_jobs(self, change: int) -> None:
        self._jobs += change
        self._end_if_idle()

    def _end_if_idle(self) -> None:
        is_busy = self.is_calling or self._jobs or self._admission.has_requests
        if self._is_stopping and not is_busy and not self._has_ended:
            self._has_ended = True
            self._admission.on_drained = None
            self._supervisor.on_work_ended(self)


def next_pause(pause: float, limit: float) -> float:
    return min(max(2 * pause, RETRY_MIN_SECONDS), limit)


def with_jitter(pause: float) -> float:
    """Up to a fifth shorter, so that partitions that failed together do not retry together."""
    # The module's own generator belongs to the program, which may have seeded it.
    return pause * (1 - random.SystemRandom().random() / 5)


def describe(error: BaseException) -> str:
    """Text that a heartbeat can carry, whatever the program's exception does."""
    try:
        text = f"{type(error).__name__}: {error}"
    except Exception:
        text = type(error).__name__
    return text.encode(errors="replace").decode()
