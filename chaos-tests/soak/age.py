"""Puts three nodes with 1 GiB through a year of deployments, then kills and replaces nodes.

Memory and disk use must stay within their bounds and level off, as must the restart time. `cargo
xtask soak age` runs this script with a release build. The Kafka groups need confluent-kafka, and
a broker's address in BATON_KAFKA.
"""

import os
import shutil
import signal
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING

from age_groups import SHORT_SESSION_MS, Group, for_each, pass_month
from age_sweep import SETTLED_SECONDS, Sweep, create_parser, size_mib, stored_mib
from cluster import GATEWAY_PORTS, PATIENCE, Node, reserve_ports
from exhaust import MEMORY_MIB, status_mib

if TYPE_CHECKING:
    from age_kafka import KafkaGroup

PEAK_LIMIT_MIB = 700
MONTHS = range(1, 13)
MIDDLE, LATE = (5, 6, 7), (10, 11, 12)
# Per month. They fill a shard's history budget in the third month if it has a large group, and
# otherwise in the fifth.
LARGE_DEPLOYMENTS, SMALL_DEPLOYMENTS = 5, 10
KAFKA_DEPLOYMENTS = 2
# The late months' median may exceed the middle months' by this factor, plus the figure's noise.
# Linear growth gives a factor of 1.8.
GROWTH_MAX = 1.2
NOISE = {"memory in MiB": 32, "disk use in MiB": 64, "restart time in seconds": 1.5}


