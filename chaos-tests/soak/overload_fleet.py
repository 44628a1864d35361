"""A process with many members, and what its output proves. clients/scenarios/README.md has the
format."""

import subprocess
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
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
    # The time of each member's last use.
    used_at: dict[str, int] = field(default_factory=dict)
    # By group and key, then by token.
    owners: dict[tuple[str, str], dict[int, Ownership]] = field(default_factory=dict)

    def add(self, line: str) -> None:
        match line.split():
            case ["start", group]:
                self.starts[group] += 1
            case ["commit", group]:
                self.commits[group] += 1
            case ["use", group, member, key, token, before, after]:
                self.used_at[member] = int(before)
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
    """`groups` has one entry for each member."""

    def __init__(
        self, command: list[str], environment: dict[str, str], groups: list[str], folder: Path
    ) -> None:
        folder.mkdir()
        self.groups, self.flood_file = groups, folder / "flood"
        self._seen, self._lock = Observations(), threading.Lock()
        with (folder / "log").open("w") as log:
            self.process = subprocess.Popen(
                command,
                cwd=folder,
                env=clean_environment() | environment | {"FLEET": " ".join(groups)},
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def __enter__(self) -> "Fleet":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        self._reader.join()
        assert not (found := self._seen.second_owners()), f"two owners: {found[:10]}"

    def _read(self) -> None:
        for line in self.process.stdout or []:
            with self._lock:
                self._seen.add(line)

    def working(self) -> int:
        assert self.process.poll() is None, "the fleet has exited"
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
