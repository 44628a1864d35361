"""A worker that can reach one healthy node keeps its keys."""

import json
import shutil
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress

import pytest

from cluster import SecureServer, Server, server_binary
from ingress import Ingress
from libraries import IS_SOAK, for_soak, run
from network import NAME, fail_current, own_hosts, two_nodes
from processes import Process
from relay import Relay
from testkit import wait_until

GATEWAY_PAGES = [
    (403, json.dumps({"code": "FORBIDDEN", "detail": "blocked", "retriable": False})),
    (503, json.dumps({"code": 503, "message": "try again"})),
    (200, json.dumps({"code": 0})),
    (401, json.dumps({"code": "UNAUTHENTICATED"})),
    (204, ""),
    (502, "[" * 100_000),
]


def wait_for_heartbeats(node, count):
    before = node.accepted
    wait_until(lambda: node.accepted >= before + count)


def has_kept_its_partition(process):
    return len(process.events("start")) == 1 and not process.events("end")


@pytest.mark.parametrize(
    "topology", ["balancer", *(pytest.param(t, marks=for_soak) for t in ("list", "name"))]
)
def test_one_faulty_node_costs_no_partition(server, worker, name, tmp_path, topology):
    server.declare(name, 1)
    server.set_session(name, 15_000 if IS_SOAK else 60_000)
    with two_nodes(server, topology, tmp_path) as (nodes, settings):
        process = worker("monthly", **settings)
        process.wait_for("start")
        for fault in ["no-token", "isolated"] + ["silent", "down"] * IS_SOAK:
            faulty, healthy = fail_current(nodes, fault)
            if topology == "list" and fault != "isolated":
                faulty.leader = healthy.leader = faulty.address
            wait_for_heartbeats(healthy, 2 if IS_SOAK else 1)
            assert has_kept_its_partition(process), fault
            faulty.leader = healthy.leader = ""


def test_no_response_of_a_proxy_ends_a_lease_or_a_member(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    with Ingress(server.address) as ingress:
        ingress.pages = {method: [(200, '{"code":0}')] for method in ("GET", "PUT", "POST")}
        process = worker("offsets", BATON_SERVERS=ingress.url)
        process.wait_for("error")
        ingress.pages["POST"] = list(GATEWAY_PAGES)
        wait_until(lambda: not ingress.pages["POST"])
        wait_for_heartbeats(ingress, 1)
        assert server.offsets(name) == {0: 1}
        assert len({token for _, token in process.events("start")}) == 1
        assert not process.events("end")


@for_soak
def test_a_proxy_that_answers_everything_with_200_is_passed(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    with Ingress(server.address) as ingress:
        ingress.pages["POST"] = [(200, "{}")] * 10_000
        worker("monthly", BATON_SERVERS=f"{ingress.url},{server.addresses}").wait_for("start")


@for_soak
def test_a_host_name_without_a_dot_is_sent_in_the_handshake(worker: Callable[..., Process]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        worker("monthly", BATON_SERVERS=f"https://localhost:{listener.getsockname()[1]}")

        def read_hello() -> bytes:
            with listener.accept()[0] as connection:
                return connection.recv(65_536)

        assert b"localhost" in wait_until(read_hello)


@for_soak
def test_commits_pass_a_leader_that_lacks_the_token(server, worker, name, tmp_path):
    server.declare(name, 1)
    with two_nodes(server, "list", tmp_path) as ((leader, other), settings):
        leader.fault, leader.leader, other.leader = "no-token", leader.address, leader.address
        process = worker("offsets", **settings)
        assert process.wait_for("error") == [["0", "INVALID_OFFSET"]]
        assert server.offsets(name) == {0: 1} and has_kept_its_partition(process)


@for_soak
def test_a_revoked_token_ends_the_work_and_is_logged(server, worker, name, tmp_path):
    server.declare(name, 1)
    server.set_session(name, 6_000)
    with two_nodes(server, "list", tmp_path) as (nodes, settings):
        process = worker("monthly", **settings)
        process.wait_for("start")
        for node in nodes:
            node.fault = "no-token"
        process.wait_for("end")
        wait_until(lambda: "no-token" in process.log)


@for_soak
def test_a_dns_outage_costs_no_partition(server, worker, name, tmp_path):
    server.declare(name, 1)
    # The ingress closes each connection. The first address refuses them.
    with Ingress(server.address) as ingress:
        hosts = own_hosts(tmp_path, "127.0.0.2", "127.0.0.1")
        process = worker("monthly", BATON_SERVERS=f"{NAME}:{ingress.port}", **hosts)
        process.wait_for("start")
        (tmp_path / "hosts").write_text("")
        # Go reads the file again after 5 s.
        wait_for_heartbeats(ingress, 6)
        assert has_kept_its_partition(process)


@for_soak
def test_a_name_that_moves_is_followed(server, worker, name, tmp_path):
    server.declare(name, 1)
    with two_nodes(server, "name", tmp_path) as ((old, new), settings):
        own_hosts(tmp_path, old.server_address[0])
        process = worker("monthly", **settings)
        process.wait_for("start")
        own_hosts(tmp_path, new.server_address[0])
        old.fault = "silent"
        wait_for_heartbeats(new, 1)
        assert has_kept_its_partition(process)


@for_soak
def test_a_replaced_ca_costs_no_partition(worker, name, tmp_path):
    def has_new_certificate():
        context = ssl.create_default_context(cafile=tmp_path / "ca.pem")
        with suppress(ssl.SSLError), socket.create_connection(("127.0.0.1", secure.port)) as plain:
            context.wrap_socket(plain, server_hostname="localhost").close()
            return True

    run(server_binary(), "certificate", "ca", cwd=tmp_path)
    run(server_binary(), "certificate", "node", "localhost", "127.0.0.1", cwd=tmp_path)
    with SecureServer(tmp_path) as secure, Relay([secure.address]) as balancer:
        secure.declare(name, 1)
        settings = secure.settings | {"BATON_SERVERS": f"https://localhost:{balancer.port}"}
        process = worker("monthly", BATON_TOKEN_FILE=secure.files / "member.token", **settings)
        process.wait_for("start")
        with (secure.files / "ca.pem").open("a") as both:
            both.write((tmp_path / "ca.pem").read_text())
        for kind in ("pem", "key"):
            shutil.copy(tmp_path / f"localhost.{kind}", secure.files / f"node.{kind}")
        wait_until(has_new_certificate)
        balancer.cut()
        secure.declare(name, 2)
        assert [partition for partition, _ in process.wait_for("start", 2)] == ["0", "1"]
        assert not process.events("end")


@for_soak
def test_a_certificate_for_another_name_is_rejected(worker, name, tmp_path):
    with SecureServer(tmp_path) as secure:
        secure.declare(name, 1)
        settings = secure.settings | own_hosts(tmp_path, "127.0.0.1")
        settings["BATON_SERVERS"] = f"https://{NAME}:{secure.port}"
        process = worker("monthly", BATON_TOKEN_FILE=secure.files / "member.token", **settings)
        wait_until(lambda: "certificate" in process.log.lower())
        assert not process.events("start")
