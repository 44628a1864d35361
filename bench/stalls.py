"""How long nobody works on a partition during a deployment and after a crash.

Starts three nodes and real Python workers, and runs each event twice: without and with `prepare`,
quick takeover and standbys. A gap lasts from the end of the work on a partition, or the death of
its process, until another process has loaded the partition and works on it.
"""

import argparse
import math
import os
import secrets
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

from testkit import wait_until  # noqa: E402

from cluster import Server  # noqa: E402
from processes import Process  # noqa: E402

SETTLE_SECONDS = 300
TAKEOVER = {"consumer.takeover.timeout.ms": 250}
STANDBY = {"consumer.standby.replicas": 1}
COLUMNS = "event", "options", "moves", "median", "p99", "longest", "partition-seconds", "overlaps"


@dataclass(frozen=True)
class Options:
    name: str = "none"
    prepares: bool = False
    settings: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class Size:
    workers: int
    partitions: int
    load_seconds: float


class Group:
    """Worker processes on a topic of their own."""

    def __init__(self, server: Server, size: Size, options: Options) -> None:
        self.server, self.size, self.options = server, size, options
        self.name = f"stalls-{secrets.token_hex(4)}"
        self.running: list[Process] = []
        self.started: list[Process] = []
        self.killed_at: dict[Process, float] = {}
        server.declare(self.name, size.partitions)
        if options.settings:
            server.configure(self.name, options.settings)

    def start_worker(self) -> None:
        mode = "warm" if self.options.prepares else "cold"
        program = ROOT / "bench" / "stalls_worker.py"
        command = [sys.executable, program, self.name, str(self.size.load_seconds), mode]
        folder = self.server.folder / f"{self.name}-{len(self.started)}"
        environment = {
            "BATON_SERVERS": self.server.addresses,
            "PYTHONPATH": ROOT / "clients" / "python" / "src",
        }
        self.started.append(Process(command, folder, environment))
        self.running.append(self.started[-1])

    def settle(self) -> None:
        wait_until(self._is_settled, SETTLE_SECONDS)
        time.sleep(1)

    def _is_settled(self) -> bool:
        """The work is spread evenly, no move is planned, and all standbys are prepared."""
        for worker in self.running:
            if worker.process.poll() is not None:
                sys.exit(f"a worker has exited:\n{worker.log}")
        counts = [len(worker.working()) for worker in self.running]
        if sum(counts) != self.size.partitions or max(counts) - min(counts) > 1:
            return False
        members = self.server.describe(self.name)["members"]
        states = [(u["standby"], u["state"]) for m in members for u in m.get("upcoming", [])]
        standbys = self.size.partitions if STANDBY.keys() <= self.options.settings.keys() else 0
        return states == [(True, "prepared")] * standbys

    def restart_all(self) -> None:
        for _ in range(self.size.workers):
            self.running[0].stop()
            del self.running[0]
            self.start_worker()
            self.settle()

    def kill_one(self) -> None:
        worker = self.running.pop(0)
        self.killed_at[worker] = time.monotonic()
        worker.kill()
        self.settle()

    def changes(self) -> list[tuple[float, int, int]]:
        """In order: the time, the partition, and 1 if work starts or -1 if it ends."""
        found = []
        for worker in self.started:
            for kind, change in (("start", 1), ("end", -1)):
                found += [(float(at), int(number), change) for number, at in worker.events(kind)]
        for worker, at in self.killed_at.items():
            found += [(at, number, -1) for number in worker.working()]
        return sorted(found)


def summarize(changes: list[tuple[float, int, int]], since: float) -> list[str]:
    """The columns from `moves` on."""
    workers: Counter[int] = Counter()
    idle_since: dict[int, float] = {}
    gaps, overlaps = [], 0
    for at, partition, change in changes:
        if change < 0:
            idle_since[partition] = at
        elif workers[partition] > 0:
            overlaps += 1
        elif at > since:
            gaps.append(at - idle_since[partition])
        workers[partition] += change
    gaps.sort()
    times = statistics.median(gaps), gaps[math.ceil(0.99 * len(gaps)) - 1], gaps[-1]
    return [str(len(gaps)), *(f"{t:.3f} s" for t in times), f"{sum(gaps):.1f}", str(overlaps)]


def measure(group: Group, event: Callable[[Group], None]) -> list[str]:
    try:
        for _ in range(group.size.workers):
            group.start_worker()
        group.settle()
        since = time.monotonic()
        event(group)
        return summarize(group.changes(), since)
    finally:
        for worker in group.running:
            worker.kill()


def print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baton", type=Path, help="the server binary")
    parser.add_argument("--workers", type=int, default=6, help="default: 6")
    parser.add_argument("--partitions", type=int, default=60, help="default: 60")
    parser.add_argument("--load", type=float, default=3, help="seconds per partition; default: 3")
    arguments = parser.parse_args()
    if not 2 <= arguments.workers <= arguments.partitions:
        parser.error("there must be at least 2 workers, and a partition for each")
    if not arguments.baton.is_file():
        parser.error(f"{arguments.baton} does not exist")
    os.environ["BATON"] = str(arguments.baton.resolve())
    load = arguments.load
    warm, quick = Options("prepare", True), Options("takeover", False, TAKEOVER)
    standby = Options("prepare, takeover, standby", True, TAKEOVER | STANDBY)
    rows = [
        (f"rolling restart, {load:g} s to load", Group.restart_all, load, warm),
        ("kill -9", Group.kill_one, 0, quick),
        (f"kill -9, {load:g} s to load", Group.kill_one, load, standby),
    ]
    print(f"{arguments.workers} workers, {arguments.partitions} partitions\n")
    print_row(*COLUMNS)
    print_row(*["---"] * len(COLUMNS))
    with tempfile.TemporaryDirectory() as folder, Server(folder, nodes=3) as server:
        for title, event, seconds, new in rows:
            size = Size(arguments.workers, arguments.partitions, seconds)
            for options in (Options(), new):
                print_row(title, options.name, *measure(Group(server, size, options), event))


if __name__ == "__main__":
    main()
