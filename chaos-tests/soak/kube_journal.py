"""Finds second owners and stalls in the journal that witness.c writes."""

from typing import TextIO

from cluster import wait_until


class SecondOwner(AssertionError):
    """A pod worked under a superseded fencing token, or under another pod's."""


class Stall(AssertionError):
    """Nobody worked on a key for too long."""


class Journal:
    def __init__(self, file: TextIO, keys: list[str]) -> None:
        self.file, self.keys = file, keys
        self.partial_line = ""
        self.now = 0.0
        self.worked_at: dict[str, float] = {}
        self.owners: dict[str, tuple[int, str]] = {}
        self.longest_stall = 0.0

    def read(self, limit: float) -> None:
        """Fails if the new lines show a second owner, or a stall above `limit` seconds."""
        *lines, self.partial_line = (self.partial_line + self.file.read()).split("\n")
        for line in lines:
            time, *work = line.split()
            self.now = float(time)
            stall = self.now - min(self.worked_at.values(), default=self.now)
            self.longest_stall = max(self.longest_stall, stall)
            if work:
                self.record(work[0], int(work[1]), work[2])
        if self.longest_stall > limit:
            raise Stall(f"a key stalled for {self.longest_stall:.2f} s; the limit is {limit} s")

    def record(self, key: str, token: int, pod: str) -> None:
        owner = self.owners.get(key, (token, pod))
        if token <= owner[0] and (token, pod) != owner:
            raise SecondOwner(f"{pod} worked on {key} with token {token}, after {owner}")
        self.owners[key], self.worked_at[key] = (token, pod), self.now

    def check(self, limit: float) -> float:
        """Waits for more work on every key. Returns the longest stall since the last check."""
        self.read(limit)
        # The log that we read lags behind the journal.
        after = self.now + 2

        def all_keys_work() -> bool:
            self.read(limit)
            return all(self.worked_at.get(key, 0) > after for key in self.keys)

        wait_until("every key is worked on", all_keys_work)
        longest, self.longest_stall = self.longest_stall, 0.0
        return longest
