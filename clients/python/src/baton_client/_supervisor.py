"""The supervisor's thread: starts and stops handlers, and logs.

All of this can block or be slow, so it is kept off the lease thread. Under gevent the supervisor is
a greenlet, as the handlers are.
"""

import asyncio
import contextvars
import heapq
import itertools
import logging
import os
import selectors
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial

from . import _calls, _clock
from ._calls import Observer, TaskCall
from ._errors import Refused
from ._guard import Guard, Subject
from ._lease import LeaseKeeper
from ._log import log, names, printable
from ._native import Mailbox
from ._preparer import Preparer, Preparing
from ._upcoming import Prepare, UpcomingEffect, Use
from ._work import Work

# After a loss, running work is logged at this time. The member waits at least as long to rejoin.
LOST_HANDLER_SECONDS = 10.0
# A given-up partition continues its backoff if it returns within this time after its pause.
BACKOFF_RETENTION_SECONDS = 60.0
TICK_SECONDS = 0.25
EXIT_SECONDS = 10.0
# How long the end of a member waits until its prepared states are discarded.
DISCARD_SECONDS = 5.0
# How many threads are started together, and how many are woken together. See `_paced`.
GATED_THREADS_MAX = 250
THREADS_AT_ONCE = 20


class Supervisor:
    keeper: LeaseKeeper

    def __init__(
        self,
        handler: Callable[..., object],
        preparing: Preparing | None,
        max_failures: int | None,
        max_backoff: float,
        progress_timeout: float | None,
        cancel_timeout: float,
    ) -> None:
        self.max_failures = max_failures
        self.max_backoff = max_backoff
        self.joined = threading.Event()
        # Has the error that ended the member, or None.
        self.ended: Future[BaseException | None] = Future()
        self.ended.set_running_or_notify_cancel()
        # The event loop that runs handlers, from the first one that needs it.
        self.loop: asyncio.AbstractEventLoop | None = None
        # The interpreter is exiting, so an event loop that has stopped will not run again.
        self.is_exiting = False
        self.handler, self.is_async = handler, _calls.is_async(handler)
        self.preparer = None if preparing is None else Preparer(preparing, self)
        # The member has stopped with this error. The thread continues while states are discarded.
        self._has_stopped = False
        self._error: BaseException | None = None
        self._exited: Future[None] = Future()
        self._progress_timeout, self._cancel_timeout = progress_timeout, cancel_timeout
        self._program_loop = asyncio._get_running_loop()
        self._context = contextvars.copy_context()
        if self.is_async:
            self.loop = self._program_loop
        self._mailbox = Mailbox()
        self._process = os.getpid()
        self._timers: list[tuple[float, int, Callable[[], object]]] = []
        self._timer_numbers = itertools.count()
        self._gate, self._gated = threading.Event(), 0
        self._work: dict[Guard, Work] = {}
        # Work that still runs although its grant is lost, and the work that waits for it.
        self._stuck: dict[Subject, Work] = {}
        self._waiting: dict[Subject, Work] = {}
        # The last work on partitions that were given up, whose pauses continue if they return.
        self._failed: dict[Subject, Work] = {}
        self._ran = self._loop_ran = _clock.now()
        self._is_pinging = False

    def start(self, keeper: LeaseKeeper) -> None:
        self.keeper = keeper
        threading.Thread(target=self._run, name=f"baton-{keeper.group}", daemon=True).start()
        keeper.start()

    def post(self, call: Callable[[], object]) -> None:
        self._mailbox.post(call)

    @property
    def responded(self) -> int:
        return min(self._ran, self._loop_ran) if self._is_pinging else self._ran

    # On the supervisor's thread.

    def _run(self) -> None:
        self._tick()
        with selectors.DefaultSelector() as selector:
            selector.register(self._mailbox.fileno(), selectors.EVENT_READ)
            while not self._has_stopped or (self.preparer and self.preparer.has_to_discard):
                selector.select(max(self._timers[0][0] - time.monotonic(), 0))
                if os.getpid() != self._process:
                    return  # A greenlet survives a fork.
                for call in itertools.chain(self._mailbox.take(), self._due_timers()):
                    try:
                        call()
                    except Exception as error:
                        self.on_ended(error)
                    self._ran = _clock.now()
                self._open_gate()
        self._announce_end()
        self._exited.set_result(None)

    def _announce_end(self) -> None:
        if not self.ended.done():
            self.ended.set_result(self._error)

    def _open_gate(self) -> None:
        """New threads wait for each other: starting one takes long once many others compute."""
        self._gate.set()
        self._gate, self._gated = threading.Event(), 0

    def later(self, seconds: float, call: Callable[[], object]) -> None:
        heapq.heappush(self._timers, (time.monotonic() + seconds, next(self._timer_numbers), call))

    def _due_timers(self) -> list[Callable[[], object]]:
        now, due = time.monotonic(), []
        while self._timers and self._timers[0][0] <= now:
            due.append(heapq.heappop(self._timers)[2])
        return due

    def _tick(self) -> None:
        self.later(TICK_SECONDS, self._tick)
        if self.loop is not None:
            self._watch_loop(self.loop)
        if self._progress_timeout is not None:
            limit = time.monotonic() - self._progress_timeout
            for guard, work in self._work.items():
                if work.is_in_handler and guard._progressed < limit and not guard._is_releasing:
                    guard.progress()
                    self._give_up_hung(work, f"no progress for {self._progress_timeout:g} s")

    def _watch_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        if loop.is_closed() or (self.is_exiting and not loop.is_running()):
            # The program has ended its event loop, and all tasks with it.
            self._is_pinging = False
            self.keeper.leave(EXIT_SECONDS)
            for work in list(self._work.values()):
                work.abandon_task()
            if self.preparer is not None:
                self.preparer.abandon_tasks()
        elif not self._is_pinging:
            self._loop_ran, self._is_pinging = _clock.now(), True
            try:
                loop.call_soon_threadsafe(setattr, self, "_is_pinging", False)
            except RuntimeError:
                pass  # It has closed just now.

    def call(
        self, start: Callable[[], object], observer: Observer, is_async: bool
    ) -> TaskCall | None:
        self._ran = _clock.now()
        if is_async:
            if self.loop is None:
                self.loop = self._program_loop or self._start_loop()
            return TaskCall(start, observer, self.loop, self._context)
        _calls.call_on_thread(start, observer, self._gate)
        self._gated += 1
        if self._gated == GATED_THREADS_MAX:
            self._open_gate()
        return None

    def _start_loop(self) -> asyncio.AbstractEventLoop:
        """An event loop for a program that has none. All handlers share it."""
        loop = asyncio.new_event_loop()

        def run() -> None:
            try:
                loop.run_until_complete(asyncio.wrap_future(self._exited, loop=loop))
            finally:
                loop.close()

        threading.Thread(target=run, name=f"baton-{self.keeper.group}-loop", daemon=True).start()
        return loop

    def give_up(self, work: Work, reason: str) -> None:
        self._failed[work.guard._subject] = work
        self.later(work.pause + BACKOFF_RETENTION_SECONDS, partial(self._forget_failure, work))
        self.keeper.give_up(work.guard, reason)

    def _give_up_hung(self, work: Work, reason: str) -> None:
        work.report_failure(reason)
        self.give_up(work, reason)

    def _forget_failure(self, work: Work) -> None:
        subject = work.guard._subject
        is_old = time.monotonic() - work.retry_at >= BACKOFF_RETENTION_SECONDS
        if is_old and self._failed.get(subject) is work:
            del self._failed[subject]

    def on_work_ended(self, work: Work) -> None:
        subject = work.guard._subject
        del self._work[work.guard]
        self.keeper.finish(work.guard)
        if self._stuck.get(subject) is not work:
            return
        del self._stuck[subject]
        if (waiting := self._waiting.pop(subject, None)) is not None:
            waiting.begin()

    def say(self, level: int, message: str) -> None:
        log.log(level, "group %s: %s", self.keeper.group, message)

    def on_joined(self) -> None:
        self.joined.set()

    def on_upcoming(self, effect: UpcomingEffect) -> None:
        if self.preparer is None or self._has_stopped:
            return
        if isinstance(effect, Prepare):
            self.preparer.on_prepare(effect.preparations)
        elif isinstance(effect, Use):
            self.preparer.on_use(effect.ids)
        else:
            self.preparer.on_discard(effect.ids)

    def on_granted(self, guards: list[Guard]) -> None:
        if self._has_stopped:
            return
        self.say(logging.INFO, f"granted {names(guards)}")
        now = time.monotonic()
        for guard in guards:
            subject = guard._subject
            pause = delay = 0.0
            failed = self._failed.pop(subject, None)
            if failed is not None and now - failed.retry_at < BACKOFF_RETENTION_SECONDS:
                pause, delay = failed.pause, failed.retry_at - now
            work = self._work[guard] = Work(guard, self, pause)
            if subject in self._stuck:
                self._waiting[subject] = work
                self.later(LOST_HANDLER_SECONDS, partial(self._give_up_if_waiting, work))
            elif delay > 0:
                self.later(delay, work.begin)
            else:
                work.begin()

    def _give_up_if_waiting(self, work: Work) -> None:
        if self._waiting.get(work.guard._subject) is work:
            blocker = self._stuck[work.guard._subject].blocker
            self._give_up_hung(work, f"{blocker} from a previous grant is still running")

    def on_revoked(self, guards: list[Guard]) -> None:
        for guard in self._paced(guards):
            self._work[guard].release(self._cancel_timeout)

    def on_lost(self, guards: list[Guard], reason: str, held_until: int) -> None:
        self.say(logging.WARNING, f"lost {names(guards)} ({reason})")
        # Joining again confirms the release, so not before the cluster frees them anyway.
        seconds = max(LOST_HANDLER_SECONDS, (held_until - _clock.now()) / _clock.SECOND)
        for guard in self._paced(guards):
            if (work := self._work.get(guard)) is not None:
                self._stuck.setdefault(guard._subject, work)
                work.stop(0)
                self.later(LOST_HANDLER_SECONDS, partial(self._log_if_running, guard))
                self.later(seconds, partial(self._move_on, guard))

    def _paced(self, guards: list[Guard]) -> Iterator[Guard]:
        """Every thread that waits for the GIL wakes each 5 ms, so thousands that are woken at once
        cost CPU time with the square of their number."""
        for number, guard in enumerate(guards, 1):
            yield guard
            if number % THREADS_AT_ONCE == 0 and not self.is_async:
                time.sleep(0.005)
                self._ran = _clock.now()

    def _log_if_running(self, guard: Guard) -> None:
        if guard in self._work:
            log.error(
                "%s: %s is still running after the partition was lost. Until it returns, this "
                "process cannot work on the partition again",
                guard,
                self._work[guard].blocker,
            )

    def _move_on(self, guard: Guard) -> None:
        if guard in self._work:
            self.keeper.finish(guard)

    def on_ended(self, error: BaseException | None) -> None:
        if self._has_stopped:
            return
        self._has_stopped, self._error = True, error
        if error is not None:
            trace = None if isinstance(error, Refused) else error
            text = "group %s: the member has stopped: %s"
            log.error(text, self.keeper.group, printable(error), exc_info=trace)
            self.keeper.leave(0)
        for work in list(self._work.values()):
            work.guard._is_stopped = True
            work.stop(0)
        if self.preparer is not None:
            self.preparer.discard_all()
            self.later(DISCARD_SECONDS, self._announce_end)
