"""Overloads nodes that have twice the CPU time that their workers need. Needs root.

`cargo xtask soak overload` runs all cases, `python overload.py CASE ...` some. BATON names a
release build. Each case but `pools` has a flood of commits, a shortage of CPU time, a restart of
all nodes and a start of all workers at once. No key may ever have two owners.
"""

import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster import GATEWAY_PORTS, Cluster, Skipped, reserve_ports, run_cases, wait_until
from cpu_limit import CpuLimit, cpu_limit, cpu_seconds
from overload_fleet import Fleet
from readers_kafka import broker

MARGIN = 2
GROUP_SIZE = 10
# Every worker must work this soon after a trigger, and then keep working for STEADY_SECONDS.
RECOVERY_SECONDS = 30
STEADY_SECONDS = 15
SHORTAGE_SECONDS = 12
# Longer than a lease.
DOWNTIME_SECONDS = 15
# Every flooding group must commit in each of these periods, except in the first. Its writers then
# wait for connections, which belong to no group.
FLOOD_PERIODS, FLOOD_PERIOD_SECONDS = 3, 10


@dataclass
class Workers:
    """A program that runs a fleet."""

    command: list[str]
    environment: dict[str, str]
    count: int
    upstream: str | None = None
    processes: int = 1

    def groups(self, name: str) -> list[str]:
        """The group of each member. Every fifth group never commits."""
        numbers = (member // GROUP_SIZE for member in range(self.count))
        return [f"{'writer' if number % 5 else 'quiet'}-{name}-{number}" for number in numbers]


def new_cluster(folder: Path, has_tls: bool, upstream: str | None) -> Cluster:
    cluster = Cluster(folder, {"wal-segment-mib": "16"})
    if has_tls:
        cluster.run("baton certificate ca && baton certificate node 127.0.0.1")
        cluster.variables["BATON_CA"] = str(folder / "ca.pem")
        files = {"tls-ca": "ca.pem", "tls-cert": "127.0.0.1.pem", "tls-key": "127.0.0.1.key"}
        for node in cluster.nodes:
            node.options |= {option: str(folder / file) for option, file in files.items()}
    if upstream:
        addresses = {node: f"127.0.0.1:{reserve_ports(GATEWAY_PORTS)[0]}" for node in cluster.nodes}
        advertised = ",".join(f"{node.number}={address}" for node, address in addresses.items())
        for node, address in addresses.items():
            node.options |= {"kafka": address, "upstream": upstream, "kafka-advertise": advertised}
        cluster.variables["BOOTSTRAP"] = ",".join(addresses.values())
    return cluster


class Trial:
    def __init__(self, cluster: Cluster, limits: list[CpuLimit], workers: Workers) -> None:
        self.cluster, self.limits, self.workers = cluster, limits, workers
        # The CPU time that the busiest node needs, in cores.
        self.need = 0.0

    def run(self) -> None:
        if not self.workers.upstream:
            for group in {*self.workers.groups("first"), *self.workers.groups("second")}:
                self.add_keys(group)
        with self.start_fleet("first") as fleet:
            wait_until("all workers work", lambda: fleet.working() == self.workers.count)
            self.measure_need()
            self.set_limits(MARGIN)
            self.flood(fleet)
            self.shortage(fleet)
            self.restart(fleet)
        with self.start_fleet("second") as fleet:
            self.expect_recovery("the start of all workers", fleet)

    def add_keys(self, group: str) -> None:
        keys = {"keys": [f"k{number}" for number in range(GROUP_SIZE)]}
        put = partial(self.cluster.nodes[0].call, f"/v1/groups/{group}/keys", "PUT", keys)
        wait_until(f"{group} has keys", lambda: '"added"' in put())

    def start_fleet(self, name: str) -> Fleet:
        workers, cluster = self.workers, self.cluster
        environment = workers.environment | cluster.variables | {"BATON_SERVERS": cluster.servers}
        groups = [workers.groups(name)[n :: workers.processes] for n in range(workers.processes)]
        return Fleet(workers.command, environment, groups, cluster.folder / name)

    def measure_need(self, seconds: int = 8) -> None:
        time.sleep(seconds)
        shed = self.count_shed()
        before = {node: cpu_seconds(node) for node in self.cluster.nodes}
        time.sleep(seconds)
        self.need = max(cpu_seconds(node) - used for node, used in before.items()) / seconds
        print(f"{self.workers.count} workers need {self.need:.1%} of a core", flush=True)
        assert self.count_shed() == shed, "a cluster with enough CPU time has refused work"

    def set_limits(self, margin: float) -> None:
        for limit in self.limits:
            limit.set(margin * self.need)

    def count_shed(self) -> int:
        return round(sum(sum(node.metric("baton_shed_total")) for node in self.cluster.nodes))

    def count_hand_overs(self) -> int:
        logs = (node.log.read_text() for node in self.cluster.nodes)
        return sum(log.count("hands over a leadership") for log in logs)

    def flood(self, fleet: Fleet) -> None:
        starts, hand_overs = fleet.starts(), self.count_hand_overs()
        writers = {group for group in fleet.groups if group.startswith("writer")}
        fleet.flood_file.touch()
        for period in range(FLOOD_PERIODS):
            before = fleet.commits()
            time.sleep(FLOOD_PERIOD_SECONDS)
            commits = fleet.commits() - before
            least = min(commits[group] for group in writers)
            print(f"{commits.total()} commits, at least {least} in each group", flush=True)
            assert commits and (least > 0 or period == 0), "a group has not committed"
        fleet.flood_file.unlink()
        self.expect_recovery("the flood", fleet)
        assert not (lost := fleet.starts() - starts), f"the flood has cost leases: {dict(lost)}"
        assert self.count_hand_overs() == hand_overs, "the flood has moved a leader"

    def shortage(self, fleet: Fleet) -> None:
        hand_overs = self.count_hand_overs()
        self.set_limits(0.5)
        time.sleep(SHORTAGE_SECONDS)
        self.set_limits(MARGIN)
        self.expect_recovery("the shortage", fleet)
        assert self.count_hand_overs() == hand_overs, "the shortage has moved a leader"

    def restart(self, fleet: Fleet) -> None:
        for node in self.cluster.nodes:
            node.end(signal.SIGKILL)
        time.sleep(DOWNTIME_SECONDS)
        for node in self.cluster.nodes:
            node.start()
        self.expect_recovery("the restart", fleet)

    def expect_recovery(self, trigger: str, fleet: Fleet) -> None:
        ended = disturbed = time.monotonic()
        starts = fleet.starts()
        while time.monotonic() < disturbed + STEADY_SECONDS:
            time.sleep(0.5)
            working, earlier_starts, starts = fleet.working(), starts, fleet.starts()
            if working < self.workers.count or starts != earlier_starts:
                disturbed = time.monotonic()
            assert disturbed <= ended + RECOVERY_SECONDS, (
                f"{working} of {self.workers.count} work {disturbed - ended:.0f} s after {trigger}"
            )
        print(
            f"all work {disturbed - ended:.0f} s after {trigger}; so far {starts.total()} starts, "
            f"{self.count_shed()} refusals, {self.count_hand_overs()} hand-overs",
            flush=True,
        )


def run_trial(folder: Path, workers: Workers, has_tls: bool) -> None:
    cluster = new_cluster(folder, has_tls, workers.upstream)
    with ExitStack() as stack:
        limits = [stack.enter_context(cpu_limit(node)) for node in cluster.nodes]
        Trial(cluster.start(), limits, workers).run()


def install(package: str, file: str | None, count: int, folder: Path) -> Workers:
    """`file` is the program in the installed package, unless its command suffices."""
    import libraries

    installers = libraries.INSTALLERS | {"rust": partial(libraries.install_rust, "fleet")}
    place = folder.with_name(f"{folder.name}-package")
    place.mkdir()
    try:
        installed = installers[package](place)
    except libraries.Unavailable as reason:
        raise Skipped(str(reason)) from reason
    command = [*installed.command, *([str(place / file)] if file else []), "fleet"]
    # Hundreds of Python's threads in one process would starve each other.
    processes = count // GROUP_SIZE if package == "python" else 1
    return Workers(command, installed.environment, count, processes=processes)


def with_library(package: str, file: str | None, count: int, has_tls: bool, folder: Path) -> None:
    run_trial(folder, install(package, file, count, folder), has_tls)


def with_pools(folder: Path) -> None:
    """1,000 workers start at once, each with its own pool of 100 keys. No CPU limit applies."""
    workers, cluster = install("go", "worker", 1_000, folder), new_cluster(folder, False, None)
    keys = [{"key": f"k{n}", "pool": f"pool-{n % workers.count}"} for n in range(100_000)]
    cluster.start().nodes[0].call("/v1/groups/pools/keys", "PUT", {"keys": keys}, 60)
    environment = workers.environment | {"BATON_SERVERS": cluster.servers, "POOLS": "1"}
    with Fleet(workers.command, environment, [["pools"] * workers.count], folder / "all") as fleet:
        began = time.monotonic()
        wait_until("all keys have started", lambda: fleet.starts().total() >= len(keys))
        took = time.monotonic() - began
        time.sleep(STEADY_SECONDS)
        print(f"{fleet.starts().total()} starts; the first {len(keys)} took {took:.0f} s")
        assert took < RECOVERY_SECONDS and fleet.starts().total() == len(keys)


def with_kafka(has_tls: bool, folder: Path) -> None:
    from confluent_kafka.admin import AdminClient
    from confluent_kafka.cimpl import NewTopic

    command = [sys.executable, "-u", str(Path(__file__).with_name("overload_consumers.py"))]
    with broker(folder.parent) as upstream:
        admin = AdminClient({"bootstrap.servers": upstream})
        admin.create_topics([NewTopic("fleet", GROUP_SIZE, 1)])["fleet"].result()
        run_trial(folder, Workers(command, {}, 100, upstream), has_tls)


CASES: dict[str, Callable[[Path], None]] = {
    "go-tls": partial(with_library, "go", "worker", 600, True),
    "go": partial(with_library, "go", "worker", 600, False),
    "rust-tls": partial(with_library, "rust", None, 600, True),
    "java-tls": partial(with_library, "java", "Worker.jar", 300, True),
    "python-tls": partial(with_library, "python", "fleet.py", 100, True),
    "node-tls": partial(with_library, "node", "fleet.mjs", 100, True),
    "kafka-tls": partial(with_kafka, True),
    "pools": with_pools,
}

if __name__ == "__main__":
    run_cases(CASES)
