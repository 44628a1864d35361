"""A member of a group: calls one handler for each partition that this process owns."""

import asyncio
import atexit
import os
import re
import secrets
import socket
import threading
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import wait
from contextlib import AbstractContextManager
from typing import Any, Unpack, overload

from . import _calls
from ._access import Access, ConnectionOptions, File
from ._blocking import Caller
from ._calls import Handler
from ._errors import InvalidSetting, MemberEnded
from ._guard import KEYS_TOPIC, Guard
from ._keys import Keys, KeysChange, Specs
from ._lease import LeaseKeeper
from ._loading import Upcoming
from ._log import log
from ._machine import Config
from ._preparer import Preparing
from ._serving import Request, serve
from ._supervisor import EXIT_SECONDS, Supervisor
from ._work import RETRY_MAX_SECONDS, Work

type Prepare[State] = Callable[[Upcoming], Awaitable[State]] | Callable[[Upcoming], State]

# Kubernetes kills a process 30 s after SIGTERM.
LEAVE_SECONDS = 25.0

# Those of this process that have not ended. The program need not keep a reference.
_members: set[Member] = set()


class Options(ConnectionOptions, total=False):
    """The options of `Member`, `run` and `consume`. Times are in seconds."""

    member_id: str | None
    """The member's name in the group, unique among running processes. Default: HOST-PID-RANDOM."""
    instance_id: str | None
    """Makes the member static: it keeps its partitions if it restarts within one session."""
    address: str | None
    """Where this process accepts requests, for example "10.0.3.4:8080". A `Router` returns it."""
    rack: str | None
    """The rack or zone of this process, for assignors that use it."""
    assignor: str | None
    """The assignor that this member asks for. The group uses the one that most members ask for."""
    rebalance_timeout: float
    """How long requests and the handler have to finish when a partition moves. Default: 60."""
    stall_timeout: float
    """How long the lease is renewed while the event loop is blocked. Default: 30."""
    progress_timeout: float | None
    """Give a partition up if its handler does not call `progress` for this long. Default: never."""
    cancel_timeout: float
    """Time for a handler that uses `wait_async` to return before it is cancelled. Default: 10."""
    max_failures: int | None
    """Give up a partition after this many handler failures; None: never. Default: 3."""
    max_backoff: float
    """The longest pause before a failed handler or `prepare` is called again. Default: 10."""
    max_partitions: int | None
    """The maximum number of keys and partitions for this process. Default: no limit."""
    pools: Sequence[str] | None
    """The pools whose keys this process may get. Needs `keys`. Default: the pool `default`."""
    prepare_concurrency: int
    """How many incoming partitions `prepare` loads at a time. Default: 4."""
    shutdown_timeout: float
    """How long the member may take to leave, after SIGTERM or `leave`. Default: 25."""
    finish_timeout: float
    """The part of `shutdown_timeout` that is not spent waiting for `prepare`. Default: 40 % of it,
    at most 10."""


