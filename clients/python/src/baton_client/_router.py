"""Finds the owner of a key, and retries requests while the key moves."""

import asyncio
import errno
import inspect
import os
import shlex
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Literal, NamedTuple, Unpack
from urllib.error import URLError
from urllib.parse import urlencode

from ._access import Access, ConnectionOptions
from ._blocking import Caller
from ._errors import InvalidSetting, NoRoute, NotOwner, Refused
from ._guard import KEYS_TOPIC
from ._hashes import HASHES, partition_of
from ._keys import check_name, group_path
from ._routes import NO_OWNER, PAUSE_MAX_SECONDS, PAUSE_MIN_SECONDS, Route, Table

# Outlasts the session of an owner that has crashed.
TIMEOUT_SECONDS = 30.0
LOOKUP_SECONDS = 1.5

# By name, because these HTTP clients are not dependencies and share no base class.
_CONNECTION_ERRORS = {
    "builtins": {"ConnectionError"},
    "http": {"IncompleteRead"},
    "requests": {"ConnectionError", "ChunkedEncodingError"},
    "httpx": {"NetworkError", "ConnectTimeout", "RemoteProtocolError"},
    "aiohttp": {"ClientOSError", "ServerDisconnectedError", "ConnectionTimeoutError"},
}
_UNREACHABLE = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EHOSTDOWN, errno.ETIMEDOUT)


class _Owner(NamedTuple):
    member_id: str | None
    address: str


class Router:
    """Routes requests to the members of a group. Threads and tasks may share it.

    With `topic`, a key belongs to the partition that `hash` selects: "murmur2" as in Java's
    producer, or "crc32" as in librdkafka's.
    """

    def __init__(
        self,
        group: str,
        topic: str | None = None,
        hash: Literal["murmur2", "crc32"] = "murmur2",
        **options: Unpack[ConnectionOptions],
    ) -> None:
        if hash not in HASHES:
            raise InvalidSetting(f'`hash` must be "murmur2" or "crc32", not {hash!r}')
        if topic is not None and (not isinstance(topic, str) or topic in ("", KEYS_TOPIC)):
            raise InvalidSetting("`topic` must be the name of a topic. For keys, leave it out")
        self._group, self._topic, self._hash = group, topic, hash
        self._path = f"{group_path(group)}/routes"
        self._access = Access(**options)
        self._caller = Caller(self._access)
        self._is_closed = False
        self._start()

    def address(self, key: str, timeout: float = TIMEOUT_SECONDS) -> str:
        """The address of the key's owner. Waits while it has none, then raises `NoRoute`."""
        return _finish(self._owner(_Blocking(), key, time.monotonic() + timeout)).address

    async def address_async(self, key: str, timeout: float = TIMEOUT_SECONDS) -> str:
        """`address` for asyncio."""
        return (await self._owner(_Async(), key, time.monotonic() + timeout)).address

    def call[T](self, key: str, send: Callable[[str], T], timeout: float = TIMEOUT_SECONDS) -> T:
        """Returns `send(address)`. Retries if it raises `NotOwner` or a connection error.

        After a broken connection, a request can arrive twice. `timeout` does not interrupt `send`.
        """
        result: T = _finish(self._call(_Blocking(), key, send, timeout))
        return result

    async def call_async[T](
        self, key: str, send: Callable[[str], Awaitable[T]], timeout: float = TIMEOUT_SECONDS
    ) -> T:
        """`call` for asyncio."""
        result: T = await self._call(_Async(), key, send, timeout)
        return result

    def close(self) -> None:
        """Stops the background thread. Calls that wait for a route fail."""
        self._is_closed = True
        self._table.close()
        self._caller.close()

    def __enter__(self) -> Router:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Router:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _start(self) -> None:
        self._table = Table(self._access, self._path, self._topic)
        weakref.finalize(self, self._table.close)

    async def _call(self, io: _Io, key: str, send: Callable[[str], Any], timeout: float) -> Any:
        end, pause = time.monotonic() + timeout, PAUSE_MIN_SECONDS
        tried = None
        while True:
            known = self._find(key)
            owner = await self._owner(io, key, end)
            if owner != tried:
                tried = owner
                pause = PAUSE_MIN_SECONDS
            try:
                return await io.send(send, owner.address)
            except Exception as error:
                if not _is_misdirected(error) and not _is_connection_error(error):
                    raise
                await self._wait_for_change(io, key, known, min(time.monotonic() + pause, end))
                if time.monotonic() >= end:
                    raise self._timed_out(self._describe_attempt(key, owner, error)) from error
            pause = min(2 * pause, PAUSE_MAX_SECONDS)

    async def _owner(self, io: _Io, key: str, end: float) -> _Owner:
        while True:
            known = self._find(key)
            route = known or await io.run(partial(self._look_up, key, end))
            if route.address is not None:
                return _Owner(route.member_id, route.address)
            if route.member_id is not None:
                raise InvalidSetting(
                    f"member {route.member_id} owns {key!r} and has no address: start it with the "
                    "option `address`",
                    code="NO_ADDRESS",
                )
            if (now := time.monotonic()) >= end:
                raise self._timed_out(self._describe_unowned(key, route))
            await self._wait_for_change(io, key, known, min(now + PAUSE_MAX_SECONDS, end))

    def _describe_unowned(self, key: str, route: Route) -> str:
        group = shlex.quote(self._group)
        if route.is_suspended:
            return f"{key!r} is suspended: run `baton keys resume {group} {shlex.quote(key)}`"
        return f"{key!r} has no owner: run `baton group why {group}`"

    def _describe_attempt(self, key: str, owner: _Owner, error: Exception) -> str:
        # The route may have changed since the attempt.
        route = self._find(key)
        if route is not None and (route.is_suspended or route.member_id is None):
            return self._describe_unowned(key, route)
        if route is not None and route.member_id != owner.member_id:
            return f"{key!r} has moved to member {route.member_id} since the last attempt"
        subject = f"member {owner.member_id} at {owner.address} owns {key!r}"
        if not _is_misdirected(error):
            return f"{subject} but cannot be reached: {error!r}"
        return (
            f"{subject} but refuses requests for it. Its handler may be loading or failing, or its "
            f"lease has expired: run `baton group why {shlex.quote(self._group)}`"
        )

    def _timed_out(self, state: str) -> NoRoute:
        if failure := self._table.failure:
            return NoRoute(f"{state}. The route may be out of date: {failure}")
        return NoRoute(state)

    def _find(self, key: str) -> Route | None:
        """None if the table does not know."""
        check_name(key)
        if self._is_closed:
            raise NoRoute("the router is closed", code="ROUTER_CLOSED")
        if self._table.process != os.getpid():
            self._start()  # A thread does not survive a fork.
        table = self._table
        if self._topic is None:
            return table.routes.get(key)
        if not (partitions := table.partitions):
            return None
        return table.routes.get(partition_of(key, partitions, self._hash), NO_OWNER)

    def _look_up(self, key: str, end: float) -> Route:
        query = {"key": key}
        if self._topic is not None:
            query |= {"topic": self._topic, "hash": self._hash}
        seconds = max(end - time.monotonic(), PAUSE_MAX_SECONDS)
        try:
            path = f"{self._path}?{urlencode(query)}"
            routes = self._caller.call("GET", path, None, seconds, LOOKUP_SECONDS)["routes"]
        except Refused as error:
            if error.code != "UNKNOWN_GROUP":
                raise
            if self._topic is None:
                text = f"there is no key {key!r}, because group {self._group} does not exist"
                raise Refused(text, code="UNKNOWN_KEY") from None
            return NO_OWNER
        return Route.parse(routes[0]) if routes else NO_OWNER

    async def _wait_for_change(self, io: _Io, key: str, known: Route | None, end: float) -> None:
        waiters = self._table.waiters
        while (left := end - time.monotonic()) > 0:
            wake = io.new_event()
            waiters.add(wake)
            try:
                if self._find(key) != known:
                    return
                await io.wait(left)
            finally:
                waiters.discard(wake)


