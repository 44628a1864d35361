"""Finds overlaps and stalls in a group's events.

A member owns a partition from the start of its assign callback to the end of its revoke callback.
"""

import math
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Literal


@dataclass(frozen=True)
class Event:
    at: float
    """Seconds on CLOCK_MONOTONIC, which all processes share."""
    member: str
    kind: str
    partitions: tuple[int, ...] = ()


@dataclass(frozen=True)
class Finding:
    kind: Literal["overlap", "stray read", "stall", "skip", "restart", "rewind", "spin"]
    text: str
    seconds: float = 0
    """How long an overlap lasts, or how long after its revocation a partition is read."""
    read: Event | None = None


@dataclass
class Ownership:
    partition: int
    member: str
    start: float
    end: float = math.inf
    last_read: float = -math.inf


class History:
    """Who has owned and read what. Only each member's own events need to arrive in order."""

    def __init__(self) -> None:
        self._ownerships: list[Ownership] = []
        self._current: dict[tuple[str, int], Ownership] = {}
        self._unowned_reads: list[Event] = []
        self._closing: dict[str, float] = {}
        """The last event of each member that was told to stop."""

    def add(self, event: Event) -> None:
        if event.kind == "closed":
            # franz-go skips a pending revoke callback, and returns only after it has left.
            event = replace(event, at=self._closing.get(event.member, event.at))
        elif event.kind == "stop" or event.member in self._closing:
            self._closing[event.member] = max(event.at, self._closing.get(event.member, 0))
        partitions = self.owned(event.member) if event.kind == "closed" else event.partitions
        for partition in partitions:
            key = (event.member, partition)
            current = self._current.get(key)
            if event.kind == "assigned" and not current:
                self._current[key] = Ownership(partition, event.member, event.at)
                self._ownerships.append(self._current[key])
            elif event.kind in ("revoked", "lost", "closed") and current:
                self._current.pop(key).end = event.at
            elif event.kind == "record" and current:
                current.last_read = event.at
            elif event.kind == "record":
                self._unowned_reads.append(event)

    def owned(self, member: str) -> list[int]:
        return sorted(partition for owner, partition in self._current if owner == member)

    def assigned_at(self, read: Event) -> float:
        """When the reader last got the partition."""
        own = (o for o in self._ownerships if o.member == read.member and o.start < read.at)
        return max((o.start for o in own if o.partition in read.partitions), default=-math.inf)

    def find_overlaps(self, now: float) -> Iterable[Finding]:
        for first, second in combinations(sorted(self._ownerships, key=lambda o: o.start), 2):
            seconds = min(first.end, second.end, now) - second.start
            if first.partition == second.partition and seconds > 0:
                text = f"{first.member} and {second.member} own partition {first.partition}"
                yield Finding(
                    "overlap", f"{text} for {seconds:.3f} s from {second.start:.3f}", seconds
                )

    def find_stray_reads(self) -> Iterable[Finding]:
        """Records that a member processes while only another member owns their partition."""
        for read in self._unowned_reads:
            earlier = [
                o for o in self._ownerships if o.partition in read.partitions and o.start < read.at
            ]
            revoked = max((o.end for o in earlier if o.member == read.member), default=-math.inf)
            for owner in (o for o in earlier if o.end > read.at):
                text = f"{read.member} reads {owner.member}'s partition {owner.partition}"
                yield Finding("stray read", f"{text} at {read.at:.3f}", read.at - revoked, read)

    def explain_unsettled(self, members: Collection[str], partitions: int, since: float) -> str:
        """Empty if every member has a share, and each partition's owner has read after `since`."""
        owners = self._current.values()
        read = {o.partition for o in owners if o.last_read > since}
        if unread := sorted(set(range(partitions)) - read):
            return f"nobody reads partitions {unread}"
        if leaving := sorted({o.member for o in owners if o.member not in members}):
            return f"{', '.join(leaving)} cannot leave"
        if idle := [member for member in members if not self.owned(member)]:
            return f"no partition goes to {', '.join(idle)}"
        return "a partition keeps two owners" if len(owners) > partitions else ""
