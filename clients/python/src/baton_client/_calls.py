"""Calls a handler once, on a thread or as a task, and reports when all that it runs has ended."""

import asyncio
import contextvars
import inspect
import threading
from annotationlib import Format
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from typing import Any, Protocol

from ._cpu import CpuTime
from ._errors import InvalidSetting
from ._guard import Guard
from ._waitable import Waitable

type Handler = Callable[[Guard], Awaitable[object] | object]

# An event loop that shuts down cancels all tasks. It closes within this time, so none fails.
SHUTDOWN_SECONDS = 0.2


class Observer(Protocol):
    """Learns what a call does. The methods are called on any thread."""

    @property
    def subject(self) -> Waitable: ...

    @property
    def cpu(self) -> CpuTime: ...

    def call_awaits(self, start: Callable[[], Awaitable[object]]) -> None: ...

    def call_ended(self, error: BaseException | None) -> None: ...

    def job_started(self) -> None: ...

    def job_ended(self) -> None: ...


# Whose handler is running, also in the tasks that it creates.
current: contextvars.ContextVar[Observer | None] = contextvars.ContextVar("baton", default=None)


def is_async(handler: object) -> bool:
    """Whether it is known to be async before it is called. A lambda shows it only by its result."""
    return any(map(inspect.iscoroutinefunction, _functions_of(handler)))


def check_handler(handler: object, name: str = "the handler") -> None:
    if not callable(handler):
        raise InvalidSetting(f"{name} must be callable, not {type(handler).__name__}")
    for function in _functions_of(handler):
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidSetting(
                f"{name} is a generator, so its body would never run: remove `yield`"
            )


def check_arguments(function: Callable[..., object], count: int, problem: str) -> None:
    try:
        # An annotation may name a type that only a type checker imports.
        signature = inspect.signature(
            function, follow_wrapped=False, annotation_format=Format.FORWARDREF
        )
    except TypeError, ValueError:
        return  # Some built-in functions have none.
    try:
        signature.bind(*[None] * count)
    except TypeError:
        raise InvalidSetting(problem) from None


def _functions_of(handler: object) -> tuple[object, object]:
    while isinstance(handler, partial):
        handler = handler.func
    return handler, type(handler).__call__


def check_result(result: object) -> None:
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the handler returned a generator, so its body never ran")


def call_on_thread(start: Callable[[], object], observer: Observer, gate: threading.Event) -> None:
    """The call begins when `gate` is set. An awaitable result continues as a task."""

    def run() -> None:
        gate.wait()
        current.set(observer)
        try:
            result = observer.cpu.run_thread(start)
            while isinstance(result, Future):
                result = result.result()
            if inspect.isawaitable(result):
                awaitable = result
                observer.call_awaits(lambda: awaitable)
                return
            check_result(result)
        except BaseException as error:
            observer.call_ended(error)
        else:
            observer.call_ended(None)

    threading.Thread(target=run, name=str(observer.subject), daemon=True).start()


class TaskCall:
    """A call as a task. Its methods may be called on any thread."""

    def __init__(
        self,
        start: Callable[[], object],
        observer: Observer,
        loop: asyncio.AbstractEventLoop,
        context: contextvars.Context,
    ) -> None:
        self._observer, self._loop = observer, loop
        self._task: asyncio.Task[BaseException | None] | None = None
        self._is_cancelled = False
        observer.subject._loop = loop
        self._soon(partial(context.copy().run, self._create, start))

    def cancel(self) -> None:
        if not self._is_cancelled:
            self._is_cancelled = True
            self._soon(lambda: self._task and self._task.cancel())

    def _soon(self, call: Callable[[], object]) -> None:
        try:
            self._loop.call_soon_threadsafe(call)
        except RuntimeError:
            pass  # The supervisor notices that the event loop is closed.

    def _create(self, start: Callable[[], object]) -> None:
        _track_executor_jobs(self._loop)
        current.set(self._observer)
        self._task = self._loop.create_task(self._run(start), name=str(self._observer.subject))
        # Also called for a task that is cancelled before it begins.
        self._task.add_done_callback(self._done)

    async def _run(self, start: Callable[[], object]) -> BaseException | None:
        try:
            result = start()
            while inspect.isawaitable(result) or isinstance(result, Future):
                result = await self._observer.cpu.run_steps(
                    asyncio.wrap_future(result) if isinstance(result, Future) else result
                )
            check_result(result)
        except asyncio.CancelledError, GeneratorExit, KeyboardInterrupt:
            raise
        except BaseException as error:
            # SystemExit would leave the event loop, and take all other partitions with it.
            return error
        return None

    def _done(self, task: asyncio.Task[BaseException | None]) -> None:
        try:
            self._observer.call_ended(task.exception() or task.result())
        except asyncio.CancelledError as error:
            if self._is_cancelled:
                self._observer.call_ended(None)
            else:
                self._loop.call_later(SHUTDOWN_SECONDS, self._observer.call_ended, error)


def _track_executor_jobs(loop: asyncio.AbstractEventLoop) -> None:
    """Counts a handler's executor jobs as its work.

    Cancelling `asyncio.to_thread` ends the task and leaves the thread running. asyncio has no hook
    for this, so `run_in_executor` of the loop is wrapped. Other code's calls pass through.
    """
    inner = loop.run_in_executor
    if getattr(inner, "tracks_baton_jobs", False):
        return

    def run_in_executor(executor: Executor | None, func: Any, *args: Any) -> asyncio.Future[Any]:
        observer = current.get()
        if observer is None:
            return inner(executor, func, *args)
        if executor is None or type(executor) is ThreadPoolExecutor:  # Others may pickle the job.
            func, args = observer.cpu.run_job, (partial(func, *args),)
        if executor is not None:
            job = executor.submit(func, *args)
            future = asyncio.wrap_future(job, loop=loop)
        else:
            # The default executor's own future is out of reach, so this one stands in for it.
            job = Future()
            future = inner(None, _run_job, job, partial(func, *args))
            future.add_done_callback(lambda _: job.cancel())
        observer.job_started()
        job.add_done_callback(lambda _: observer.job_ended())
        return future

    run_in_executor.tracks_baton_jobs = True  # type: ignore[attr-defined]
    loop.run_in_executor = run_in_executor  # type: ignore[assignment]


def _run_job(job: Future[None], call: Callable[[], object]) -> object:
    if not job.set_running_or_notify_cancel():
        return None
    try:
        return call()
    finally:
        job.set_result(None)
