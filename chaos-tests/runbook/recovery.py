"""Drills for recovery from a survivor, for old copies of directories, and for mixed addresses."""

import json
import shutil
import signal
import time
from collections.abc import Callable

from cluster import BATON, Cluster, Node, wait_until
from page import Operator

OFFSETS = "/v1/groups/offsets/offsets"
KEYS = "/v1/groups/tenants/keys"
ONE_PER_LINE = "'.[] | del(.keys, .offsets) + ((.keys // .offsets)[]? // {})'"


def commit(node: Node, offset: int) -> None:
    body = {"offsets": [{"topic": "orders", "partition": 0, "offset": offset}]}
    wait_until("a commit", lambda: '"code":null' in node.call(OFFSETS, "PUT", body))


def add_key(node: Node, key: str) -> None:
    body = {"add": [{"key": key}]}
    wait_until("a new key", lambda: '"added"' in node.call(KEYS, "PATCH", body))


def start(cluster: Cluster) -> Cluster:
    cluster.start().run("baton topic declare orders --partitions 12")
    return cluster


def files(node: Node) -> dict[str, tuple[int, bytes]]:
    found = (path for path in node.data.rglob("*") if path.is_file())
    return {str(path): (path.stat().st_mtime_ns, path.read_bytes()) for path in found}


def one_survivor(operator: Operator) -> None:
    cluster = start(operator.cluster)
    survivor, *lost = cluster.nodes
    try:
        cluster.worker("works")
        cluster.wait_for_members(1)
        # With one node down, the survivor is part of every quorum.
        lost[0].end(signal.SIGKILL)
        commit(survivor, 4711)
        lost[1].end(signal.SIGKILL)
        command = "baton backup FILE --data DIR"
        operator.run(command, "is in use", FILE="saved", DIR=str(survivor.data))
        operator.instead_of("systemctl stop baton", survivor.end)
        before = files(survivor)
        operator.run(command, "may lack the latest writes", FILE="saved", DIR=str(survivor.data))
        assert files(survivor) == before, "the backup has changed the directory"

        # The new nodes reuse the ids and addresses, so the running worker finds them.
        for node in cluster.nodes:
            node.data = cluster.folder / f"new-{node.number}"
        floor, data = 8 * 10**15, str(survivor.data)
        command = "baton restore FILE --data NEW --token-floor TOKEN"
        operator.run(command, "is complete", FILE="saved", NEW=data, TOKEN=str(floor))
        operator.instead_of("systemctl start baton", cluster.start)
        operator.run("baton health", "healthy: 3 of 3")
        wait_until("the offset", lambda: "4711" in survivor.call(OFFSETS))
        cluster.wait_for_members(1)
        owners = json.loads(survivor.call("/v1/groups/billing/assignment"))["partitions"]
        assert min(owner["token"] for owner in owners) > floor, owners
    finally:
        cluster.end()


def start_until_exit(node: Node) -> str:
    """Starts a node that has to exit. Returns its final message, which log lines can follow."""
    node.start()
    process = node.process
    assert process is not None
    wait_until(f"node {node.number} exits", lambda: process.poll() is not None)
    return node.log.read_text().rpartition("\nbaton: ")[2].partition("\n")[0]


def refused_directory(operator: Operator) -> None:
    cluster = start(operator.cluster)
    first, second, node = cluster.nodes
    original, copy = node.data, cluster.folder / "copy"
    try:
        node.end()
        shutil.copytree(original, copy)
        node.start()
        cluster.wait_until_ready()
        for offset in range(20):
            commit(node, offset)
        # Nodes tell each other once a second what is on their disks.
        time.sleep(3)
        node.end()
        node.data = shutil.copytree(copy, cluster.folder / "restored")
        assert "old copy" in start_until_exit(node)

        # It stays refused without its peers, and they refuse a fresh copy after their restart.
        first.end()
        second.end()
        assert "was refused at an earlier start" in start_until_exit(node)
        operator.instead_of("journalctl -u baton --lines 20", node.log.read_text)
        first.start()
        second.start()
        wait_until("a quorum", lambda: first.is_ready() and second.is_ready())
        node.data = copy
        assert "old copy" in start_until_exit(node)

        node.data = original
        operator.instead_of("systemctl start baton", node.start)
        cluster.wait_until_ready()
    finally:
        cluster.end()