class Year:
    def __init__(self, sweep: Sweep) -> None:
        self.sweep, self.nodes = sweep, sweep.cluster.nodes
        sweep.disk_limit_mib = round(8 * sweep.segment_mib + 3.4 * sweep.memory_mib)
        self.large = sweep.add_groups("large", 3, sweep.scaled(10_000), LARGE_DEPLOYMENTS)
        self.small = sweep.add_groups("small", sweep.scaled(240), 200, SMALL_DEPLOYMENTS)
        for group in self.small[::5]:
            group.session_ms = SHORT_SESSION_MS
        # A third go idle, some each month, because their records may pin sled's segments.
        self.last_month = {group: 1 + n % 11 for n, group in enumerate(self.small[::3])}
        self.temporary: list[Group] = []
        self.kafka: list[KafkaGroup] = []
        self.figures: dict[int, dict[str, float]] = {}

    def run(self) -> None:
        sweep = self.sweep
        self.add_kafka_groups()
        sweep.start(*self.nodes)
        with sweep.step("create groups"):
            for_each(sweep.groups, Group.create)
        print("MiB on the largest node, and seconds")
        print("month  memory    peak  state/  snapshots     log  history  restart  duration")
        for month in MONTHS:
            with sweep.step(f"month {month}"):
                self.run_month(month)
            # More load would only exhaust the machine, or wait for the same timeout.
            if sweep.peak_mib > 2 * MEMORY_MIB or month not in self.figures:
                break
        for step in (
            self.check_growth,
            sweep.check_state,
            self.catch_up_under_load,
            self.replace_node,
            self.restart_each_node,
            sweep.wait_until_trimmed,
            self.delete_aged_group,
            self.kill_all_nodes,
            sweep.check_state,
            self.check_group_list,
            self.check_kafka_groups,
            sweep.check_trimmed_histories,
        ):
            with sweep.step(step.__name__.replace("_", " ")):
                step()

    def add_kafka_groups(self) -> None:
        if not (upstream := os.environ.get("BATON_KAFKA")):
            print("SKIPPED: the Kafka groups need a broker's address in BATON_KAFKA")
            self.sweep.check(not os.environ.get("BATON_NO_SKIPS"), "nothing is skipped", "Kafka")
            return
        from age_kafka import KafkaGroup, create_topic

        topic, count = create_topic(upstream), self.sweep.scaled(12)
        self.kafka = [KafkaGroup(self.sweep.cluster, topic, n) for n in range(count)]
        for node in self.nodes:
            node.options["kafka"] = f"127.0.0.1:{reserve_ports(GATEWAY_PORTS)[0]}"
            node.options |= {"upstream": upstream, "group-initial-rebalance-delay-ms": "0"}
        self.advertise_kafka_ports()

    def advertise_kafka_ports(self) -> None:
        for node in self.nodes if self.kafka else []:
            addresses = (f"{each.number}={each.options['kafka']}" for each in self.nodes)
            node.options["kafka-advertise"] = ",".join(addresses)

    def list_active_groups(self, month: int) -> list[Group]:
        return [group for group in self.sweep.groups if month <= self.last_month.get(group, month)]

    def run_month(self, month: int) -> None:
        sweep, began = self.sweep, time.monotonic()
        for_each(self.temporary, Group.delete)
        sweep.groups = [group for group in sweep.groups if group not in self.temporary]
        self.temporary = sweep.add_groups(f"job-{month}", sweep.scaled(20), 100, deployments=3)
        for_each(self.temporary, Group.create)
        with ThreadPoolExecutor(1) as pool:
            kafka = pool.submit(self.deploy_kafka_groups)
            pass_month(self.list_active_groups(month))
            kafka.result()

        memory = max(status_mib(node, "VmRSS") for node in self.nodes)
        stored = max(map(stored_mib, self.nodes))
        state, snapshots, log = (
            max(size_mib(node.data / name) for node in self.nodes)
            for name in ("state", "snapshots", "wal")
        )
        history = next((int(v) >> 20 for v in self.nodes[0].metric("baton_history_bytes")), "-")
        # The other nodes run all year, because a restart frees memory and shrinks state/.
        sweep.stop(self.nodes[2])
        restart = sweep.start(self.nodes[2])
        self.figures[month] = dict(zip(NOISE, (memory, stored, restart), strict=True))
        print(
            f"{month:5}{memory:8}{sweep.peak_mib:8}{state:8}{snapshots:11}{log:8}{history:>9}"
            f"{restart:9.1f}{time.monotonic() - began:10.0f}",
            flush=True,
        )

    def deploy_kafka_groups(self) -> None:
        for _ in range(KAFKA_DEPLOYMENTS):
            for_each(self.kafka, lambda group: group.deploy())

    def check_growth(self) -> None:
        assert len(self.figures) == len(MONTHS), f"only {len(self.figures)} months were completed"
        for name, noise in NOISE.items() if self.sweep.fills_budget else []:
            middle, late = (
                statistics.median(self.figures[month][name] for month in months)
                for months in (MIDDLE, LATE)
            )
            detail = f"from {middle:.1f} to {late:.1f}"
            self.sweep.check(late <= middle * GROWTH_MAX + noise, f"{name} levels off", detail)

    @contextmanager
    def under_load(self, what: str) -> Iterator[None]:
        """Deploys the busy groups until the block has finished and the cluster is healthy."""
        began, done = time.monotonic(), threading.Event()
        busy = [g for g in self.list_active_groups(MONTHS[-1]) if g not in self.sweep.quiet]

        def deploy() -> None:
            while not done.is_set():
                for_each(busy, Group.deploy)

        pool = ThreadPoolExecutor(1)
        load = pool.submit(deploy)
        try:
            yield
            self.sweep.wait_until_healthy()
            self.report(f"{what} under load", time.monotonic() - began)
        finally:
            done.set()
            pool.shutdown(wait=False)
            load.result(PATIENCE)

    def report(self, what: str, seconds: float) -> None:
        peaks = [status_mib(node, "VmHWM") for node in self.nodes]
        print(f"{what}: {seconds:.1f} s, peaks of {peaks} MiB", flush=True)

    def catch_up_under_load(self) -> None:
        self.sweep.wait_until_healthy()
        self.sweep.stop(self.nodes[1])
        pass_month(self.list_active_groups(MONTHS[-1]))
        with self.under_load("catching up on a month"):
            self.sweep.start(self.nodes[1])

    def replace_node(self) -> None:
        """The new node has the lost node's addresses and an empty directory."""
        lost = self.nodes[2]
        peers = lost.options["peers"].replace(",3=", ",4=")
        new = Node(4, lost.data.with_name("node-4"), lost.options | {"peers": peers, "join": ""})
        new.binary = lost.binary
        with self.under_load("replacing a node"):
            self.sweep.stop(lost)
            shutil.rmtree(lost.data)
            self.nodes[2] = new
            self.advertise_kafka_ports()
            new.start()
            printed = self.sweep.operate(f"node replace 3 {peers.rsplit('=', 1)[1]}")
            assert "node 4 has replaced node 3" in printed, printed

    def restart_each_node(self) -> None:
        with self.under_load("rolling restart"):
            for node in self.nodes:
                self.sweep.wait_until_healthy()
                self.sweep.stop(node, how=signal.SIGTERM)
                self.sweep.start(node)

    def delete_aged_group(self) -> None:
        """A new group takes its name, and must inherit nothing."""
        began, aged = time.monotonic(), self.large[0]
        self.sweep.groups.remove(aged)
        aged.delete()
        successor = Group(self.sweep.client, aged.name, keys=10, deployments=1)
        successor.create()
        self.sweep.groups.append(successor)
        self.sweep.quiet.append(successor)
        # The deletion costs memory when a checkpoint writes it.
        time.sleep(SETTLED_SECONDS)
        self.report("deleting an aged group", time.monotonic() - began)

    def kill_all_nodes(self) -> None:
        self.sweep.stop(*self.nodes)
        self.report("restarting all nodes after a crash", self.sweep.start(*self.nodes))

    def check_group_list(self) -> None:
        listed = self.sweep.client.list_items("/v1/groups")
        expected = {group.name for group in self.sweep.groups} | {g.name for g in self.kafka}
        wrong = expected ^ {item["group"] for item in listed}
        self.sweep.check(not wrong, "exactly the undeleted groups exist", str(sorted(wrong)))

    def check_kafka_groups(self) -> None:
        for group in self.kafka:
            self.sweep.check(group.has_offsets(), "Kafka offsets are intact", group.name)
        self.deploy_kafka_groups()


def main() -> None:
    sweep = Sweep(create_parser(__doc__).parse_args(), PEAK_LIMIT_MIB)
    sweep.run(Year(sweep).run)


if __name__ == "__main__":
    main()
