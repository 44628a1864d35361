"""Requests outside a member. They run on the caller's thread, so they delay no heartbeat."""

import os
import selectors
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any

from . import _clock
from ._access import Access
from ._attempts import limit_after_failure
from ._errors import NoAnswer, Refused
from ._http import Client, Response
from ._log import log, printable
from ._machine import Json
from ._native import READ, Mailbox
from ._requests import RETRY_SECONDS
from ._survey import NoCluster
from ._tasks import Task, sleep, wait_for_any

# Gets a client, the attempt's time limit in seconds, and the end of the call on `_clock`.
type Attempt = Callable[[Client, float, int], Awaitable[Json]]


class Stopped(Exception):
    """`block_on` was told to stop, or its greenlet is in a forked process."""


def block_on[T](coroutine: Coroutine[Any, Any, T], stop: Mailbox | None = None) -> T:
    """Runs a coroutine of `_tasks`. Under gevent it blocks only its greenlet."""
    task, process = Task(coroutine), os.getpid()
    try:
        task.step(set())
        while not task.is_done:
            wait = wait_for_any([task], _clock.after(60))
            events = {**wait.events, **({stop.fileno(): READ} if stop else {})}
            with selectors.DefaultSelector() as selector:
                for fd, event in events.items():
                    kind = selectors.EVENT_READ if event == READ else selectors.EVENT_WRITE
                    selector.register(fd, kind)
                found = selector.select(max(wait.until - _clock.now(), 0) / _clock.SECOND)
            ready = {key.fd for key, _ in found}
            if os.getpid() != process or (stop and stop.fileno() in ready):
                raise Stopped
            task.step(ready)
        return task.result
    finally:
        task.cancel()


async def request_once(
    client: Client, method: str, path: str, body: object, seconds: float
) -> Json:
    return result_of(await send(client, method, path, body, seconds))


async def send(
    client: Client,
    method: str,
    path: str,
    body: object,
    seconds: float,
    ticket: str | None = None,
    connect_seconds: float | None = None,
) -> Response:
    try:
        return await client.request(
            method, path, body, seconds, ticket=ticket, connect_seconds=connect_seconds
        )
    finally:
        for warning in client.identity.take_warnings():
            log.warning("%s", printable(warning))


def result_of(response: Response) -> Json:
    """Raises `NoAnswer` if a retry can help, and `Refused` if it cannot."""
    if response.status == 200:
        return response.body
    detail = response.body.get("detail") or f"status {response.status}"
    if response.body.get("retriable"):
        raise NoAnswer(detail)
    raise Refused(detail, code=response.body.get("code"))


class Caller:
    """Sends requests that are safe to retry. Any number of threads may share it."""

    def __init__(self, access: Access, cluster: Callable[[], str | None] = lambda: None) -> None:
        self._access, self._cluster = access, cluster
        # With their processes: a forked child must not use its parent's connections.
        self._idle: deque[tuple[int, Client]] = deque()
        weakref.finalize(self, _close_all, self._idle)

    def call(self, method: str, path: str, body: object, timeout: float, attempt: float) -> Json:
        """Retries for `timeout` seconds. The first attempt has `attempt` seconds."""

        async def request(client: Client, seconds: float, _end: int) -> Json:
            return result_of(await send(client, method, path, body, seconds, None, attempt))

        return self.retry(request, timeout, attempt)

    def retry(self, attempt: Attempt, timeout: float, attempt_seconds: float) -> Json:
        """Repeats `attempt` while it raises `NoAnswer`, for `timeout` seconds."""
        client = self._take()
        try:
            return block_on(self._retry(client, attempt, timeout, attempt_seconds))
        finally:
            self._idle.append((os.getpid(), client))

    def close(self) -> None:
        _close_all(self._idle)

    def _take(self) -> Client:
        with suppress(IndexError):
            while True:
                process, client = self._idle.pop()
                if process == os.getpid():
                    return client
                client.close()
        return Client(self._access)

    async def _retry(
        self, client: Client, attempt: Attempt, timeout: float, attempt_seconds: float
    ) -> Json:
        end, cause = _clock.after(timeout), ""
        await _choose_cluster(client, end)
        while (left := (end - _clock.now()) / _clock.SECOND) > 0:
            client.identity.follow_majority()
            if cluster := self._cluster():
                client.identity.cluster = cluster
            began = _clock.now()
            try:
                return await attempt(client, min(left, attempt_seconds), end)
            except NoAnswer as error:
                cause = f": {error}"
            attempt_seconds = limit_after_failure(attempt_seconds, began)
            await sleep(min(RETRY_SECONDS, (end - _clock.now()) / _clock.SECOND))
        raise NoAnswer(f"no node responded within {timeout:.3g} s{cause}")


async def _choose_cluster(client: Client, end: int) -> None:
    """Repeats a failed survey until `end`."""
    refusal = ""
    while True:
        try:
            return await client.choose_cluster(end)
        except NoCluster as error:
            # A survey that was cut short says less than the one before it.
            if not refusal or _clock.now() < end:
                refusal = str(error)
        await sleep(min(RETRY_SECONDS, (end - _clock.now()) / _clock.SECOND))
        if _clock.now() >= end:
            raise NoAnswer(refusal)


def _close_all(idle: deque[tuple[int, Client]]) -> None:
    with suppress(IndexError):
        while True:
            idle.pop()[1].close()
