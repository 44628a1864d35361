"""Sends every read from 100 quick, slow and abandoning clients, beside a small group.

Three nodes with 1 GiB each hold state at the documented limits. Half of the clients use the large
group's leader, and half a node that forwards to it. No node may reach 700 MiB, the small group must
not wait, a reader that retries must be served, and work must stop when the clients have gone.

`cargo xtask soak readers` runs this script with a release build. Kafka needs Java.
"""

import argparse
import asyncio
import http.client
import os
import shutil
import sys
import tempfile
import time
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import closing
from pathlib import Path

from cluster import BATON, GATEWAY_PORTS, PATIENCE, Cluster, Node, reserve_ports
from exhaust import MEMORY_MIB, call, peak_mib, status_mib
from readers_cases import STATES, Member, all_reads, gets, start_group
from readers_clients import KINDS, LARGE, Read, Reads, crowd, receive
from readers_kafka import broker, without_kafka

CLIENTS = 100
PEAK_MAX_MIB = 700
# For a heartbeat, a commit and two small reads together. A default lease lasts 10 s.
ROUND_MAX_SECONDS = 2.0
# What the nodes may use once all clients have gone: the reads that they have begun.
LEFTOVER_CPU_MAX_SECONDS = 3.0


def run_crowd(kind: str, addresses: list[str], read: Read) -> int:
    return asyncio.run(asyncio.wait_for(crowd(kind, addresses, read, 2.0), PATIENCE))


def cpu_seconds(nodes: list[Node]) -> float:
    ticks = 0
    for node in nodes:
        assert node.process
        fields = Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def cpu_seconds_until_idle(nodes: list[Node]) -> float:
    first = last = cpu_seconds(nodes)
    while last - first < LEFTOVER_CPU_MAX_SECONDS:
        time.sleep(0.5)
        before, last = last, cpu_seconds(nodes)
        if last - before < 0.1:
            break
    return last - first


def longest_round(members: list[Member], readers: Future[int]) -> float:
    """Keeps the small groups working until the readers are done."""
    longest = 0.0
    while not readers.done():
        for member in members:
            began, path = time.monotonic(), f"/v1/groups/{member.group}"
            member.beat()
            member.commit(member.keys)
            for read in f"{path}/load", f"{path}/routes?key={member.keys[0]['key']}":
                assert "code" not in call(member.node, "GET", read)
            longest = max(longest, time.monotonic() - began)
        time.sleep(0.1)
    return longest


def leader_first(cluster: Cluster) -> list[Node]:
    with closing(http.client.HTTPConnection(cluster.nodes[0].http)) as connection:
        connection.request("GET", f"/v1/groups/{LARGE}/config")
        leader = connection.getresponse().getheader("x-baton-leader")
    return sorted(cluster.nodes, key=lambda node: node.http != leader)


