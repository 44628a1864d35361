"""Causes the failures of docs/operations/runbook.md, and repairs them with its commands.

`cargo xtask soak runbook` runs all drills, `python3 drill.py WORD ...` those whose section has one
of the words in its name. Full disks need the permission to mount, an overload root, wrong clocks
libfaketime, and the drill with Kafka the built `baton-kafka-clients` and Java.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "soak"))

import credentials
import process
import recovery
import resources
import tenants
from cluster import (
    BATON,
    GATEWAY_PORTS,
    PROGRAMS,
    ROOT,
    Cluster,
    Node,
    Skipped,
    accepts,
    deadline,
    reserve_port,
    reserve_ports,
    wait_until,
)
from page import SECTIONS, Operator

Drill = Callable[[Operator], None]
DRILLS: dict[str, tuple[str, Drill]] = credentials.DRILLS | process.DRILLS | resources.DRILLS
DRILLS |= tenants.DRILLS
DRILLS |= {section: ("new", function) for section, function in recovery.DRILLS.items()}
# No correct version causes these.
LEFT_OUT = {"BatonShardStopped", "BatonGroupQuarantined"}
FAKETIME = sorted(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))
# A part of the response to a successful commit.
STORED = '"results"'
KAFKA = PROGRAMS / "baton-kafka-clients"


def drill(section: str, kind: str = "plain") -> Callable[[Drill], Drill]:
    """Registers the drill of a section. Drills with the same kind of cluster share one, so each has
    to repair it."""

    def register(function: Drill) -> Drill:
        DRILLS[section] = (kind, function)
        return function

    return register


def shifted_clock(days: int) -> dict[str, str]:
    """The environment of a process whose wall clock is wrong."""
    library = os.environ.get("BATON_FAKETIME") or next(map(str, FAKETIME), None)
    if library is None:
        raise Skipped("a wrong clock needs the package libfaketime")
    only_wall_clock = {"FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    return {"LD_PRELOAD": library, "FAKETIME": f"{days:+}d", **only_wall_clock}


@drill("BatonNodeDown")
def node_down(operator: Operator) -> None:
    node = operator.cluster.nodes[2]
    node.end(signal.SIGKILL)
    operator.run("baton cluster", "DEAD")
    operator.instead_of("journalctl -u baton --lines 20", node.log.read_text)
    operator.instead_of("systemctl start baton", node.start)
    operator.cluster.wait_until_ready()
    wait_until(
        "another node can fail", lambda: "can fail: yes" in operator.cluster.run("baton cluster")
    )


@drill("BatonNoQuorum")
def no_quorum(operator: Operator) -> None:
    first, *lost = operator.cluster.nodes
    for node in lost:
        node.end(signal.SIGKILL)
    wait_until("the alert", lambda: 0 in first.metric("baton_raft_has_quorum"))
    operator.run("baton health", "Start the dead nodes (2, 3)")
    operator.instead_of("systemctl start baton", lost[0].start)
    wait_until("one repaired node is enough", first.is_ready)
    assert "billing" in operator.cluster.run("baton group list")
    lost[1].start()


@drill("BatonClusterDown")
def cluster_down(operator: Operator) -> None:
    for node in operator.cluster.nodes:
        node.end(signal.SIGKILL)
    operator.run("baton health", "NOT healthy: 0 of")
    operator.instead_of("systemctl start baton", operator.cluster.start)
    operator.run("baton health", "healthy: 3 of 3")


@drill("BatonNodeNotReady")
def not_ready(operator: Operator) -> None:
    node = operator.cluster.nodes[1]
    operator.cluster.run("baton node drain 2")
    wait_until("the alert", lambda: node.metric("baton_ready") == [0])
    operator.run("baton health", "draining")
    operator.run("baton node drain NODE --cancel", "can lead shards again", NODE="2")


@drill("BatonPartitionsUnowned")
def unowned(operator: Operator) -> None:
    cluster = operator.cluster
    worker = cluster.worker("hangs")
    cluster.wait_for_members(2)
    worker.send_signal(signal.SIGSTOP)
    name = "baton_group_unowned_partitions"
    wait_until("the alert", lambda: any(sum(node.metric(name)) for node in cluster.nodes))
    operator.run("baton group why GROUP", "has stopped sending heartbeats", GROUP="billing")
    worker.kill()
    cluster.wait_for_members(1)

    # A member that joined and never says that it stopped.
    first = {"incarnation": "1" * 32, "member_epoch": 0, "subscribed_topics": ["orders"]}
    cluster.nodes[0].call("/v1/groups/billing/members/mute/heartbeat", "POST", first)
    words = {"GROUP": "billing", "MEMBER": "mute"}
    operator.run("baton member remove GROUP MEMBER", "removed mute", **words)
    cluster.wait_for_members(1)
    cluster.run("baton group pause billing --for 10m")
    operator.run("baton group why GROUP", "Rebalancing is paused", GROUP="billing")
    operator.run("baton group resume GROUP", "", GROUP="billing")
    operator.run("baton group why GROUP --since 1h", "mute joined", GROUP="billing")


@drill("BatonGroupNeedsAttention")
def needs_attention(operator: Operator) -> None:
    cluster = operator.cluster
    worker = cluster.worker("early", "invoices")
    wait_until(
        "the alert", lambda: any(sum(n.metric("baton_problem_groups")) for n in cluster.nodes)
    )
    operator.run("baton group list", "invoices")
    command = "baton topic declare TOPIC --partitions N"
    operator.run(command, "invoices has 3 partitions", TOPIC="invoices", N="3")
    cluster.wait_for_members(2)
    worker.terminate()
    cluster.wait_for_members(1)


@drill("A node's address has changed")
def address_changed(operator: Operator) -> None:
    node = operator.cluster.nodes[2]
    node.end()
    old = node.options["peers"].rsplit("=", 1)[1]
    new = f"127.0.0.1:{reserve_port()}"
    node.options["peers"] = node.options["peers"].replace(old, new)
    node.start()
    operator.run("baton cluster", new)


@drill("BatonClockWrong")
def wrong_clock(operator: Operator) -> None:
    cluster, node = operator.cluster, operator.cluster.nodes[1]
    node.environment = shifted_clock(40)
    node.end()
    node.start()
    cluster.wait_until_ready()
    cluster.wait_for_members(1)
    wait_until("the alert", lambda: sum(node.metric("baton_clock_offset_seconds")) > 5)
    printed = operator.run("baton cluster", "The clock of node 2 is 345")
    assert "ahead of the others" in printed and printed.count("The clock") == 1, printed
    node.environment = {}
    node.end()
    operator.instead_of("timedatectl set-ntp true", node.start)


@drill("One node is lost")
def lost_node(operator: Operator) -> None:
    cluster, lost = operator.cluster, operator.cluster.nodes[2]
    lost.end(signal.SIGKILL)
    shutil.rmtree(lost.data)
    wait_until("the node is dead", lambda: "DEAD" in cluster.run("baton cluster"))
    address = f"127.0.0.1:{reserve_port()}"
    started: list[Node] = []

    def replace() -> None:
        words = [BATON, "node", "replace", "3", address, f"--servers={cluster.servers}"]
        log = cluster.folder / "programs.log"
        # An earlier drill has printed a command for node 4 too.
        log.write_text("")
        command = cluster.start_program(*words)
        wait_until("the command for the new node", lambda: "--node-id 4 --join" in log.read_text())
        peers = log.read_text().split("--peers ")[1].split()[0]
        options = {"http": f"127.0.0.1:{reserve_port()}", "peers": peers, "join": ""}
        started.append(Node(4, cluster.folder / "node-4", options))
        cluster.nodes[2] = started[0]
        started[0].start()
        assert command.wait(120) == 0, log.read_text()

    operator.instead_of("baton node replace 3 HOST:PORT", replace)
    operator.run("baton health", "healthy: 3 of 3 nodes ready")


@drill("A shard has lost its quorum", "new")
def lost_shard(operator: Operator) -> None:
    cluster = operator.cluster
    shared = dict(cluster.nodes[0].options)
    for number in (4, 5):
        shared["peers"] += f",{number}=127.0.0.1:{reserve_port()}"
        options = shared | {"http": f"127.0.0.1:{reserve_port()}"}
        cluster.nodes.append(Node(number, cluster.folder / f"node-{number}", options))
    for node in cluster.nodes:
        node.options["peers"] = shared["peers"]
    cluster.start()

    def voters() -> list[list[int]]:
        shards = json.loads(cluster.nodes[0].call("/v1/cluster"))["shards"]
        return [shard["voters"] for shard in shards]

    def are_placed() -> bool:
        counts = [sum(node.number in each for each in voters()) for node in cluster.nodes]
        return sorted(counts) == [4, 5, 5, 5, 5]

    wait_until("the shards are placed", are_placed)
    first, second, _ = (cluster.nodes[number - 1] for number in voters()[0])
    first.end(signal.SIGKILL)
    second.end(signal.SIGKILL)
    operator.run("baton cluster", f"Start the dead nodes ({first.number}, {second.number})")
    remove = f"baton node remove {first.number} --yes"
    assert "is needed to restore the quorum" in cluster.run(remove)
    second.start()
    wait_until("the node is ready", second.is_ready)
    assert f"removed node {first.number}" in cluster.run(remove)
    operator.run("baton cluster", "Another node can fail: yes")


@drill("All nodes are lost")
def restore(operator: Operator) -> None:
    cluster = operator.cluster
    offsets = {"offsets": [{"topic": "orders", "partition": 0, "offset": 42}]}
    wait_until("a commit", lambda: STORED in commit(cluster.nodes[0], offsets))
    operator.run("baton backup FILE", "wrote", FILE="saved")
    new = Cluster(cluster.folder / "new")
    data = str(new.nodes[0].data)
    cluster.end()
    try:
        steps = Operator("Two of three nodes are lost", cluster)
        command = "baton restore FILE --data NEW --token-floor TOKEN"
        steps.run(command, "is complete", FILE="saved", NEW=data, TOKEN="1")
        new.start()
        assert "orders" in new.run("baton topic list")
        wait_until("the offsets", lambda: "42" in new.nodes[0].call("/v1/groups/offsets/offsets"))
    finally:
        new.end()


def commit(node: Node, offsets: object) -> str:
    return node.call("/v1/groups/offsets/offsets", "PUT", offsets)


@contextmanager
def disks(cluster: Cluster, mib: int) -> Iterator[list[Path]]:
    """Gives each node a small disk of its own."""
    mounted: list[Path] = []
    try:
        for node in cluster.nodes:
            disk = cluster.folder / f"disk-{node.number}"
            disk.mkdir()
            command = ["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", str(disk)]
            if subprocess.run(command, stderr=subprocess.DEVNULL).returncode != 0:
                raise Skipped("a full disk needs the permission to mount")
            mounted.append(disk)
            node.data = disk / "data"
        yield mounted
    finally:
        cluster.end()
        for disk in mounted:
            subprocess.run(["umount", "--lazy", disk])


def fill(disk: Path) -> None:
    with (disk / "ballast").open("wb", buffering=0) as file:
        for size in (1 << 20, 4096):
            try:
                while file.write(bytes(size)) == size:
                    pass
            except OSError:
                continue


@drill("BatonDiskNearlyFull", "new")
def disk_nearly_full(operator: Operator) -> None:
    cluster = operator.cluster
    with disks(cluster, 100) as all_disks:
        cluster.start()

        def is_nearly_full() -> bool:
            free, wanted = (
                cluster.nodes[0].metric(f"baton_disk_{name}_bytes") for name in ("free", "wanted")
            )
            return bool(free) and free < wanted

        wait_until("the alert", is_nearly_full)
        subprocess.run(["mount", "-o", "remount,size=400m", all_disks[0]], check=True)
        wait_until("the end of the alert", lambda: not is_nearly_full())


@drill("BatonDiskFull", "new")
def disk_full(operator: Operator) -> None:
    cluster = operator.cluster
    with disks(cluster, 24) as all_disks:
        cluster.start()
        text = "m" * 4_000
        number = 0

        def try_commit() -> str:
            nonlocal number
            number += 1
            offset = {"topic": "orders", "offset": number, "metadata": text}
            offsets = [{**offset, "partition": partition} for partition in range(12)]
            return commit(cluster.nodes[0], {"offsets": offsets, "timeout_ms": 1_500})

        def are_full(nodes: list[Node]) -> bool:
            try_commit()
            return all(node.metric("baton_disk_full") == [1] for node in nodes)

        cluster.run("baton topic declare orders --partitions 12")
        fill(all_disks[2])
        wait_until("the alert for one node", lambda: are_full(cluster.nodes[2:]))
        operator.run("baton health", "the disk of node 3 is full")
        wait_until("the others store offsets", lambda: STORED in try_commit())
        for disk in all_disks[:2]:
            fill(disk)
        wait_until("the alert for all nodes", lambda: are_full(cluster.nodes))
        wait_until("commits fail", lambda: "full" in try_commit())
        operator.take("df -h /var/lib/baton")
        assert "100%" in cluster.run(f"df -h {all_disks[0]}")
        for disk in all_disks:
            (disk / "ballast").unlink()
        wait_until("the nodes store offsets again", lambda: STORED in try_commit())


@contextmanager
def with_tls(cluster: Cluster, environment: dict[str, str]) -> Iterator[Callable[[Path], None]]:
    """Gives the nodes a certificate for one day. The value puts another one in its place."""
    folder = cluster.folder
    files = {
        f"tls-{kind}": folder / f"127.0.0.1.{end}"
        for kind, end in (("cert", "pem"), ("key", "key"))
    }
    set_clock = " ".join(f"{name}={value}" for name, value in environment.items())
    cluster.run("baton certificate ca --out CA")
    cluster.run(f"{set_clock} baton certificate node 127.0.0.1 --ca CA --days 1")
    for node in cluster.nodes:
        node.options |= {name: str(path) for name, path in files.items()}
        node.options["tls-ca"] = str(folder / "CA" / "ca.pem")
    cluster.variables = {"BATON_CA": "CA/ca.pem"}

    def install(new: Path) -> None:
        for path in files.values():
            shutil.copy(new / path.name, path)

    try:
        yield install
    finally:
        cluster.end()


@drill("BatonCertificateEnds", "new")
def certificate_ends(operator: Operator) -> None:
    cluster = operator.cluster
    with with_tls(cluster, {}) as install:
        cluster.start()

        def days_left() -> float:
            name = "baton_certificate_expiration_timestamp_seconds"
            ends = cluster.nodes[0].metric(name, "127.0.0.1.pem")
            return (min(ends, default=0) - time.time()) / 86_400

        wait_until("the alert", lambda: 0 < days_left() < 30)
        command = "baton certificate node HOST --ca CA --out NEW"
        operator.run(command, "--tls-cert", HOST="127.0.0.1")
        install(cluster.folder / "NEW")
        wait_until("the end of the alert", lambda: days_left() > 30)


@drill("A certificate has expired", "new")
def certificate_has_ended(operator: Operator) -> None:
    cluster = operator.cluster
    with with_tls(cluster, shifted_clock(-2)) as install:
        for node in cluster.nodes:
            node.start()
        operator.run("baton health", "certificate expired")
        cluster.run("baton certificate node 127.0.0.1 --ca CA --out NEW")
        install(cluster.folder / "NEW")
        cluster.wait_until_ready()


@drill("BatonUpstreamProblem", "new")
def upstream_problem(operator: Operator) -> None:
    cluster, node = operator.cluster, operator.cluster.nodes[0]
    listen = reserve_ports(GATEWAY_PORTS)[0]
    node.options |= {"kafka": f"127.0.0.1:{listen}", "upstream": f"127.0.0.1:{reserve_port()}"}
    try:
        cluster.start()
        operator.run("baton status", "the upstream Kafka cluster is unreachable")
    finally:
        cluster.end()


@drill("The Kafka cluster is unreachable", "new")
def kafka_unreachable(operator: Operator) -> None:
    if not KAFKA.exists() or shutil.which("java") is None:
        raise Skipped("Kafka needs Java, and `cargo build -p baton-kafka-clients`")
    cluster, node = operator.cluster, operator.cluster.nodes[0]
    # Kafka's controller uses the second port.
    kafka, listen = reserve_ports(2)[0], reserve_ports(GATEWAY_PORTS)[0]
    node.options |= {"kafka": f"127.0.0.1:{listen}", "upstream": f"127.0.0.1:{kafka}"}
    log = f"cat {node.log}"
    broker = None
    try:
        cluster.start()
        command = 'journalctl -u baton | grep "upstream Kafka cluster"'
        operator.take(command)
        expected = "the upstream Kafka cluster is unreachable"
        wait_until(
            expected, lambda: expected in cluster.run(command.replace("journalctl -u baton", log))
        )
        words = [str(KAFKA), "kafka", "--port", str(kafka)]
        broker = subprocess.Popen(words, cwd=ROOT, start_new_session=True)
        wait_until("Baton serves Kafka clients", lambda: accepts(listen))
    finally:
        if broker is not None:
            os.killpg(broker.pid, signal.SIGTERM)
            broker.wait()
            shutil.rmtree(ROOT / "target" / "kafka" / f"data-{kafka}", ignore_errors=True)
        cluster.end()


def plain_cluster(folder: Path) -> Cluster:
    """A cluster with one worker of the group `billing`."""
    cluster = Cluster(folder).start()
    cluster.run("baton topic declare orders --partitions 12")
    cluster.worker("works")
    cluster.wait_for_members(1)
    return cluster


def run(sections: list[str], folder: Path) -> list[str]:
    """Runs the drills and returns the sections that failed."""
    shared: Cluster | None = None
    failed = []
    for number, section in enumerate(sections):
        print(f"\n=== {section}", flush=True)
        kind, function = DRILLS[section]
        cluster = None
        began = time.monotonic()
        try:
            if kind == "plain":
                shared = cluster = shared or plain_cluster(folder / str(number))
            else:
                cluster = Cluster(folder / str(number))
            operator = Operator(section, cluster)
            with deadline(section, 900):
                function(operator)
            operator.finish()
            if kind == "plain" and cluster.nodes[0].process:
                cluster.wait_until_ready()
                cluster.wait_for_members(1)
            print(f"repaired after {time.monotonic() - began:.0f} s")
        except Skipped as reason:
            print(f"SKIPPED: {reason}")
            if os.environ.get("BATON_NO_SKIPS"):
                failed.append(section)
        except (AssertionError, subprocess.SubprocessError, OSError) as error:
            print(f"FAILED: {error}")
            failed.append(section)
            if cluster is not None:
                cluster.end()
            shared = None if cluster is shared else shared
    return failed


def main() -> None:
    missing = SECTIONS.keys() - DRILLS.keys() - LEFT_OUT
    assert not missing, f"these sections of the runbook have no drill: {missing}"
    words = [word.lower() for word in sys.argv[1:]]
    chosen = [name for name in DRILLS if not words or any(word in name.lower() for word in words)]
    folder = Path(tempfile.mkdtemp(prefix="baton-runbook-"))
    try:
        failed = run(chosen, folder)
    finally:
        for cluster in Cluster.all:
            cluster.end()
    if failed:
        sys.exit(f"failed: {', '.join(failed)}; the logs are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
