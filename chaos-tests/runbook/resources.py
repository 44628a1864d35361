"""Drills for nodes that run out of something, or are added and replaced."""

import re
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cluster import BATON, Node, reserve_port, wait_until
from cpu_limit import cpu_limit
from page import Operator
from recovery import start_until_exit

READERS = 100
# While the file in HANG exists, no sync returns, as on a detached network volume.
HANGING_DISK = """
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int file) {
    while (access(getenv("HANG"), F_OK) == 0) usleep(10000);
    return syscall(SYS_fdatasync, file);
}
"""


def stalled(operator: Operator) -> None:
    cluster, node = operator.cluster, operator.cluster.nodes[2]
    library, hang = cluster.folder / "disk.so", cluster.folder / "hang"
    compiler = ["cc", "-shared", "-fPIC", "-xc", "-", "-o", str(library)]
    subprocess.run(compiler, input=HANGING_DISK.encode(), check=True)
    node.environment = {"LD_PRELOAD": str(library), "HANG": str(hang)}
    cluster.start()
    # A node whose disk hangs accepts no new connection of a peer.
    wait_until("all are connected", lambda: "can fail: yes" in cluster.run("baton cluster"))
    # Peers still open connections in a new cluster's first second, and nothing shows the last one.
    time.sleep(3)
    hang.touch()
    cluster.run("baton topic declare orders --partitions 12")
    wait_until("the alert", lambda: cluster.nodes[0].metric("baton_stalled_nodes") == [1])
    printed = operator.run("baton cluster", "STALLED")
    assert "a disk write is hanging" in printed, printed
    cluster.worker("works")
    cluster.wait_for_members(1)
    hang.unlink()
    wait_until("it recovers", lambda: "can fail: yes" in cluster.run("baton cluster"))
    cluster.end()


def sick(operator: Operator) -> None:
    cluster = operator.cluster.start()
    watcher, node = cluster.nodes[0], cluster.nodes[2]
    for _ in range(3):
        wait_until("all are connected", lambda: "can fail: yes" in cluster.run("baton cluster"))
        # Peers measure a link once a second, and nothing shows when they have.
        time.sleep(3)
        node.end(signal.SIGKILL)
        wait_until("it is missed", lambda: watcher.metric("baton_nodes_alive") == [2])
        node.start()
    wait_until("the alert", lambda: watcher.metric("baton_node_sick")[2] == 1)
    operator.run("baton health", "Node 3 is sick: it keeps losing contact")
    cluster.end()


def shedding_load(operator: Operator) -> None:
    cluster, node = operator.cluster, operator.cluster.nodes[0]
    with cpu_limit(node) as limit, ThreadPoolExecutor(READERS) as readers:
        cluster.start()
        limit.set(0.05)
        has_more_cpu = threading.Event()

        def poll() -> None:
            while not has_more_cpu.is_set():
                node.call("/v1/groups")

        for _ in range(READERS):
            readers.submit(poll)
        try:
            operator.run("baton health", "Node 1 is shedding load")
            limit.set(1)
        finally:
            has_more_cpu.set()
        wait_until("the alert", lambda: any(node.metric("baton_shed_total")))
        wait_until("it recovers", lambda: "shedding" not in cluster.run("baton health"))
    cluster.end()


def near_budget(operator: Operator) -> None:
    cluster, node = operator.cluster, operator.cluster.nodes[0]
    for each in cluster.nodes:
        each.options |= {"memory-mib": "256", "wal-segment-mib": "16"}
    cluster.start()
    cluster.run("baton topic declare orders --partitions 250")
    offsets = [
        {"topic": "orders", "partition": p, "offset": 1, "metadata": "x" * 4000} for p in range(250)
    ]

    def commit(run: int) -> str:
        return node.call(f"/v1/groups/run-{run}/offsets", "PUT", {"offsets": offsets})

    assert any("STATE_BUDGET_EXCEEDED" in commit(run) for run in range(100)), "nothing is refused"
    assert node.metric("baton_state_bytes")[0] > 0.8 * node.metric("baton_state_budget_bytes")[0]
    operator.run("baton status", "The state budget of 32 MiB is")
    operator.run("baton group list --sort size", "SIZE")
    operator.run("baton group list --state empty", "run-1")
    operator.run("baton offsets list GROUP", "COMMITTED", GROUP="run-1")
    for group in "run-1", "run-2":
        operator.run("baton group delete GROUP --yes", "deleted", GROUP=group)
    wait_until("a new group is accepted", lambda: '"results"' in commit(100))
    cluster.end()