class _Blocking:
    """How a call waits on a thread. Its coroutines never suspend, so `_finish` can run them."""

    def new_event(self) -> Callable[[], object]:
        self._event = threading.Event()
        return self._event.set

    async def wait(self, seconds: float) -> None:
        self._event.wait(seconds)

    async def run[T](self, function: Callable[[], T]) -> T:
        return function()

    async def send(self, send: Callable[[str], Any], address: str) -> Any:
        if inspect.iscoroutine(result := send(address)):
            result.close()
            raise InvalidSetting("`send` is async: use `await router.call_async(key, send)`")
        return result


class _Async:
    """How a call waits in an event loop."""

    def new_event(self) -> Callable[[], object]:
        loop = asyncio.get_running_loop()
        self._event: asyncio.Future[None] = loop.create_future()
        return partial(loop.call_soon_threadsafe, self._event.cancel)

    async def wait(self, seconds: float) -> None:
        await asyncio.wait([self._event], timeout=seconds)

    async def run[T](self, function: Callable[[], T]) -> T:
        return await asyncio.to_thread(function)

    async def send(self, send: Callable[[str], Any], address: str) -> Any:
        return await send(address)


_Io = _Blocking | _Async


def _finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a blocking call has suspended")


def _is_misdirected(error: Exception) -> bool:
    """`NotOwner`, or an HTTP client's own error for status 421."""
    response = getattr(error, "response", None)
    status = getattr(error, "status", None) or getattr(response, "status_code", None)
    return isinstance(error, NotOwner) or status == 421


def _is_connection_error(error: Exception) -> bool:
    # requests reports a slow response body as a connection error.
    if any(type(cause).__name__ == "ReadTimeoutError" for cause in error.args):
        return False
    if isinstance(error, URLError):
        return isinstance(error.reason, OSError) and not isinstance(error.reason, ssl.SSLError)
    if isinstance(error, socket.gaierror) or getattr(error, "errno", None) in _UNREACHABLE:
        return True
    return any(
        kind.__name__ in _CONNECTION_ERRORS.get(kind.__module__.partition(".")[0], ())
        for kind in type(error).__mro__
    )
