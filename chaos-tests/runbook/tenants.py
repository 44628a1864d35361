"""Drills for tenants that fail or crash their workers, and for groups without workers."""

import subprocess
import sys

from cluster import ROOT, Cluster, wait_until
from page import Operator

# The first record of the tenant acme raises an error or kills the process.
WORKER = """
import os, sys
library, os.environ["BATON_SERVERS"], group = sys.argv[1:]
sys.path.insert(0, library)
import baton_client as baton

def work(tenant):
    if tenant.key == "acme" and not tenant.committed():
        if group == "crashing":
            os._exit(1)
        raise ValueError("bad record")
    tenant.commit(99)
    while tenant.wait(1):
        pass

baton.run(work, group=group, keys=True)
"""


def start_worker(cluster: Cluster, group: str) -> subprocess.Popen[bytes]:
    library = str(ROOT / "clients" / "python" / "src")
    words = [sys.executable, "-B", "-c", WORKER, library, cluster.servers, group]
    return cluster.start_program(*words)


def has_metric(cluster: Cluster, name: str, label: str = "") -> bool:
    return any(node.metric(name, label) for node in cluster.nodes)


def failing(operator: Operator) -> None:
    cluster, words = operator.cluster.start(), {"GROUP": "failing", "KEY": "acme", "OFFSET": "1"}
    wait_until("the keys", lambda: "has 2 keys" in cluster.run("baton keys add failing acme bolt"))
    start_worker(cluster, "failing")
    wait_until("the alert", lambda: has_metric(cluster, "baton_group_failing_partitions"))
    wait_until(
        "every node lists the problem",
        lambda: all("bad record" in node.call("/v1/groups") for node in cluster.nodes),
    )
    operator.run("baton group why GROUP", "Failing: 1 key", **words)
    operator.run('baton keys suspend GROUP KEY --reason "bad record" --wait', "suspended", **words)
    operator.run("baton offsets reset GROUP --key KEY --to OFFSET --yes", "set 1 offset", **words)
    operator.run("baton keys resume GROUP KEY", "resumed 1 key", **words)
    key = "/v1/groups/failing/keys/acme"
    wait_until("acme works", lambda: '"offset":99' in cluster.nodes[0].call(key))
    wait_until("the recovery", lambda: not has_metric(cluster, "baton_group_failing_partitions"))
    cluster.end()


def crashing(operator: Operator) -> None:
    cluster, words = operator.cluster.start(), {"GROUP": "crashing", "KEY": "acme"}
    wait_until("the keys", lambda: "has 2 keys" in cluster.run("baton keys add crashing acme bolt"))
    for setting in ["session.timeout.ms=5s", "suspend.after.crashes=3"]:
        cluster.run(f"baton group config crashing --set consumer.{setting}")
    for _ in range(6):
        start_worker(cluster, "crashing")
    wait_until("the alert", lambda: has_metric(cluster, "baton_group_suspended_keys", "crashes"))
    operator.run("baton group why GROUP", "had the key acme", **words)
    operator.run('baton keys suspend GROUP KEY --reason "crashes its worker"', "1 key", **words)
    assert not has_metric(cluster, "baton_group_suspended_keys", "crashes")
    cluster.end()


def abandoned(operator: Operator) -> None:
    cluster = operator.cluster.start()
    cluster.run("baton topic declare orders --partitions 2")
    worker = cluster.worker("dies")
    cluster.wait_for_members(1)
    worker.kill()
    wait_until("the alert", lambda: has_metric(cluster, "baton_group_abandoned"))
    operator.run("baton group history GROUP", "expired", GROUP="billing")
    cluster.worker("returns")
    wait_until("the alert clears", lambda: not has_metric(cluster, "baton_group_abandoned"))
    cluster.end()


def unnamed(operator: Operator) -> None:
    cluster = operator.cluster.start()

    def count_unnamed() -> float:
        totals = (sum(node.metric("baton_unowned_partitions")) for node in cluster.nodes)
        named = (sum(node.metric("baton_group_unowned_partitions")) for node in cluster.nodes)
        return sum(totals) - sum(named)

    def add_group(group: str) -> None:
        path, keys = f"/v1/groups/{group}/keys", {"keys": ["acme"]}
        wait_until("the keys", lambda: '"added"' in cluster.nodes[0].call(path, "PUT", keys))

    # One of the three nodes leads more than 100 of them.
    groups = [f"preview-{number}" for number in range(301)]
    for group in groups:
        add_group(group)
    wait_until("the alert", lambda: count_unnamed() > 0)
    operator.run("baton group list", "0/1")
    operator.run("baton group delete GROUP --keys --yes", "deleted", GROUP=" ".join(groups[100:]))
    wait_until("the alert clears", lambda: count_unnamed() == 0)
    cluster.end()


DRILLS = {
    "BatonUnnamedGroupsUnowned": ("new", unnamed),
    "BatonPartitionsFailing": ("new", failing),
    "BatonKeySuspended": ("new", crashing),
    "BatonGroupAbandoned": ("new", abandoned),
}
