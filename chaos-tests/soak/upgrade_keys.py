"""A rolling upgrade, its rollback and `baton upgrade finish` lose no lease while keys change.

`cargo xtask soak upgrade-keys` runs this script, with the old server in `LAST_RELEASE`.
"""

import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from cluster import BATON, Cluster, run_cases, wait_until

sys.path.append(str(Path(__file__).resolve().parents[2] / "clients" / "python" / "src"))

import baton_client as baton

GROUP, MEMBERS, KEYS = "documents", 3, 300
# After each step, this many new keys must be granted.
GRANTS_PER_STEP = 30


class Handlers:
    """What the handlers of all members are doing."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.running: dict[str, str | None] = {}
        self.started: set[str] = set()
        self.faults: list[str] = []

    def work(self, guard: baton.Guard) -> None:
        key = str(guard.key)
        with self.lock:
            if key in self.running:
                self.faults.append(f"{key} has two owners")
            self.running[key] = guard.value
            self.started.add(key)
        try:
            while guard.wait(1):
                pass
            guard.check()
        except baton.Lost:
            self.faults.append(f"the lease on {key} was lost")
        with self.lock:
            self.running.pop(key, None)

    def wait_for_grants(self, step: str) -> None:
        goal = len(self.started) + GRANTS_PER_STEP
        wait_until(f"new keys are granted after {step}", lambda: len(self.started) >= goal)
        assert not self.faults, f"after {step}: {self.faults[:5]}"
        print(f"{step}: {len(self.started)} keys have started", flush=True)


def change_keys(keys: baton.Keys, stop: threading.Event) -> dict[str, str | None]:
    """Adds a key, removes one and changes a value, again and again. Returns the last values."""
    values: dict[str, str | None] = {f"doc-{n}": None for n in range(KEYS)}
    keys.add(list(values))
    number = KEYS
    while not stop.wait(0.05):
        new, old, changed = (f"doc-{number - age}" for age in (0, KEYS, KEYS // 2))
        keys.add(new)
        keys.remove(old)
        keys.add(changed, value=str(number))
        del values[old]
        values |= {new: None, changed: str(number)}
        number += 1
    return values


def roll(cluster: Cluster, binary: str, step: str, handlers: Handlers) -> None:
    for node in cluster.nodes:
        node.end()
        node.binary = binary
        node.start()
        cluster.wait_until_ready()
        handlers.wait_for_grants(f"the {step} of node {node.number}")


def read_level(cluster: Cluster) -> int:
    return int(json.loads(cluster.nodes[0].call("/v1/cluster"))["feature_level"])


def upgrade(folder: Path) -> None:
    cluster, handlers, old = Cluster(folder), Handlers(), os.environ["LAST_RELEASE"]
    for node in cluster.nodes:
        node.binary = old
    servers, stop = cluster.start().servers, threading.Event()
    with ExitStack() as stack:
        for _ in range(MEMBERS):
            stack.enter_context(
                baton.Member(handlers.work, group=GROUP, keys=True, servers=servers)
            )
        changer = stack.enter_context(ThreadPoolExecutor())
        stack.callback(stop.set)
        changes = changer.submit(change_keys, baton.Keys(GROUP, servers=servers), stop)
        handlers.wait_for_grants("the start")
        old_level = read_level(cluster)
        for binary, step in [(BATON, "upgrade"), (old, "rollback"), (BATON, "second upgrade")]:
            roll(cluster, binary, step, handlers)
        assert read_level(cluster) == old_level, "the upgrade has finished by itself"
        print(cluster.run("baton upgrade finish"), end="")
        wait_until("the feature level rises", lambda: read_level(cluster) > old_level)
        handlers.wait_for_grants("the finish")
        roll(cluster, BATON, "restart", handlers)
        stop.set()
        values = changes.result()
        wait_until("every key runs with its value", lambda: handlers.running == values)
        assert not handlers.faults, handlers.faults[:5]


run_cases({"upgrade": upgrade})
