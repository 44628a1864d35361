"""The permission to use one partition."""

import asyncio
import os
import sys
import time
from concurrent.futures import Future, wait
from typing import NamedTuple, Protocol

from . import _clock
from ._admission import Admission
from ._cpu import CpuTime
from ._errors import BatonError, InvalidSetting, Lost, NoAnswer
from ._machine import Granted, Json, Partition
from ._requests import Commit, Read
from ._tasks import NEVER
from ._waitable import Waitable

# In the protocol, the keys of a group are the partitions of this topic.
KEYS_TOPIC = "@keys"

# A partition, or the name of a key: the number of a key can pass to another key.
type Subject = Partition | str


class CommittedOffset(NamedTuple):
    """An offset, and the metadata of the same commit."""

    offset: int
    metadata: str
    """Empty if the commit had none."""


class Owner(Protocol):
    """What a guard needs from its member."""

    group: str
    # When the lease expires, on the lease clock.
    deadline: int
    # The lease thread runs again before this time, unless other threads keep the GIL from it.
    due: int
    # Whether the program has called `add_load`.
    has_own_load: bool

    def submit(self, request: Read | Commit) -> None: ...

    def report_expiry(self, guard: Guard) -> None: ...


class Guard(Waitable):
    """Permission to use one key or partition, under one grant.

    Call `check` before every side effect. Its fencing token grows with each grant, so a store that
    remembers the highest one can refuse every former owner.
    """

    def __init__(
        self,
        owner: Owner,
        topic: str,
        partition: int,
        token: int,
        key: str | None = None,
        value: str | None = None,
    ) -> None:
        super().__init__(topic, partition, key, value)
        self.token = token
        self._owner = owner
        self._process = os.getpid()
        # The lease thread sets these two and `_is_ending`: it must not take the lock of an event.
        self._cap = NEVER
        self._is_stopped = False
        self._admission = Admission()
        # In a member with `prepare`: whether the handler has got its state.
        self._is_loaded = False
        # Whether it has been loading or failing. Only then does the lease thread follow its calls.
        self._has_stalled = False
        # On the clock of `time.monotonic`.
        self._progressed = time.monotonic()
        # When the handler was first called, on `_clock`, and what the work has used.
        self._began: int | None = None
        self._cpu = CpuTime()
        self._load = 0.0

    def check(self) -> int:
        """The fencing token, if this process may use the partition now. Raises `Lost` otherwise.

        Once it has raised, every later call raises too.
        """
        if not self._is_valid():
            raise Lost(f"this process no longer owns {self}")
        return self.token

    @property
    def active(self) -> bool:
        """False as soon as the handler must stop."""
        return not self._is_ending and self._is_valid()

    def publish(self, state: object) -> None:
        """Lets `Member.serve` admit requests, and gives them `state`.

        Call it in the handler, once the state is up to date. Another call replaces the state for
        later requests. The state stays published until the handler fails or a release begins.
        """
        self._admission.publish(state)

    def progress(self) -> None:
        """Reports progress. A handler that does not call it within the member's
        `progress_timeout` loses its partition to another process."""
        self._progressed = time.monotonic()

    def add_load(self, n: float = 1) -> None:
        """Counts work on this partition for the assignor `load`: bytes, rows or requests.

        From the first call on, the member reports these counts instead of CPU time. Any thread may
        call it, even after the grant has ended.
        """
        try:
            is_valid = 0 <= n <= sys.float_info.max
        except TypeError, ArithmeticError:
            is_valid = False
        if not is_valid:
            raise InvalidSetting(f"`add_load` requires a finite, non-negative number, not {n!r}")
        # Python switches threads at calls, so none may come between the read and the write.
        amount = float(n)
        self._load += amount
        self._owner.has_own_load = True

    @property
    def resource(self) -> str:
        """The name of the key or partition in a fence. Each group has its own fencing tokens."""
        if self.key is not None:
            # No topic starts with "@", and the last slash always ends the group's name.
            return f"{self._owner.group}/@{self.key.replace('%', '%25').replace('/', '%2F')}"
        return f"{self._owner.group}/{self}"

    def commit(self, offset: int, metadata: str = "", timeout: float = 5.0) -> None:
        """Stores the handler's position. Raises `Lost` if another process owns the partition.

        `metadata` is up to 4,096 bytes of text. A commit without it clears the stored text.
        """
        self._call(self._commit(offset, metadata), timeout)

    def committed(self, timeout: float = 5.0) -> int | None:
        """The last offset that any owner has committed, or None."""
        return self._call(self._read(), timeout).get("offset")

    def committed_with_metadata(self, timeout: float = 5.0) -> CommittedOffset | None:
        """Like `committed`, with the metadata of the same commit."""
        return _parse_offset(self._call(self._read(), timeout))

    async def commit_async(self, offset: int, metadata: str = "", timeout: float = 5.0) -> None:
        """`commit` for asyncio."""
        await self._call_async(self._commit(offset, metadata), timeout)

    async def committed_async(self, timeout: float = 5.0) -> int | None:
        """`committed` for asyncio."""
        return (await self._call_async(self._read(), timeout)).get("offset")

    async def committed_with_metadata_async(self, timeout: float = 5.0) -> CommittedOffset | None:
        """`committed_with_metadata` for asyncio."""
        return _parse_offset(await self._call_async(self._read(), timeout))

    def __repr__(self) -> str:
        return f"<Guard {self} token={self.token}>"

    @property
    def _granted(self) -> Granted:
        return (self.topic, self.partition), self.token

    @property
    def _is_releasing(self) -> bool:
        """Unlike `_is_ending`, it is already true while a release waits for requests."""
        return self._is_ending or self._admission.is_closed

    @property
    def _subject(self) -> Subject:
        return (self.topic, self.partition) if self.key is None else self.key

    def _take_load(self) -> float:
        load, self._load = self._load, 0.0
        return load

    def _is_valid(self) -> bool:
        if os.getpid() != self._process:
            return False
        if _clock.now() > self._owner.due and not self._is_stopped:
            self._yield_to_lease_thread()
        # The deadline is read before `_is_stopped`: when a lease expires, the guards are stopped
        # before a later join moves the deadline.
        deadline = min(self._owner.deadline, self._cap)
        if _clock.lease_now() >= deadline and not self._is_stopped:
            # A renewal may be on its way. The handler has seen the expiry, so it stays final.
            self._is_stopped = self._is_ending = True
            self._owner.report_expiry(self)
        return not self._is_stopped

    def _yield_to_lease_thread(self) -> None:
        """The GIL goes to a random thread, so among hundreds that compute it is rarely that one."""
        end = self._owner.deadline
        while self._owner.due < _clock.now() and _clock.lease_now() < end:
            time.sleep(0.05)

    def _read(self) -> Read:
        return Read(self.topic, self.partition, self.key)

    def _commit(self, offset: int, metadata: str) -> Commit:
        return Commit((self.topic, self.partition), str(self), self.token, offset, metadata)

    def _submit(self, request: Read | Commit, timeout: float) -> Future[Json | BatonError]:
        if os.getpid() != self._process:
            raise Lost(f"a forked process does not own {self}")
        result: Future[Json | BatonError] = Future()
        result.set_running_or_notify_cancel()
        request.answer, request.end = result.set_result, _clock.after(timeout)
        self._owner.submit(request)
        return result

    def _call(self, request: Read | Commit, timeout: float) -> Json:
        result = self._submit(request, timeout)
        try:
            wait([result], timeout)
        finally:
            request.is_abandoned = True
        return _outcome(request, result, timeout)

    async def _call_async(self, request: Read | Commit, timeout: float) -> Json:
        result = self._submit(request, timeout)
        done = asyncio.wrap_future(result)
        try:
            await asyncio.wait([done], timeout=timeout)
        finally:
            request.is_abandoned = True
            done.cancel()
        return _outcome(request, result, timeout)


def _parse_offset(entry: Json) -> CommittedOffset | None:
    if (offset := entry.get("offset")) is None:
        return None
    return CommittedOffset(offset, entry.get("metadata") or "")


def _outcome(request: Read | Commit, result: Future[Json | BatonError], timeout: float) -> Json:
    if not result.done():
        cause = f": {request.cause}" if request.cause else ""
        raise NoAnswer(f"no node responded within {timeout:g} s{cause}")
    if isinstance(outcome := result.result(), BatonError):
        raise outcome
    return outcome
