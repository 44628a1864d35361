"""Processes with many members, and what their output proves. clients/scenarios/README.md has the
format."""

import subprocess
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path

from cluster import clean_environment

# A member that works reports every 500 ms.
SILENCE_MS = 2_000


@dataclass
class Ownership:
    """From when to when one fencing token was certainly in use, in ms."""

    first: int
    last: int


@dataclass
class Observations:
    starts: Counter[str] = field(default_factory=Counter)
    commits: Counter[str] = field(default_factory=Counter)
    # The time of the last use, by process and member.
    used_at: dict[tuple[int, str], int] = field(default_factory=dict)
    # By group and key, then by token.
    owners: dict[tuple[str, str], dict[int, Ownership]] = field(default_factory=dict)

    def add(self, process: int, line: str) -> None:
        match line.split():
            case ["start", group]:
                self.starts[group] += 1
            case ["commit", group]:
                self.commits[group] += 1
            case ["use", group, member, key, token, before, after]:
                self.used_at[process, member] = int(before)
                tokens = self.owners.setdefault((group, key), {})
                tokens.setdefault(int(token), Ownership(int(after), 0)).last = int(before)

    def second_owners(self) -> list[str]:
        """The keys that were used under one token after their use under a higher one."""
        return [
            f"{group}/{key}: token {old} was used after token {new}"
            for (group, key), tokens in self.owners.items()
            for old in tokens
            for new in tokens
            if old < new and tokens[old].last > tokens[new].first
        ]


class Fleet:
    """`groups` has the group of each member, by process."""

    def __init__(
        self, command: list[str], environment: dict[str, str], groups: list[list[str]], folder: Path
    ) -> None:
        folder.mkdir()
        self.groups, self.flood_file = set(chain(*groups)), folder / "flood"
        self._seen, self._lock = Observations(), threading.Lock()
        with (folder / "log").open("a") as log:
            self._processes = [
                subprocess.Popen(
                    command,
                    cwd=folder,
                    env=clean_environment() | environment | {"FLEET": " ".join(members)},
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                )
                for members in groups
            ]
        self._readers = [threading.Thread(target=self._read, args=[p]) for p in self._processes]
        for reader in self._readers:
            reader.start()

    def __enter__(self) -> Fleet:
        return self

    def __exit__(self, *_: object) -> None:
        for process, reader in zip(self._processes, self._readers, strict=True):
            process.kill()
            process.wait()
            reader.join()
        assert not (found := self._seen.second_owners()), f"two owners: {found[:10]}"

    def _read(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or []:
            with self._lock:
                self._seen.add(process.pid, line)

    def working(self) -> int:
        assert all(process.poll() is None for process in self._processes), "a worker has exited"
        since = time.time() * 1_000 - SILENCE_MS
        with self._lock:
            return sum(at >= since for at in self._seen.used_at.values())

    def starts(self) -> Counter[str]:
        """How often a handler has started, by group."""
        with self._lock:
            return self._seen.starts.copy()

    def commits(self) -> Counter[str]:
        with self._lock:
            return self._seen.commits.copy()
