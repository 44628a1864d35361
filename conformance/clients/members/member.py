"""One member of a host: its options, the commands for it, and its events. See ../README.md."""

import asyncio
import os
import queue
import time
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any

Partitions = Collection[Any]
# With this CA the clients use TLS.
CA = os.environ.get("KAFKA_CA")


@dataclass
class Member:
    name: str
    protocol: str
    bootstrap: str
    group: str
    topic: str
    options: dict[str, str]
    commands: queue.Queue[str] = field(default_factory=queue.Queue)
    is_stopping: bool = False

    def number(self, option: str, default: int = 0) -> int:
        return int(self.options.get(option, default))

    def seconds(self, option: str) -> float:
        return self.number(option) / 1000

    @property
    def commits(self) -> str:
        return self.options.get("commits", "auto")

    @property
    def reset(self) -> str:
        return self.options.get("reset", "earliest")

    def say(self, *words: object) -> None:
        text = " ".join(map(str, words)).replace("\n", " ")
        os.write(1, f"{time.monotonic_ns()} {self.name} {text}\n".encode())

    def report(self, event: str, partitions: Partitions, pause: float = 0) -> None:
        if partitions:
            self.say(event, *(p.partition for p in partitions))
            time.sleep(pause)

    def assign(self, partitions: Partitions) -> None:
        self.report("assigned", partitions, self.seconds("assign_ms"))

    def revoke(self, partitions: Partitions) -> None:
        self.report("revoking", partitions, self.seconds("revoke_ms"))
        self.report("revoked", partitions)


class Client:
    """What a library does for a member. Only the member's thread calls it."""

    def __init__(self, member: Member) -> None:
        self.member = member

    async def start(self) -> None:
        raise NotImplementedError

    async def poll(self) -> list[tuple[int, int, bytes]]:
        """Waits briefly for records. Returns the partition, offset and value of each."""
        await asyncio.sleep(0.1)
        return []

    async def commit(self) -> None:
        raise NotImplementedError

    async def copy(self, values: list[bytes], is_committed: bool) -> None:
        raise NotImplementedError

    async def close(self) -> None:
        pass
