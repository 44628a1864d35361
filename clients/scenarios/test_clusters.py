"""A worker stays with one cluster, wherever its addresses lead (safety.md 38)."""

import pytest

from cluster import Server
from ingress import Ingress
from testkit import reserve_port, wait_until


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("other")) as server:
        yield server


def cluster_id(server):
    return server.call("GET", "/v1/cluster")["cluster_id"]


def test_a_worker_follows_only_most_addresses_and_only_without_a_lease(server, other, worker, name):
    for cluster in (server, other):
        cluster.declare(name, 1)
    server.shorten_sessions(name)
    with Ingress(other.address) as a, Ingress(server.address) as b, Ingress(server.address) as c:
        process = worker("monthly", BATON_SERVERS=f"{a.url},{b.url},{c.url}")
        process.wait_for("start")
        wait_until(lambda: f"leads to cluster {cluster_id(other)}" in process.log)

        # Its own cluster is lost, and one address of three is no majority.
        b.status = c.status = 502
        wait_until(lambda: "lost" in process.log)
        asked = a.forwarded
        wait_until(lambda: a.forwarded >= asked + 2)
        assert other.call("GET", f"/v1/groups/{name}") is None
        starts = len(process.events("start"))
        b.status = c.status = None
        process.wait_for("start", starts + 1)

        # All addresses change at once, while the lease is valid.
        losses = process.log.count("lost")
        b.node = c.node = other.address
        wait_until(lambda: other.owners(name) and "joins it" in process.log)
        assert process.log.rpartition("joins it")[0].count("lost") > losses


def test_a_pinned_worker_uses_no_other_cluster(server, other, worker, name):
    server.declare(name, 1)
    with Ingress(other.address) as a, Ingress(other.address) as b:
        servers = f"{a.url},{b.url},localhost:{reserve_port()}"
        process = worker("loop", BATON_SERVERS=servers, BATON_CLUSTER=cluster_id(server).upper())
        wait_until(lambda: a.forwarded >= 2 and b.forwarded >= 1)
        b.node = server.address
        process.wait_for("use")
        wait_until(lambda: f"leads to cluster {cluster_id(other)}" in process.log)
        assert other.call("GET", f"/v1/groups/{name}") is None
