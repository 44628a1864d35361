"""Commits and reads of the program, on the lease thread.

Thousands of partitions may ask at once. Commits share requests, and reads run a few at a time, so
a member needs few connections.
"""

import itertools
import json
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from typing import Any
from urllib.parse import quote, urlencode

from . import _clock
from ._attempts import limit_after_failure
from ._errors import BatonError, Lost, NoAnswer, OffsetRefused, Refused
from ._http import Client
from ._machine import Json, Machine, Partition
from ._strain import Backoff
from ._tasks import sleep

REQUEST_SECONDS = 1.5
RETRY_SECONDS = 0.2
READERS_MAX = 4
# A topic has a backlog if more than this many reads are still waiting after this time.
BACKLOG_MAX = 32
BACKLOG_SECONDS = 1.0
# Above this many reads, skip the wait of BACKLOG_SECONDS.
LARGE_BACKLOG = 1_000
BACKLOG_POLL_SECONDS = 0.2
TOPIC_READ_SECONDS = 4.0
# Half of what the server accepts in one request.
BATCH_BYTES = 512 << 10
BATCH_COMMITS = 500
METADATA_BYTES = 4_096


class Request:
    """`answer` gets its part of the response, or an error."""

    answer: Callable[[Json | BatonError], object]
    # The caller has stopped waiting, so it is not sent any more.
    is_abandoned = False
    # Why the last attempt failed.
    cause = ""
    # The limit of its next attempt, and when its caller stops waiting, on `_clock`.
    seconds = REQUEST_SECONDS
    end = 0


class Read(Request):
    """Reads the offset of a partition, or without one the description of the topic."""

    def __init__(self, topic: str, partition: int | None = None, key: str | None = None) -> None:
        self.topic, self.partition, self.key = topic, partition, key


class Commit(Request):
    def __init__(
        self, partition: Partition, name: str, token: int, offset: int, metadata: str
    ) -> None:
        self.partition, self.name = partition, name
        self.item: Json = {
            "topic": partition[0],
            "partition": partition[1],
            "token": token,
            "offset": offset,
            "metadata": metadata,
        }
        self.size = len(json.dumps(self.item))
        self.refusal = _refusal_of(offset, metadata)
        if self.refusal is not None:
            # The server may refuse the whole request for it, so it gets one to itself.
            self.size = BATCH_BYTES


def _refusal_of(offset: int, metadata: str) -> str | None:
    """The code with which the server refuses such a commit from any member."""
    try:
        size = len(metadata.encode())
    except AttributeError, UnicodeError:
        return "INVALID_FIELD"
    if type(offset) is not int or not -(1 << 63) <= offset < 1 << 63:
        return "INVALID_FIELD"
    if offset < 0:
        return "INVALID_OFFSET"
    return "OFFSET_METADATA_TOO_LARGE" if size > METADATA_BYTES else None


