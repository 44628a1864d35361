"""Runs a member until the process is asked to stop."""

import asyncio
import logging
from collections.abc import Callable, Container, Sequence
from functools import partial
from typing import Any, Unpack, overload

from ._calls import Handler, is_async
from ._errors import InvalidSetting, MemberEnded, Refused
from ._guard import Guard
from ._log import default_logging
from ._member import Member, Options, Prepare
from ._signals import Signals, Stop, stop_signals

# A wait without a limit would delay signals on Windows.
POLL_SECONDS = 0.1


@overload
def run(
    handler: Handler,
    *,
    group: str,
    topic: str | Sequence[str] | None = None,
    keys: bool = False,
    stop: Stop | None = None,
    **options: Unpack[Options],
) -> None: ...


@overload
def run[State](
    handler: Callable[[Guard, State], object],
    *,
    group: str,
    topic: str | Sequence[str] | None = None,
    keys: bool = False,
    stop: Stop | None = None,
    prepare: Prepare[State],
    discard: Callable[[State], object] | None = None,
    **options: Unpack[Options],
) -> None: ...


def run(
    handler: Callable[..., object],
    *,
    group: str,
    topic: str | Sequence[str] | None = None,
    keys: bool = False,
    stop: Stop | None = None,
    **options: Any,
) -> None:
    """Runs `handler` for each key or partition that this process owns.

    After SIGTERM, Ctrl-C or `stop` the member has `shutdown_timeout` to leave; a second Ctrl-C
    exits at once. Signals are handled only on the main thread, and only without `stop`. See
    `Member` for what a handler is, and for `prepare`.
    """
    _run(handler, partial(Member, handler, group=group, topic=topic, keys=keys, **options), stop)


@overload
def singleton(
    handler: Handler, name: str, *, stop: Stop | None = None, **options: Unpack[Options]
) -> None: ...


@overload
def singleton[State](
    handler: Callable[[Guard, State], object],
    name: str,
    *,
    stop: Stop | None = None,
    prepare: Prepare[State],
    discard: Callable[[State], object] | None = None,
    **options: Unpack[Options],
) -> None: ...


def singleton(
    handler: Callable[..., object], name: str, *, stop: Stop | None = None, **options: Any
) -> None:
    """`run` for a job that exactly one process runs at a time. `name` becomes its group and key.

    Raises `Refused` if a group with this name has other keys.
    """
    try:
        _run(handler, partial(Member, handler, group=name, singleton=True, **options), stop)
    except MemberEnded as error:
        if isinstance(error.__cause__, Refused):
            raise error.__cause__ from None
        raise


def _run(handler: object, create: Callable[[], Member], stop: Stop | None) -> None:
    with default_logging(), stop_signals(stop is None) as signals:
        join = partial(join_with, signals, create)
        if is_async(handler):
            asyncio.run(_run_async(join, stop or signals))
            return
        with join() as member:
            while not (stop or signals).is_set() and not member.wait(POLL_SECONDS):
                pass


async def _run_async(join: Callable[[], Member], stop: Stop) -> None:
    async with join() as member:
        while not stop.is_set() and not member.wait(0):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)


def join_with(signals: Signals, create: Callable[[], Member]) -> Member:
    """Creates a member that begins to leave at the first signal."""
    member = create()
    supervisor = member._supervisor

    def begin_leave() -> None:
        # Here and not in the loop of `run`, which a handler may be blocking.
        message = "waiting for the handlers to return. Press Ctrl-C again to exit now"
        supervisor.post(partial(supervisor.say, logging.INFO, message))
        member._begin_leave()

    signals.shutdown_timeout = member._shutdown_timeout
    signals.on_signal = begin_leave
    return member


def refuse_prepare(options: Container[str]) -> None:
    if "prepare" in options:
        raise InvalidSetting("`consume` does not support `prepare`: use `run`")
