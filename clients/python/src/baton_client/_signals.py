"""SIGTERM and Ctrl-C, while `run` or `consume` is running."""

import atexit
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Protocol

from ._log import log, names

# Wrappers such as `timeout` and `uv run` pass on a Ctrl-C that the process has also got itself.
DUPLICATE_SECONDS = 0.2
# After a signal, other threads may outlive the main thread for at least this long.
LINGER_SECONDS = 5.0

# The handlers that the program had before.
_former: dict[signal.Signals, Any] = {}


class Stop(Protocol):
    """For example a `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


class Signals:
    """Whether the process is asked to stop.

    Not a `threading.Event`: a signal handler that sets one can wait forever for its lock.
    """

    def __init__(self) -> None:
        self._asked_at: float | None = None
        self.number = 0
        self.shutdown_timeout = 0.0
        # Called in the signal handler.
        self.on_signal: Callable[[], None] = lambda: None

    def is_set(self) -> bool:
        return self._asked_at is not None

    def seconds_left(self) -> float:
        """The rest of the shutdown timeout."""
        elapsed = 0 if self._asked_at is None else time.monotonic() - self._asked_at
        return self.shutdown_timeout - elapsed

    def handle(self, number: int, _frame: FrameType | None) -> None:
        if self._asked_at is None:
            self._asked_at, self.number = time.monotonic(), number
            self.on_signal()
        elif number == signal.SIGINT and time.monotonic() - self._asked_at > DUPLICATE_SECONDS:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            signal.raise_signal(signal.SIGINT)


@contextmanager
def stop_signals(wanted: bool) -> Iterator[Signals]:
    """Handles both signals, if they are `wanted` and this is the main thread."""
    signals = Signals()
    if not wanted or threading.current_thread() is not threading.main_thread():
        yield signals
        return
    before = {s: signal.signal(s, signals.handle) for s in (signal.SIGTERM, signal.SIGINT)}
    is_outermost = not _former
    if is_outermost:
        _former.update(before)
    try:
        yield signals
    finally:
        _restore(before)
        if is_outermost:
            _former.clear()
        if signals.is_set() and _lingering_threads():
            threading.Thread(target=_exit_after_main, args=[signals], daemon=True).start()


def _lingering_threads() -> list[str]:
    main = threading.main_thread()
    return [t.name for t in threading.enumerate() if not t.daemon and t is not main]


def _exit_after_main(signals: Signals) -> None:
    """Without the library's handler, the signal would have ended these threads too."""
    threading.main_thread().join()
    time.sleep(LINGER_SECONDS)
    # In steps, because the timeout may be infinite.
    while (left := signals.seconds_left()) > 0:
        time.sleep(min(left, LINGER_SECONDS))
    if threads := _lingering_threads():
        try:
            log.warning("exiting after a signal, with threads still running: %s", names(threads))
            atexit._run_exitfuncs()
            sys.stdout.flush()
        finally:
            os._exit(128 + signals.number)


def _restore(handlers: dict[signal.Signals, Any]) -> None:
    for number, handler in handlers.items():
        # None stands for a handler that was not installed from Python.
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _restore_in_child() -> None:
    _restore(_former)
    _former.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore_in_child)
