"""The share of time for which healthy keys are worked on during an outage, and beside a poison key.

Starts three nodes and real Python workers. In the outage, the store that `prepare` reads is down
while a worker joins and a key is added. The poison key kills its worker after 1 s until Baton
suspends it, and workers restart with Kubernetes' delays. Exits with 1 if a share during the outage
or the suspension is below 99 %.
"""

import argparse
import math
import os
import secrets
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

from testkit import wait_until  # noqa: E402

from cluster import Server  # noqa: E402
from processes import Process  # noqa: E402

GOAL = 0.99
WAIT_SECONDS = 300
OUTAGE_SECONDS = 45
# The first automatic suspension lasts a minute.
SUSPENSION_SECONDS = 55
SUSPEND = {"consumer.suspend.after.crashes": 4}
TAKEOVER = {"consumer.takeover.timeout.ms": 250}
COLUMNS = (
    "event",
    "period",
    "length",
    "healthy keys worked on",
    "crashes",
    "innocent keys suspended",
)


class Group:
    """Worker processes in a group of their own, which are restarted when they crash."""

    def __init__(self, server: Server, keys: int, settings: dict[str, int]) -> None:
        self.server = server
        self.name = f"tenants-{secrets.token_hex(4)}"
        self.keys = [f"tenant-{number}" for number in range(keys)]
        self.poison_key = self.keys[keys // 3]
        self.faults = server.folder / self.name
        self.running: list[Process] = []
        self.started: list[Process] = []
        self.restarts: Counter[int] = Counter()
        self.ever_suspended: set[str] = set()
        self.faults.mkdir()
        server.set_keys(self.name, self.keys)
        if settings:
            server.configure(self.name, settings)

    def close(self) -> None:
        for worker in self.running:
            if worker.process.poll() is None:
                worker.kill()

    def add_workers(self, count: int) -> None:
        for _ in range(count):
            self.running.append(self._start_worker())

    def _start_worker(self) -> Process:
        program = ROOT / "bench" / "bad_tenants_worker.py"
        command = [sys.executable, program, self.name, self.faults, self.poison_key]
        folder = self.server.folder / f"{self.name}-{len(self.started)}"
        environment = {
            "BATON_SERVERS": self.server.addresses,
            "PYTHONPATH": ROOT / "clients" / "python" / "src",
        }
        self.started.append(Process(command, folder, environment))
        return self.started[-1]

    def settle(self) -> None:
        wait_until(self._is_balanced, WAIT_SECONDS, "an even assignment")
        time.sleep(1)

    def _is_balanced(self) -> bool:
        self._restart_crashed()
        counts = [len(worker.working()) for worker in self.running]
        return sum(counts) == len(self.keys) and max(counts) - min(counts) <= 1

    def _restart_crashed(self) -> None:
        for slot, worker in enumerate(self.running):
            if worker.process.poll() is None:
                continue
            if not worker.events("crash"):
                sys.exit(f"a worker has exited:\n{worker.log}")
            delay = min(5 << self.restarts[slot], 300) if self.restarts[slot] else 0
            if time.monotonic() >= crash_time(worker) + delay:
                self.restarts[slot] += 1
                self.running[slot] = self._start_worker()

    def supervise(self) -> bool:
        """Restarts workers. Returns whether the poison key is suspended, other than in a trial."""
        self._restart_crashed()
        suspended = self.server.describe(self.name).get("health", {}).get("suspended", [])
        self.ever_suspended.update(item["key"] for item in suspended)
        return any(item["key"] == self.poison_key and not item["trial"] for item in suspended)

    def run_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.supervise()
            time.sleep(0.2)

    def report(self, event: str, period: str, healthy: set[str], since: float) -> float:
        """Prints a row for the time from `since` until now, and returns the share."""
        now = time.monotonic()
        worked = sum(
            max(min(end, now) - max(start, since), 0)
            for worker in self.started
            for key, start, end in work_periods(worker)
            if key in healthy
        )
        share = worked / len(healthy) / (now - since)
        crashes = sum(since <= crash_time(worker) <= now for worker in self.started)
        innocent = len(self.ever_suspended & healthy)
        self.ever_suspended.clear()
        print_row(event, period, f"{now - since:.0f} s", f"{100 * share:.2f} %", crashes, innocent)
        return share


def crash_time(worker: Process) -> float:
    return min((float(at) for _, _, at in worker.events("crash")), default=math.inf)


def work_periods(worker: Process) -> Iterator[tuple[str, float, float]]:
    started: dict[str, float] = {}
    for kind, _, key, at in map(str.split, worker.output.splitlines()):
        if kind == "start":
            started[key] = float(at)
        elif kind == "end":
            yield key, started.pop(key), float(at)
    end = crash_time(worker)
    yield from ((key, start, end) for key, start in started.items())


def measure_outage(group: Group, event: str) -> float:
    healthy, since = set(group.keys), time.monotonic()
    (group.faults / "outage").touch()
    group.add_workers(1)
    group.run_for(OUTAGE_SECONDS / 3)
    group.keys.append("new-tenant")
    group.server.set_keys(group.name, group.keys)
    group.run_for(OUTAGE_SECONDS * 2 / 3)
    share = group.report(event, "while the store is down", healthy, since)
    since = time.monotonic()
    (group.faults / "outage").unlink()
    group.settle()
    group.report(event, "until the group is balanced", healthy, since)
    return share


def measure_poison(group: Group, event: str) -> float:
    healthy, since = set(group.keys) - {group.poison_key}, time.monotonic()
    (group.faults / "poison").touch()
    wait_until(group.supervise, WAIT_SECONDS, "the suspension of the poison key")
    group.report(event, "until it is isolated", healthy, since)
    since = time.monotonic()
    group.run_for(SUSPENSION_SECONDS)
    return group.report(event, "while it is suspended", healthy, since)


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baton", type=Path, help="the server binary")
    parser.add_argument("--workers", type=int, default=6, help="default: 6")
    parser.add_argument("--keys", type=int, default=120, help="default: 120")
    arguments = parser.parse_args()
    if not 2 <= arguments.workers <= arguments.keys:
        parser.error("there must be at least 2 workers, and a key for each")
    if not arguments.baton.is_file():
        parser.error(f"{arguments.baton} does not exist")
    os.environ["BATON"] = str(arguments.baton.resolve())
    rows = [
        ("poison key", measure_poison, SUSPEND),
        ("poison key, quick takeover", measure_poison, SUSPEND | TAKEOVER),
        ("outage", measure_outage, {}),
    ]
    print(f"{arguments.workers} workers, {arguments.keys} keys\n")
    print_row(*COLUMNS)
    print_row(*["---"] * len(COLUMNS))
    shares = []
    with tempfile.TemporaryDirectory() as folder, Server(folder, nodes=3) as server:
        for event, measure, settings in rows:
            with closing(Group(server, arguments.keys, settings)) as group:
                group.add_workers(arguments.workers)
                group.settle()
                shares.append(measure(group, event))
    if min(shares) < GOAL:
        sys.exit(f"healthy keys were worked on for less than {100 * GOAL:g} % of the time")


if __name__ == "__main__":
    main()