def near_connection_limit(operator: Operator) -> None:
    cluster, node = operator.cluster, operator.cluster.nodes[0]
    node.prefix = ["prlimit", "--nofile=400"]
    cluster.start()
    host, port = node.http.split(":")
    leaked = [
        socket.create_connection((host, int(port)), source_address=("127.0.0.2", 0))
        for _ in range(100)
    ]
    wait_until("the alert", lambda: sum(node.metric("baton_http_connections")) > 90)
    command = "curl -s NODE/metrics | grep baton_http_largest_client"
    operator.run(command, 'client="127.0.0.2"', NODE=node.http)
    wait_until("others get in", lambda: '"items"' in node.call("/v1/topics"))
    for connection in leaked:
        connection.close()
    cluster.end()


def added_by_mistake(operator: Operator) -> None:
    cluster = operator.cluster
    typo = f"127.0.0.1:{reserve_port()}"
    add = cluster.start_program(BATON, "node", "add", typo, f"--servers={cluster.servers}")
    operator.run("baton node list", "joining")
    add.kill()
    operator.run("baton node remove NODE", "removed node 4", NODE="4")
    wait_until("the cluster is healthy", lambda: "healthy: 3 of 3" in cluster.run("baton health"))


def lost_volume(operator: Operator) -> None:
    """The new node has the addresses of the lost one, as its pod would."""
    cluster, lost = operator.cluster.start(), operator.cluster.nodes[2]
    addresses = re.findall(r"\d=([^,]+)", lost.options["peers"])
    entry = re.findall(r"```toml\n(.*?)```", operator.text, re.S)[0]
    entry = re.sub(r"baton-(\d)\.baton-nodes:7700", lambda pod: addresses[int(pod[1]) - 1], entry)
    config = cluster.folder / "baton-3.toml"
    operator.instead_of("kubectl apply -f deploy/kubernetes.yaml", lambda: config.write_text(entry))

    def recreate_pod() -> None:
        lost.end(signal.SIGKILL)
        shutil.rmtree(lost.data)
        # A kubelet can serve the old ConfigMap for a moment.
        assert "has an empty data directory" in start_until_exit(lost)
        options = {"http": lost.http, "config": str(config), "wal-segment-mib": "1"}
        cluster.nodes[2] = Node(4, lost.data, options)
        cluster.nodes[2].start()
        first = cluster.nodes[0]
        wait_until("the new node waits", lambda: "waiting_nodes" in first.call("/v1/cluster"))

    def replace() -> None:
        printed = cluster.run(f"baton node replace 3 {addresses[2]}")
        assert "node 4 has replaced node 3" in printed, printed

    operator.instead_of("kubectl delete pvc/data-baton-3 pod/baton-3", recreate_pod)
    operator.take("kubectl exec -i baton-1 -- \\")
    command = "baton node replace 3 baton-3.baton-nodes:7700 --token-file /dev/stdin < alice.token"
    operator.instead_of(command, replace)
    # The entries of the other pods still name node 3.
    cluster.nodes[0].end()
    cluster.nodes[0].start()
    wait_until("another node can fail", lambda: "can fail: yes" in cluster.run("baton cluster"))
    cluster.end()


DRILLS: dict[str, tuple[str, Callable[[Operator], None]]] = {
    "BatonNodeStalled": ("new", stalled),
    "BatonNodeSick": ("new", sick),
    "BatonNodeSheddingLoad": ("new", shedding_load),
    "BatonStateNearBudget": ("new", near_budget),
    "BatonConnectionsNearLimit": ("new", near_connection_limit),
    "A node was added by mistake": ("plain", added_by_mistake),
    "A volume is lost on Kubernetes": ("new", lost_volume),
}
