"""A group's routing table, which a background thread keeps current."""

import logging
import os
import random
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlencode

from ._access import Access
from ._blocking import Stopped, block_on, request_once
from ._errors import NoAnswer, Refused
from ._http import Client
from ._log import log, printable
from ._machine import Json
from ._native import Mailbox
from ._tasks import sleep

# Polls are short, so that a silent node is noticed within 2 s.
WAIT_MS = 1_000
# The time for the response doubles with each failure: a table can have 100,000 routes.
RESPONSE_MIN_SECONDS = 0.8
RESPONSE_MAX_SECONDS = 10.0
PAUSE_MIN_SECONDS = 0.05
PAUSE_MAX_SECONDS = 1.0
# A failure is a warning from this many in a row. One failed node is routine.
FAILURES_TO_WARN = 3


class Route(NamedTuple):
    member_id: str | None
    address: str | None
    is_suspended: bool = False

    @staticmethod
    def parse(route: Json) -> Route:
        return Route(route["member_id"], route["address"], route.get("suspended", False))


NO_OWNER = Route(None, None)


class Table:
    """Only its thread writes. Others read `routes` and `partitions` without a lock."""

    def __init__(self, access: Access, path: str, topic: str | None) -> None:
        self.process = os.getpid()
        # By key, or by partition of the topic.
        self.routes: dict[str | int, Route] = {}
        self.partitions: int | None = None
        # Why the routes may be out of date.
        self.failure: str | None = None
        # Called after each change.
        self.waiters: set[Callable[[], object]] = set()
        self._path, self._topic = path, topic
        self._revision: int | None = None
        self._client, self._stop = Client(access), Mailbox()
        threading.Thread(target=self._run, name="baton-router", daemon=True).start()

    def close(self) -> None:
        if self.process == os.getpid():
            self._stop.post(lambda: None)

    def _run(self) -> None:
        try:
            with suppress(Stopped):
                block_on(self._watch(), self._stop)
        finally:
            self._client.close()
            self._wake()

    async def _watch(self) -> None:
        failures = 0
        while True:
            try:
                self._apply(await self._poll(failures))
                failures = 0
                continue
            except (NoAnswer, Refused) as error:
                failures += 1
                if error.code == "UNKNOWN_GROUP":
                    self._apply({"complete": True, "revision": None, "routes": []})
                else:
                    self.failure = str(error)
                    level = logging.WARNING if failures == FAILURES_TO_WARN else logging.DEBUG
                    log.log(level, "cannot read %s, retrying: %s", self._path, printable(error))
            pause = min(PAUSE_MIN_SECONDS * 2 ** min(failures - 1, 8), PAUSE_MAX_SECONDS)
            await sleep(random.uniform(pause / 2, pause))

    async def _poll(self, failures: int) -> Json:
        if self._client.identity.follow_majority():
            # The revisions of another cluster mean something else.
            self._revision = None
        query: Json = {} if self._topic is None else {"topic": self._topic}
        if self._revision is not None:
            query |= {"since": self._revision, "wait_ms": WAIT_MS}
        allowance = min(RESPONSE_MIN_SECONDS * 2 ** min(failures, 8), RESPONSE_MAX_SECONDS)
        path, seconds = f"{self._path}?{urlencode(query)}", WAIT_MS / 1_000 + allowance
        found = await request_once(self._client, "GET", path, None, seconds)
        if not {"revision", "complete", "routes"} <= found.keys():
            raise NoAnswer("a server that is not Baton: check the addresses")
        return found

    def _apply(self, found: Json) -> None:
        routes = {} if found["complete"] else self.routes
        for key in found.get("removed", ()):
            routes.pop(key, None)
        for route in found["routes"]:
            routes[route["key" if self._topic is None else "partition"]] = Route.parse(route)
        self.routes, self.partitions = routes, found.get("partitions")
        self._revision = found["revision"]
        self.failure = None
        self._wake()

    def _wake(self) -> None:
        for wake in self.waiters.copy():
            with suppress(RuntimeError):  # Its event loop is closed.
                wake()
