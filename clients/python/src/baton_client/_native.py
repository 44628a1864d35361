"""Threads and waiting as the operating system provides them, even if gevent has patched Python.

The lease thread is built from these. It must run while the program's greenlets compute, and it
must never wait for a lock that the program can hold.
"""

import _socket
import socket
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from importlib import import_module
from typing import Any

READ = 1
WRITE = 2


def original(module: str, name: str) -> Any:
    """An attribute of a standard module as it was before any monkey patching."""
    if (gevent := sys.modules.get("gevent.monkey")) is not None:
        return gevent.get_original(module, name)
    if (eventlet := sys.modules.get("eventlet.patcher")) is not None:
        return getattr(eventlet.original(module), name)
    return getattr(import_module(module), name)


def start_thread(function: Callable[[], None]) -> None:
    """Starts a thread that does not keep the process alive."""
    original("_thread", "start_new_thread")(function, ())


class Poller:
    """Waits for file descriptors."""

    def __init__(self) -> None:
        # `select` cannot wait for descriptors above 1023, and Windows has no `poll`.
        self._wait = original("select", "select" if sys.platform == "win32" else "poll")

    def ready(self, events: Mapping[int, int], seconds: float) -> set[int]:
        """The descriptors that are ready for their event (READ or WRITE), or have failed."""
        if sys.platform == "win32":
            reads = [fd for fd, event in events.items() if event == READ]
            writes = [fd for fd, event in events.items() if event == WRITE]
            return {fd for found in self._wait(reads, writes, writes, seconds) for fd in found}
        poll = self._wait()
        for fd, event in events.items():
            poll.register(fd, _POLLIN if event == READ else _POLLOUT)
        return {fd for fd, _ in poll.poll(seconds * 1_000)}


# The same on every Unix. eventlet removes these names from `select`.
_POLLIN = 1
_POLLOUT = 4


class Mailbox:
    """Passes calls to one thread. It takes no lock, so a signal handler may post too."""

    def __init__(self) -> None:
        self._calls: deque[Callable[[], object]] = deque()
        self._reader, self._writer = (_unwrap(end) for end in socket.socketpair())
        self._is_signalled = False

    def fileno(self) -> int:
        """Becomes readable when a call is posted."""
        return self._reader.fileno()

    def post(self, call: Callable[[], object]) -> None:
        self._calls.append(call)
        if not self._is_signalled:
            self._is_signalled = True
            try:
                self._writer.send(b".")
            except OSError:
                pass  # The receiver has finished.

    def take(self) -> Iterator[Callable[[], object]]:
        """The calls that are waiting now."""
        try:
            self._reader.recv(4_096)
        except BlockingIOError:
            pass
        self._is_signalled = False
        for _ in range(len(self._calls)):
            yield self._calls.popleft()

    def __del__(self) -> None:
        # Not earlier: a late `post` could write to a descriptor that the program has reused.
        self._reader.close()
        self._writer.close()


def _unwrap(wrapped: socket.socket) -> _socket.socket:
    plain = _socket.socket(wrapped.family, wrapped.type, wrapped.proto, wrapped.detach())
    plain.setblocking(False)
    return plain