def diverged_replica(operator: Operator) -> None:
    cluster = start(operator.cluster)
    witness, rewound, lagging = cluster.nodes
    try:
        commit(witness, 1)
        add_key(witness, "shared")
        rewound.end()
        copy = shutil.copytree(rewound.data, cluster.folder / "copy")
        rewound.start()
        cluster.wait_until_ready()
        lagging.end(signal.SIGKILL)
        for offset in range(4700, 4712):
            commit(witness, offset)
        add_key(witness, "lost")
        # A log records that an entry is committed only with its next write.
        add_key(witness, "last")
        witness.end(signal.SIGKILL)
        rewound.end(signal.SIGKILL)
        rewound.data = copy
        rewound.start()
        lagging.start()
        commit(lagging, 2)
        wait_until("a quorum", lambda: rewound.is_ready() and lagging.is_ready())
        witness.start()
        wait_until("the witness notices", lambda: "have diverged" in witness.log.read_text())

        operator.run("baton health", "NOT healthy")
        operator.instead_of("systemctl stop baton", witness.end)
        before = files(witness)
        operator.run("baton backup - --data DIR > node.jsonl", "may lack", DIR=str(witness.data))
        operator.run("baton backup cluster.jsonl", "wrote")
        operator.run(f"jq -c {ONE_PER_LINE} node.jsonl > node.txt", "")
        operator.run(f"jq -c {ONE_PER_LINE} cluster.jsonl > live.txt", "")
        printed = operator.run("diff <(sort node.txt) <(sort live.txt)", '"offset":4711')
        assert '< {"group":"tenants","key":"lost","weight":1}' in printed.splitlines(), printed
        assert "shared" not in printed, printed
        assert files(witness) == before
        assert "is complete" in cluster.run("baton restore node.jsonl --data restored")

        peers = witness.options["peers"].replace("1=", "4=")
        options = witness.options | {"peers": peers, "join": ""}
        cluster.nodes[0] = Node(4, cluster.folder / "node-4", options)
        cluster.nodes[0].start()
        address = peers.split(",")[0].removeprefix("4=")
        assert "node 4 has replaced node 1" in cluster.run(f"baton node replace 1 {address}")
        wait_until("health", lambda: cluster.run("baton health").startswith("healthy: 3 of 3"))
    finally:
        cluster.end()


def two_clusters(operator: Operator) -> None:
    cluster = start(operator.cluster)
    other = start(Cluster(cluster.folder / "other"))
    stray = other.nodes[0].http
    try:
        servers = f"{stray},{cluster.servers}"
        cluster.variables["BATON_SERVERS"] = servers
        cluster.start_program(BATON, "worker", f"--servers={servers}", "--group=billing")
        log = cluster.folder / "programs.log"
        wait_until("the worker complains", lambda: f"{stray} names cluster" in log.read_text())
        assert not cluster.group()["members"]
        assert not other.group()["members"]
        operator.run("baton health", f"{stray} leads to cluster")
        own = json.loads(cluster.nodes[0].call("/v1/cluster"))["cluster_id"]
        printed = operator.run("baton cluster", f"cluster {own}, as seen by")
        assert f"{stray} names cluster" in printed

        cluster.variables |= {"BATON_SERVERS": other.servers, "BATON_CLUSTER": own}
        assert "not to cluster" in cluster.run("baton topic delete orders --yes")
        assert "orders" in other.run("baton topic list")
    finally:
        other.end()
        cluster.end()


# Each one starts a cluster of its own.
DRILLS: dict[str, Callable[[Operator], None]] = {
    "Two of three nodes are lost": one_survivor,
    "A data directory is refused": refused_directory,
    "BatonReplicaDiverged": diverged_replica,
    "Addresses lead to two clusters": two_clusters,
}