def measure(cluster: Cluster, members: list[Member], name: str, read: Read, kind: str) -> bool:
    nodes = leader_first(cluster)[:2]
    # The read that must be served goes to the first address, and is forwarded if possible.
    nodes = nodes[:1] if read.needs_leader else nodes[::-1]
    addresses = [node.options["kafka"] if read.is_kafka else node.http for node in nodes]
    for node in cluster.nodes:
        for heartbeat in read.heartbeats:
            asyncio.run(receive(node.options["kafka"], heartbeat))
    for node in cluster.nodes:
        assert node.process
        # Resets the peak.
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    with ProcessPoolExecutor(1) as pool:
        readers = pool.submit(run_crowd, kind, addresses * (CLIENTS // len(addresses)), read)
        longest = longest_round(members, readers)
    leftover = cpu_seconds_until_idle(cluster.nodes) if kind == "abandoning" else 0.0
    peak = max(map(peak_mib, cluster.nodes))
    passed = (
        peak < PEAK_MAX_MIB and longest < ROUND_MAX_SECONDS and leftover < LEFTOVER_CPU_MAX_SECONDS
    )
    print(
        f"{'ok' if passed else 'FAILED':6} {name:42} {kind:10} {readers.result():>10} bytes "
        f"{peak:4} MiB {longest:5.2f} s {leftover:5.2f} s of CPU time afterwards",
        flush=True,
    )
    return passed


def start_cluster(folder: Path, baton: str, memory_mib: int, upstream: str | None) -> Cluster:
    cluster = Cluster(folder, {"memory-mib": str(memory_mib), "wal-segment-mib": "16"})
    ports = {node: reserve_ports(GATEWAY_PORTS)[0] for node in cluster.nodes if upstream}
    advertised = ",".join(f"{node.number}=127.0.0.1:{port}" for node, port in ports.items())
    for node in cluster.nodes:
        node.binary = baton
        if upstream:
            node.options["kafka"] = f"127.0.0.1:{ports[node]}"
            node.options |= {"upstream": upstream, "kafka-advertise": advertised}
    return cluster.start()


def measure_all(cluster: Cluster, members: list[Member], reads: Reads, word: str) -> list[str]:
    """Returns the reads that have failed."""
    cases = ((name, kind) for name in reads if word in name for kind in KINDS)
    return [
        f"{n} ({kind})" for n, kind in cases if not measure(cluster, members, n, reads[n], kind)
    ]


def sweep(folder: Path, baton: str, states: list[str], word: str) -> list[str]:
    """Returns what has failed."""
    failed: list[str] = []
    covered: set[str] = set()
    for state in states:
        with broker(folder) as upstream:
            cluster = start_cluster(folder / state, baton, MEMORY_MIB, upstream)
            members = [start_group(n, f"small-{n.number}", 10, 1)[0] for n in cluster.nodes]
            reads, wanted = STATES[state](cluster), all_reads(cluster.nodes[0])
            peak = max(map(peak_mib, cluster.nodes))
            print(f"=== {state}: {peak} MiB before the reads", flush=True)
            failed += measure_all(cluster, members, reads, word)
        last_reads = without_kafka(cluster.nodes[0]) if state == "kafka" else {}
        failed += measure_all(cluster, members, last_reads, word)
        covered |= reads.keys() | last_reads.keys()
        cluster.end()
    if len(states) == len(STATES):
        failed += [f"{name} has no case" for name in wanted - covered]
    return failed


def small_case(folder: Path, baton: str) -> list[str]:
    """Slow readers of routes, whose responses add up to 650 MiB. It asserts no time."""
    cluster = start_cluster(folder / "small", baton, 256, None)
    node = cluster.nodes[0]
    members = start_group(node, "small", 10, 1)
    # The routes must exceed what the kernel buffers for a connection.
    start_group(node, LARGE, 20_000, 1, width=249)
    before, [read] = status_mib(node, "VmRSS"), gets("/v1/groups/{group}/routes").values()
    growth = 0
    with ProcessPoolExecutor(1) as pool:
        readers = pool.submit(run_crowd, "slow", [node.http] * CLIENTS, read)
        while not readers.done():
            members[0].beat()
            growth = max(growth, status_mib(node, "VmRSS") - before)
            time.sleep(0.1)
    print(f"{CLIENTS} slow readers of {readers.result()} bytes took {growth} MiB")
    return [] if growth < 100 else ["the readers took too much memory"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baton", default=BATON, help="the server's binary")
    parser.add_argument("--small", action="store_true", help="run only the case that CI runs")
    parser.add_argument("--state", action="append", choices=STATES, help="default: all")
    parser.add_argument("word", nargs="?", default="", help="only reads with this in their name")
    arguments = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="baton-readers-"))
    try:
        if arguments.small:
            failed = small_case(folder, arguments.baton)
        else:
            failed = sweep(folder, arguments.baton, arguments.state or [*STATES], arguments.word)
    finally:
        for cluster in Cluster.all:
            cluster.end()
    if failed:
        sys.exit(f"failed: {', '.join(failed)}; the logs are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
