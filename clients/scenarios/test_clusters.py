"""A worker stays with one cluster, wherever its addresses lead (safety.md 38)."""

import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster import Server, server_binary
from ingress import Ingress
from network import Node
from processes import Process
from relay import Relay
from testkit import reserve_port, wait_until


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("other")) as server:
        yield server


@pytest.fixture
def own(server: Server) -> Iterator[Node]:
    """It hides the leader's address, through which the Rust library would bypass a balancer."""
    with Node(server.address, "127.0.0.1", 0) as node:
        yield node


def cluster_id(server):
    return server.get("/v1/cluster")["cluster_id"]


def test_a_worker_follows_only_most_addresses_and_only_without_a_lease(server, other, worker, name):
    for cluster in (server, other):
        cluster.declare(name, 1)
    server.shorten_sessions(name)
    with Ingress(server.address) as a, Ingress(server.address) as b, Ingress(server.address) as c:
        process = worker("monthly", BATON_SERVERS=f"{a.url},{b.url},{c.url}")
        process.wait_for("start")

        # Its own cluster is lost, and one address of three is no majority.
        a.node = other.address
        b.status = c.status = 502
        wait_until(lambda: f"leads to cluster {cluster_id(other)}" in process.log)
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

        # Revisions belong to one cluster.
        joins = [h for i in (a, b, c) for h in i.heartbeats if h["assignment_revision"] == 0]
        assert len({join["incarnation"] for join in joins}) == 2


def test_a_worker_waits_while_an_address_leads_to_another_cluster(
    server: Server, other: Server, worker: Callable[..., Process], name: str
) -> None:
    for cluster in (server, other):
        cluster.declare(name, 1)
    with Ingress(other.address) as a, Ingress(server.address) as b, Ingress(server.address) as c:
        b.status = c.status = 502
        process = worker("monthly", BATON_SERVERS=f"{a.url},{b.url},{c.url}")
        wait_until(lambda: f"names cluster {cluster_id(other)}" in process.log)
        b.status = None
        wait_until(lambda: f"names cluster {cluster_id(server)}" in process.log)
        assert not a.heartbeats and not b.heartbeats

        a.node = server.address
        process.wait_for("start")
        assert server.owners(name) and other.call("GET", f"/v1/groups/{name}") is None


def test_a_router_takes_no_revision_to_another_cluster(
    server: Server, other: Server, counters: Callable[..., Process], name: str
) -> None:
    for cluster in (server, other):
        cluster.set_keys(name, ["acme"])
    with Ingress(server.address) as ingress:
        counters("call", "acme", BATON_SERVERS=ingress.url)
        wait_until(lambda: ingress.reloads)
        ingress.node, ingress.reloads = other.address, []
        assert "since" not in wait_until(lambda: ingress.reloads)[0]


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


def test_a_worker_stops_when_its_cluster_is_replaced(
    server: Server, own: Node, other: Server, worker: Callable[..., Process], name: str
) -> None:
    for cluster in (server, other):
        cluster.declare(name, 1)
    with Relay([own.address]) as a, Relay([own.address]) as b:
        servers = f"{a.address},{b.address},localhost:{reserve_port()}"
        process = worker("monthly", BATON_SERVERS=servers)
        process.wait_for("start")
        replaced_at = time.monotonic()
        for balancer in (a, b):
            balancer.redirect(other.address)
        process.wait_for("end")
        assert time.monotonic() - replaced_at >= 1.5 and server.owners(name)
        wait_until(lambda: "cluster has been replaced" in process.log)

        # Until the deadline of its lease, it joins only its own cluster.
        asked = len(a.connections + b.connections)
        wait_until(lambda: len(a.connections + b.connections) >= asked + 2 or other.owners(name))
        for balancer in (a, b):
            balancer.redirect(own.address)
        process.wait_for("start", 2)
        assert other.call("GET", f"/v1/groups/{name}") is None


def test_a_stray_node_behind_a_balancer_stops_no_worker(
    server: Server, own: Node, other: Server, worker: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    with Relay([own.address]) as balancer:
        process = worker("monthly", BATON_SERVERS=balancer.address)
        process.wait_for("start")
        # Its own cluster responds only with 503, and only on every fourth connection.
        own.cluster, own.fault = cluster_id(server), "isolated"
        asked = len(balancer.connections)
        balancer.redirect(*[other.address] * 3, own.address)
        wait_until(lambda: len(balancer.connections) >= asked + 10)
        own.fault, accepted = None, own.accepted
        wait_until(lambda: own.accepted > accepted)
        assert f"leads to cluster {cluster_id(other)}" in process.log
        assert len(process.events("start")) == 1 and not process.events("end")


def test_baton_run_kills_its_command_when_the_cluster_is_replaced(
    server: Server, own: Node, other: Server, name: str, tmp_path: Path
) -> None:
    server.set_session(name, 60_000)
    server.set_keys(name, ["acme"])
    script = "trap '' TERM; echo start $$; exec sleep 600"
    with Relay([own.address]) as balancer:
        command = [server_binary(), "run", "--keys", name, "--", "sh", "-c", script]
        settings = {"BATON_SERVERS": balancer.address, "BATON_CLUSTER": cluster_id(server)}
        process = Process(command, tmp_path / "run", settings)
        try:
            ((pid,),) = process.wait_for("start")
            balancer.redirect(other.address)
            wait_until(lambda: not Path("/proc", pid).exists(), 40)
            wait_until(lambda: "cluster has been replaced" in process.log)
        finally:
            process.kill()