class Requests:
    def __init__(
        self,
        group: str,
        http: Client,
        machine: Machine,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
    ) -> None:
        self._path = f"/v1/groups/{quote(group, '')}/offsets"
        self._http, self._machine, self._spawn = http, machine, spawn
        self._commits: deque[Commit] = deque()
        self._reads: deque[Read] = deque()
        self._backoff = Backoff()
        self._is_committing = False
        self._readers = 0
        self._is_watching = False
        # Single reads would only slow down the read of a large backlog, so they pause for it.
        # After a failure they no longer do, because a busy node may keep refusing large reads.
        self._is_paused = False
        self._has_topic_read_failed = False
        # Of two commits of a partition, the server keeps the one with the higher number.
        self._sequence = 0

    def submit(self, request: Read | Commit) -> None:
        if isinstance(request, Read):
            self._reads.append(request)
            if len(self._reads) > BACKLOG_MAX and not self._is_watching:
                self._is_watching = True
                self._spawn(self._clear_backlogs())
            if self._readers < READERS_MAX:
                self._readers += 1
                self._spawn(self._read_all())
        else:
            self._commits.append(request)
            if not self._is_committing:
                self._is_committing = True
                self._spawn(self._commit_all())

    async def _read_all(self) -> None:
        while self._reads:
            if self._is_paused:
                await sleep(BACKLOG_POLL_SECONDS)
            elif not (read := self._reads.popleft()).is_abandoned:
                await self._read(read)
        self._readers -= 1

    async def _read(self, read: Read) -> None:
        if read.partition is None:
            if found := await self._try([read], "GET", f"/v1/topics/{quote(read.topic, '')}"):
                read.answer(found)
            return
        query: Json = {"key": read.key}
        if read.key is None:
            query = {"topic": read.topic, "partition": read.partition}
        if found := await self._try([read], "GET", f"{self._path}?{urlencode(query)}"):
            _answer_reads([read], found)

    async def _clear_backlogs(self) -> None:
        while len(self._reads) > BACKLOG_MAX:
            for _ in range(round(BACKLOG_SECONDS / BACKLOG_POLL_SECONDS)):
                await sleep(BACKLOG_POLL_SECONDS)
                if len(self._reads) > LARGE_BACKLOG:
                    break
            by_topic: dict[str, set[Read]] = {}
            for read in self._reads:
                if read.partition is not None and not read.is_abandoned:
                    by_topic.setdefault(read.topic, set()).add(read)
            for topic, backlog in by_topic.items():
                if len(backlog) > BACKLOG_MAX:
                    is_large = len(backlog) > LARGE_BACKLOG
                    self._is_paused = is_large and not self._has_topic_read_failed
                    self._has_topic_read_failed = not await self._read_topic(topic, backlog)
                    self._is_paused = False
        self._is_watching = False

    async def _read_topic(self, topic: str, backlog: set[Read]) -> bool:
        """Answers only reads that began before its request, so none misses an earlier commit."""
        path = f"{self._path}?{urlencode({'topic': topic})}"
        try:
            response = await self._http.request("GET", path, None, TOPIC_READ_SECONDS)
        except NoAnswer:
            return False
        if response.status == 200:
            _answer_reads([read for read in self._reads if read in backlog], response.body)
            self._reads = deque(read for read in self._reads if read not in backlog)
        return response.status == 200

    async def _commit_all(self) -> None:
        while batch := self._next_batch():
            self._sequence += 1
            body = {
                "member_id": self._machine.config.member_id,
                "incarnation": f"{self._machine.incarnation:032x}",
                "commit_seq": self._sequence,
                "timeout_ms": int(_time_limit(batch) * 1_000),
                "offsets": [request.item for request in batch],
            }
            if (found := await self._try(batch, "PUT", self._path, body)) is not None:
                codes = {(r["topic"], r["partition"]): r["code"] for r in found["results"]}
                for request in batch:
                    request.answer(commit_error(request, codes[request.partition]) or found)
        self._is_committing = False

    def _next_batch(self) -> list[Commit]:
        """The oldest commits, one for each partition."""
        batch: dict[Partition, Commit] = {}
        size = 0
        while self._commits and len(batch) < BATCH_COMMITS:
            request = self._commits[0]
            if batch and (request.partition in batch or size + request.size > BATCH_BYTES):
                break
            self._commits.popleft()
            if not request.is_abandoned:
                batch[request.partition] = request
                size += request.size
        return list(batch.values())

    async def _try(
        self, requests: Sequence[Read | Commit], method: str, path: str, body: object = None
    ) -> Json | None:
        """One attempt. After a failure the requests are answered, or back in their queue."""
        began, seconds = _clock.now(), _time_limit(requests)
        try:
            response = await self._http.request(
                method, path, body, seconds, connect_seconds=REQUEST_SECONDS
            )
        except NoAnswer as error:
            cause, problem = str(error), None
        else:
            if response.status == 200:
                self._backoff.reset()
                return response.body
            problem = response.body
            code = response.body.get("code")
            cause = response.body.get("detail") or f"status {response.status}"
            if not response.body.get("retriable"):
                for request in requests:
                    request.answer(Refused(cause, code=code))
                return None
        for request in reversed(requests):
            request.seconds = limit_after_failure(request.seconds, began)
            if isinstance(request, Commit):
                self._commits.appendleft(request)
            else:
                self._reads.appendleft(request)
        for waiting in itertools.chain(self._commits, self._reads):
            waiting.cause = cause
        await sleep(self._backoff.pause(problem))
        return None


def _time_limit(requests: Sequence[Request]) -> float:
    """The limit of a shared attempt: the longest that one of its callers can use."""
    now = _clock.now()
    usable = (min(request.seconds, (request.end - now) / _clock.SECOND) for request in requests)
    return max(REQUEST_SECONDS, *usable)


def _answer_reads(reads: list[Read], found: Json) -> None:
    # A key is found by name: its number may belong to another key by now.
    offsets = {entry.get("key") or entry["partition"]: entry for entry in found["offsets"]}
    for read in reads:
        read.answer(offsets.get(read.key or read.partition, {}))


def commit_error(request: Commit, code: str | None) -> BatonError | None:
    if code == "STALE_TOKEN":
        return Lost(f"another process owns {request.name}", code=code)
    if code is not None:
        return OffsetRefused(f"the offset of {request.name} was rejected: {code}", code=code)
    return None