class Member:
    """A member of a group, to embed in a larger program. See `Options` for the options.

    It works on the partitions of `topic`, on the group's `keys`, or on both. With `singleton`, it
    works on one job that has the group's name.

    `handler` is called with a `Guard` for each partition that this process owns. A plain function
    runs on a thread of its own. A coroutine runs as a task in the event loop that creates the
    member, or in the library's own event loop if none is running.

    The handler has to return when its partition moves: `Guard.wait` returns False, or its task is
    cancelled. If it returns earlier, it is finished. Any other exit is a failure, and it is called
    again after a pause.

    With `prepare`, a partition stays with its owner until `prepare(upcoming)` has returned here,
    and the handler is called as `handler(guard, state)` with the result. That state is stale: the
    handler must register its fencing token and then catch up. `discard(state)` is called for each
    state that no handler receives.
    """

    @overload
    def __init__(
        self,
        handler: Handler,
        *,
        group: str,
        topic: str | Sequence[str] | None = None,
        keys: bool = False,
        singleton: bool = False,
        **options: Unpack[Options],
    ) -> None: ...

    @overload
    def __init__[State](
        self,
        handler: Callable[[Guard, State], object],
        *,
        group: str,
        topic: str | Sequence[str] | None = None,
        keys: bool = False,
        singleton: bool = False,
        prepare: Prepare[State],
        discard: Callable[[State], object] | None = None,
        **options: Unpack[Options],
    ) -> None: ...

    def __init__(
        self,
        handler: Callable[..., object],
        *,
        group: str,
        topic: str | Sequence[str] | None = None,
        keys: bool = False,
        singleton: bool = False,
        servers: str | Sequence[str] | None = None,
        ca: File | None = None,
        token: str | None = None,
        token_file: File | None = None,
        cluster: str | None = None,
        member_id: str | None = None,
        instance_id: str | None = None,
        address: str | None = None,
        rack: str | None = None,
        assignor: str | None = None,
        rebalance_timeout: float = 60.0,
        stall_timeout: float = 30.0,
        progress_timeout: float | None = None,
        cancel_timeout: float = 10.0,
        max_failures: int | None = 3,
        max_backoff: float = RETRY_MAX_SECONDS,
        max_partitions: int | None = None,
        pools: Sequence[str] | None = None,
        prepare: Prepare[Any] | None = None,
        discard: Callable[[Any], object] | None = None,
        prepare_concurrency: int = 4,
        shutdown_timeout: float = LEAVE_SECONDS,
        finish_timeout: float | None = None,
    ) -> None:
        _calls.check_handler(handler)
        preparing = _preparing(handler, prepare, discard, prepare_concurrency)
        if not group or not isinstance(group, str):
            raise InvalidSetting("a group name is required")
        topics = _subscription(topic, keys, singleton)
        if address is not None and not (address and isinstance(address, str)):
            raise InvalidSetting(
                f'`address` must be a string such as "10.0.3.4:8080", not {address!r}'
            )
        if max_partitions is not None:
            _check_count(max_partitions=max_partitions)
        # Only what was asked for, because a node refuses fields that it does not know.
        asked = {
            "keys": keys,
            "singleton": singleton,
            "address": address,
            "prepares": preparing is not None,
            "max_partitions": max_partitions,
            "pools": None if pools is None else _pool_names(pools, keys),
        }
        join_fields = {name: value for name, value in asked.items() if value}
        _check_positive(rebalance_timeout=rebalance_timeout, stall_timeout=stall_timeout)
        if progress_timeout is not None:
            _check_positive(progress_timeout=progress_timeout)
        if max_failures is not None:
            _check_positive(max_failures=max_failures)
        if cancel_timeout != 0:
            _check_positive(cancel_timeout=cancel_timeout)
        _check_positive(shutdown_timeout=shutdown_timeout, max_backoff=max_backoff)
        if finish_timeout is None:
            finish_timeout = min(10.0, 0.4 * shutdown_timeout)
        elif finish_timeout != 0:
            _check_positive(finish_timeout=finish_timeout)
        config = Config(
            topics=topics,
            member_id=member_id or _default_member_id(),
            member_id_is_random=not member_id,
            rebalance_timeout_ms=int(rebalance_timeout * 1_000),
            instance_id=instance_id,
            rack=rack,
            assignor=assignor,
        )
        access = Access(servers, ca, token, token_file, cluster)
        self.group = group
        self._process = os.getpid()
        self._has_timed_out = False
        self._shutdown_timeout = shutdown_timeout
        self._finish_timeout = None if preparing is None else finish_timeout
        self._supervisor = Supervisor(
            handler, preparing, max_failures, max_backoff, progress_timeout, cancel_timeout
        )
        self._keeper = LeaseKeeper(
            group, config, join_fields, access, stall_timeout, self._supervisor
        )
        keeper = self._keeper
        self._keys = Keys._through(Caller(access, lambda: keeper.cluster), group)
        self._supervisor.start(self._keeper)
        _members.add(self)
        self._supervisor.ended.add_done_callback(lambda _: _members.discard(self))

    def serve(self, key: str) -> AbstractContextManager[Request]:
        """Admits one request for a key: `with member.serve(key) as request:`.

        A release or a retry of the key's handler waits until the block exits. An expired lease does
        not wait, so writes still need a fence. An exception in the block does not fail the handler.

        Entering raises `NotOwner` unless this process owns the key, the handler has called
        `Guard.publish`, and no release has begun. Respond with status 421 in that case. It never
        waits for the key, so it works in threads, asyncio and gevent.
        """
        return serve(self._keeper.guards_by_key.get(key), key)

    def serve_of(self, topic: str, partition: int) -> AbstractContextManager[Request]:
        """`serve` for a partition of a topic."""
        return serve(self._keeper.guards.get((topic, partition)), f"{topic}:{partition}")

    @property
    def guards(self) -> list[Guard]:
        """The partitions that this process owns now.

        A release does not wait for the caller. To handle a request, use `serve`.
        """
        guards = self._keeper.guards.copy().values()
        return [guard for guard in guards if guard.active and not guard._is_releasing]

    def owns(self, key: str) -> bool:
        """Whether this process owns the key now and has not been asked to release it.

        The answer can change at any time. To handle a request, use `serve`.

        Any thread may call it. The key's handler may not have started yet. With `prepare`, it is
        False until the handler has received its state.
        """
        guard = self._keeper.guards_by_key.get(key)
        if guard is None or not guard.active or guard._is_releasing:
            return False
        return guard._is_loaded or self._supervisor.preparer is None

    def add_keys(
        self,
        names: Specs,
        weight: int | None = None,
        *,
        value: str | None = None,
        pool: str | None = None,
        restore: bool = True,
    ) -> KeysChange:
        """Adds keys to the group, as `Keys.add` does. Any member may get them."""
        return self._keys.add(names, weight, value=value, pool=pool, restore=restore)

    def remove_keys(self, names: str | Iterable[str]) -> KeysChange:
        """Removes keys from the group, as `Keys.remove` does."""
        return self._keys.remove(names)

    async def add_keys_async(
        self,
        names: Specs,
        weight: int | None = None,
        *,
        value: str | None = None,
        pool: str | None = None,
        restore: bool = True,
    ) -> KeysChange:
        """`add_keys` for asyncio."""
        return await self._keys.add_async(names, weight, value=value, pool=pool, restore=restore)

    async def remove_keys_async(self, names: str | Iterable[str]) -> KeysChange:
        """`remove_keys` for asyncio."""
        return await self._keys.remove_async(names)

    @property
    def connected(self) -> bool:
        """Whether the member is in its group with a valid lease."""
        return self._process == os.getpid() and self._keeper.connected

    @property
    def ready(self) -> bool:
        """Whether the member is `connected` and able to take partitions, for a readiness probe.

        A member that has no working or prepared partition is not ready during its first calls of
        `prepare`, or after `prepare` has failed. It is ready again when a call succeeds, or 15
        minutes after the last failure if it has nothing left to prepare.
        """
        preparer = self._supervisor.preparer
        if preparer is None or not preparer.is_in_doubt:
            return self.connected
        return self.connected and any(guard._is_loaded for guard in self.guards)

    @property
    def has_ended(self) -> bool:
        """Whether the member has left or failed, for a liveness probe. `wait` raises the error."""
        return self._process != os.getpid() or self._supervisor.ended.done()

    def joined(self, timeout: float | None = None) -> bool:
        """Waits until the member has joined the group for the first time."""
        return self._supervisor.joined.wait(timeout)

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the member has left. Raises `MemberEnded` if an error has stopped it."""
        ended = self._supervisor.ended
        if not wait([ended], timeout).done:
            return False
        if (error := ended.result()) is not None:
            raise MemberEnded(f"the member of group {self.group} has ended: {error!r}") from error
        return True

    def leave(self, timeout: float | None = None) -> bool:
        """Releases all partitions and leaves the group, within `timeout` or `shutdown_timeout`.

        Other members get them at once. With `prepare`, the handlers continue until their successors
        are prepared, or until only `finish_timeout` is left.

        Returns False if a handler or a request has not finished in time, or if the member had
        joined and no node accepted the leave. Its partitions may then stall until its session
        expires. In a handler, or in the event loop that runs the handlers, it only starts the leave
        and returns False. Do not call it inside `serve`, where it would wait for itself.
        """
        if self._process != os.getpid():
            return True  # The parent process continues. This one owns nothing.
        timeout = self._begin_leave(timeout)
        loop = self._supervisor.loop
        if self._is_in_handler() or (loop is not None and loop is asyncio._get_running_loop()):
            return False
        wait([self._supervisor.ended], min(timeout, threading.TIMEOUT_MAX))
        return self._has_left(timeout)

    async def leave_async(self, timeout: float | None = None) -> bool:
        """`leave` for asyncio."""
        if self._process != os.getpid():
            return True
        timeout = self._begin_leave(timeout)
        if self._is_in_handler():
            return False
        await asyncio.wait([asyncio.wrap_future(self._supervisor.ended)], timeout=timeout)
        return self._has_left(timeout)

    def __enter__(self) -> Member:
        return self

    def __exit__(self, *_: object) -> None:
        self.leave()

    async def __aenter__(self) -> Member:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.leave_async()

    def _begin_leave(self, timeout: float | None = None) -> float:
        timeout = self._shutdown_timeout if timeout is None else timeout
        self._keeper.leave(timeout, self._finish_timeout)
        return timeout

    def _is_in_handler(self) -> bool:
        work = _calls.current.get()
        return isinstance(work, Work) and work.guard._owner is self._keeper

    def _has_left(self, timeout: float) -> bool:
        if self._supervisor.ended.done():
            return self._keeper.is_leave_accepted or not self._supervisor.joined.is_set()
        self._has_timed_out = True
        log.warning("group %s: the member has not finished leaving after %g s", self.group, timeout)
        return False


def connected() -> bool:
    """Whether this process has a member, and each one is `Member.connected`."""
    members = _members.copy()
    return bool(members) and all(member.connected for member in members)


def ready() -> bool:
    """Whether this process has a member, and each one is `Member.ready`.

    For the readiness probe of a program that uses `run` or `consume`.
    """
    members = _members.copy()
    return bool(members) and all(member.ready for member in members)


def _default_member_id() -> str:
    host = re.sub(r"[^A-Za-z0-9_-]", "_", socket.gethostname().partition(".")[0])[:63]
    return f"{host or 'unknown'}-{os.getpid()}-{secrets.token_hex(6)}"


def _preparing(
    handler: Callable[..., object],
    prepare: Prepare[Any] | None,
    discard: Callable[[Any], object] | None,
    concurrency: int,
) -> Preparing | None:
    _check_count(prepare_concurrency=concurrency)
    if prepare is None:
        if discard is not None:
            raise InvalidSetting("`discard` closes the result of `prepare`: pass `prepare` too")
        return None
    _calls.check_handler(prepare, "`prepare`")
    _calls.check_arguments(prepare, 1, "`prepare` takes one argument: `prepare(upcoming)`")
    _calls.check_arguments(
        handler, 2, "with `prepare`, the handler takes two arguments: `handler(guard, state)`"
    )
    if discard is not None:
        _calls.check_handler(discard, "`discard`")
        _calls.check_arguments(discard, 1, "`discard` takes one argument: `discard(state)`")
    return Preparing(prepare, discard, concurrency)


def _subscription(topic: str | Sequence[str] | None, keys: bool, singleton: bool) -> list[str]:
    if not isinstance(keys, bool):
        raise InvalidSetting(
            "`keys` must be True or False. Add names with `Keys` or `baton keys add`"
        )
    if not isinstance(singleton, bool) or (singleton and (keys or topic is not None)):
        raise InvalidSetting("`singleton` is True or False, and excludes `topic` and `keys`")
    topics = [] if topic is None else [topic] if isinstance(topic, str) else list(topic)
    if KEYS_TOPIC in topics:
        raise InvalidSetting(f"{KEYS_TOPIC} is not a topic: pass `keys=True` to work on keys")
    if not all(name and isinstance(name, str) for name in topics):
        raise InvalidSetting("`topic` must be the name of a topic, or a list of names")
    if keys or singleton:
        topics.append(KEYS_TOPIC)
    if not topics:
        raise InvalidSetting("the member has nothing to work on: pass `keys=True` or a `topic`")
    return topics


def _pool_names(pools: Sequence[str], keys: bool) -> list[str]:
    names = [pools] if isinstance(pools, str) else list(pools)
    are_names = all(isinstance(n, str) and re.fullmatch(r"[\w.-]{1,249}", n, re.A) for n in names)
    if not (keys and are_names and 0 < len(names) <= 100):
        raise InvalidSetting(
            "`pools` needs `keys=True`, and 1 to 100 names of letters, digits, '.', '_' and '-'"
        )
    return names


def _check_positive(**options: float) -> None:
    for name, value in options.items():
        if not isinstance(value, int | float) or not value > 0:
            raise InvalidSetting(f"`{name}` must be a positive number, not {value!r}")


def _check_count(**options: int) -> None:
    for name, value in options.items():
        if not isinstance(value, int) or isinstance(value, bool) or not 0 < value < 1 << 32:
            raise InvalidSetting(f"`{name}` must be a positive integer, not {value!r}")


def _forget_in_child() -> None:
    while _members:
        _members.pop()._keeper.close_inherited()


def _leave_at_exit() -> None:
    members = [member for member in _members.copy() if not member._has_timed_out]
    for member in members:
        member._supervisor.is_exiting = True
        member._keeper.leave(EXIT_SECONDS)
    wait([member._supervisor.ended for member in members], EXIT_SECONDS)


atexit.register(_leave_at_exit)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_in_child)
