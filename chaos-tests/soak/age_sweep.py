"""The options, measurements and checks of age.py."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from age_groups import Client, Group, History, for_each
from cluster import BATON, Cluster, Node, deadline, wait_until
from exhaust import MEMORY_MIB, peak_mib

# A node needs at least 256 MiB, so the budgets do not shrink below this scale.
PROPORTIONAL_SCALE_MIN = 0.25
SEGMENT_MIB = 64
RECORDS_MAX = 1_000
# Their names put two quiet groups into each of the eight shards.
QUIET_GROUPS = 16
STEP_SECONDS = 600
SETTLED_SECONDS = 5


def find_binary(name: str) -> str:
    if path := shutil.which(name):
        return os.path.abspath(path)
    raise argparse.ArgumentTypeError(f"{name} is not an executable file")


def parse_scale(text: str) -> float:
    if 0 < float(text) <= 1:
        return float(text)
    raise argparse.ArgumentTypeError("must be above 0 and at most 1")


def create_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--baton", type=find_binary, default=BATON, help="the binary to test")
    scale = (
        f"shrinks the load and the nodes' memory by this factor; below {PROPORTIONAL_SCALE_MIN}, "
        "the history fits its budget, and trimming and growth are not checked"
    )
    parser.add_argument("--scale", type=parse_scale, default=1.0, help=scale)
    parser.add_argument("--keep", action="store_true", help="keep the data directories")
    return parser


def size_mib(*folders: Path) -> int:
    """Allocated space, as `du` counts it."""
    blocks = 0
    for parent, _, names in (entry for folder in folders for entry in os.walk(folder)):
        for name in names:
            with suppress(FileNotFoundError):
                blocks += Path(parent, name).stat().st_blocks
    return blocks * 512 >> 20


def stored_mib(node: Node) -> int:
    return size_mib(node.data / "state", node.data / "snapshots")


class Sweep:
    """A cluster, its groups, and the checks that have failed so far."""

    def __init__(self, arguments: argparse.Namespace, peak_limit_mib: int) -> None:
        self.baton: str = arguments.baton
        self.scale: float = arguments.scale
        self.keeps_data: bool = arguments.keep
        self.fills_budget = self.scale >= PROPORTIONAL_SCALE_MIN
        self.node_scale = max(self.scale, PROPORTIONAL_SCALE_MIN)
        self.memory_mib = round(MEMORY_MIB * self.node_scale)
        self.segment_mib = round(SEGMENT_MIB * self.node_scale)
        self.peak_limit_mib = peak_limit_mib
        self.disk_limit_mib: int | None = None
        options = {"memory-mib": str(self.memory_mib), "wal-segment-mib": str(self.segment_mib)}
        self.cluster = Cluster(Path(tempfile.mkdtemp(prefix="baton-age-")) / "cluster", options)
        for node in self.cluster.nodes:
            node.binary = self.baton
        self.client = Client(self.cluster)
        self.groups: list[Group] = []
        self.quiet = self.add_groups("quiet", QUIET_GROUPS, keys=10, deployments=1)
        self.peak_mib = self.disk_peak_mib = 0
        # For each violated rule, the details of every violation.
        self._failures: dict[str, list[str]] = {}
        self._step = "start"
        self._lock = threading.RLock()

    def scaled(self, count: int, minimum: int = 2) -> int:
        return max(minimum, round(count * self.scale))

    def add_groups(self, prefix: str, count: int, keys: int, deployments: int) -> list[Group]:
        deployments = max(1, round(deployments * self.scale / self.node_scale))
        added = [Group(self.client, f"{prefix}-{n}", keys, deployments) for n in range(count)]
        self.groups += added
        return added

    def check(self, holds: object, rule: str, detail: str) -> None:
        if not holds:
            with self._lock:
                if rule not in self._failures:
                    print(f"FAILED: {rule} ({detail})", flush=True)
                self._failures.setdefault(rule, []).append(f"{self._step}: {detail}")

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """An error fails the step, and the run continues with the next one."""
        self._step = name
        try:
            with deadline(name, STEP_SECONDS):
                yield
        except Exception as error:
            if not isinstance(error, AssertionError):
                traceback.print_exc()
            self.check(False, f"the step '{name}' completes", repr(error))
        for node in self.cluster.nodes:
            status = node.process.poll() if node.process else None
            self.check(status is None, "no node exits", f"node {node.number}, status {status}")
            if node.process is None or status is not None:
                self.start(node)

    def run(self, steps: Callable[[], None]) -> None:
        """Runs the steps while it samples memory and disk, then exits with all failures."""
        began, done = time.monotonic(), threading.Event()

        def watch() -> None:
            while not done.wait(0.5):
                self._sample()

        signal.signal(signal.SIGTERM, signal.default_int_handler)
        threading.Thread(target=watch, daemon=True).start()
        try:
            steps()
        except AssertionError as error:
            self.check(False, "the run completes", str(error))
        finally:
            done.set()
            self.stop(*self.cluster.nodes)
            for node in [] if self.keeps_data else self.cluster.nodes:
                shutil.rmtree(node.data, ignore_errors=True)
        peaks = f"{self.peak_mib} MiB of memory and {self.disk_peak_mib} MiB of disk"
        print(f"\n{time.monotonic() - began:.0f} s; a node used at most {peaks}")
        for rule, details in self._failures.items():
            more = f"; {len(details)} times, last in {details[-1]}" if details[1:] else ""
            print(f"FAILED: {rule} ({details[0]}{more})")
        if self._failures or self.keeps_data:
            print(f"the logs are in {self.cluster.folder}")
        else:
            shutil.rmtree(self.cluster.folder.parent)
        sys.exit(1 if self._failures else 0)

    def _sample(self) -> None:
        """The limits apply only to nodes that run the binary under test."""
        with self._lock:
            for node in (node for node in self.cluster.nodes if node.binary == self.baton):
                # These errors mean that the process has exited.
                with suppress(AssertionError, OSError, IndexError):
                    if (peak := peak_mib(node)) > self.peak_mib:
                        self.peak_mib = peak
                        self.check_below("memory", node, peak, self.peak_limit_mib)
                if (size := size_mib(node.data)) > self.disk_peak_mib:
                    self.disk_peak_mib = size
                    if self.disk_limit_mib:
                        self.check_below("a data directory", node, size, self.disk_limit_mib)

    def check_below(self, what: str, node: Node, mib: int, limit: int) -> None:
        self.check(mib < limit, f"{what} is below {limit} MiB", f"node {node.number} has {mib}")

    def stop(self, *nodes: Node, how: signal.Signals = signal.SIGKILL) -> None:
        self._sample()
        for node in nodes:
            node.end(how)

    def start(self, *nodes: Node) -> float:
        """Returns the seconds until the nodes are ready."""

        def is_ready(node: Node) -> bool:
            assert node.process and node.process.poll() is None, f"node {node.number} has exited"
            return node.is_ready()

        began = time.monotonic()
        for node in nodes:
            node.start()
        wait_until("the started nodes are ready", lambda: all(map(is_ready, nodes)))
        return time.monotonic() - began

    def operate(self, command: str) -> str:
        return self.cluster.run(f"'{self.baton}' {command}")

    def wait_until_healthy(self) -> None:
        wait_until("a node can fail", lambda: "can fail: yes" in self.operate("cluster"))

    def check_state(self) -> None:
        def check_group(group: Group) -> None:
            self.check(group.read_keys() == sorted(group.keys), "keys are intact", group.name)
            self.check(group.read_offsets() == group.offsets, "offsets are intact", group.name)

        for_each(self.groups, check_group)

    def check_history(self, group: Group) -> History:
        """Compares the history with the workers that the group has had."""
        records, truncated = history = group.read_history()
        has_start, name = group.has_first_record(history), group.name
        self.check(has_start or truncated, "a trimmed history says `truncated`", name)
        joined = list(dict.fromkeys(r.member for r in records if r.kind == "joined"))
        newest = group.members if has_start else group.members[len(group.members) - len(joined) :]
        self.check(records and joined == newest, "a history loses only its oldest records", name)
        is_marked = all(r.lists or r.incomplete for r in records if r.kind == "moved")
        self.check(is_marked, "a record without its moves says `incomplete`", name)
        if group in self.quiet:
            is_whole = has_start and not truncated and not any(r.incomplete for r in records)
            self.check(is_whole, "a quiet group keeps its whole history", name)
        return history

    def check_trimmed_histories(self) -> None:
        histories = map(self.check_history, self.groups)
        count = sum(truncated and len(records) < RECORDS_MAX for records, truncated in histories)
        print(f"{count} of {len(self.groups)} histories are trimmed", flush=True)
        self.check(count or not self.fills_budget, "the budget trims histories", "none is trimmed")

    def wait_until_trimmed(self) -> None:
        """A node's total can fit while one shard is still trimming, so it must also be steady."""

        def read_gauge(name: str) -> list[float]:
            values = [value for node in self.cluster.nodes for value in node.metric(name)]
            assert len(values) == len(self.cluster.nodes), f"a node does not report {name}"
            return [round(value / 2**20, 1) for value in values]

        budget = min(read_gauge("baton_history_budget_bytes"))
        sizes, changed_at = read_gauge("baton_history_bytes"), time.monotonic()

        def has_settled() -> bool:
            nonlocal sizes, changed_at
            if (current := read_gauge("baton_history_bytes")) != sizes:
                sizes, changed_at = current, time.monotonic()
            return max(sizes) <= budget and time.monotonic() - changed_at > SETTLED_SECONDS

        try:
            wait_until("the history fits its budget", has_settled)
        finally:
            print(f"history: {sizes} MiB, budget: {budget} MiB", flush=True)
        self.check(abs(budget - self.memory_mib / 8) < 1, "the budget is memory/8", f"{budget} MiB")
        is_used = min(sizes) > budget / 3 or not self.fills_budget
        self.check(is_used, "trimming leaves at least a third of the budget", f"{sizes} MiB")
