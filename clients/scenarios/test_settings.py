"""No cause is swallowed, and no setting is ignored."""

import re
import socket

import pytest

from cluster import SecureServer, server_binary
from ingress import Ingress
from libraries import IS_SOAK, run
from network import Node
from testkit import reserve_port, wait_until


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with SecureServer(tmp_path_factory.mktemp("secure")) as server:
        yield server


def test_grants_and_releases_are_logged(server, worker, name):
    server.declare(name, 1)
    process = worker("loop")
    process.wait_for("use")
    process.stop()
    assert sum(f"{name}:0" in line for line in process.log.splitlines()) >= 2


def test_a_default_member_id_names_the_process(server, worker, name):
    server.declare(name, 1)
    with Node(server.address, "127.0.0.1", 0) as node:
        process = worker("monthly", BATON_SERVERS=node.address)
        process.wait_for("start")
        if IS_SOAK:
            node.fault = "replaced"
            process.wait_for("end")
            node.fault = None
            wait_until(lambda: len(server.describe(name)["members"]) == 2)
    host = socket.gethostname().partition(".")[0][:63]
    members = [member["member_id"] for member in server.describe(name)["members"]]
    assert members
    for member in members:
        assert re.fullmatch(rf"{host}-{process.process.pid}-[0-9a-f]{{12}}", member)


def test_an_error_carries_the_code_of_the_server(server, worker, name):
    server.declare(name, 1)
    for committed in ("none", "1"):
        process = worker("offsets")
        assert process.wait_for("error") == [["0", "INVALID_OFFSET"]]
        assert process.events("committed") == [["0", committed]]
        process.stop()


def test_a_server_that_is_down_is_named(worker):
    port = reserve_port()
    process = worker("loop", BATON_SERVERS=f"localhost:{port}")
    wait_until(lambda: f"localhost:{port}" in process.log and "refused" in process.log.lower())


def test_the_page_of_a_proxy_is_logged_once(server, worker, name):
    server.declare(name, 1)
    with Ingress(server.address) as ingress:
        ingress.status = 403
        process = worker("loop", BATON_SERVERS=ingress.url)
        wait_until(lambda: ingress.refused >= 4 and " 403" in process.log)
        lines = process.log.replace(ingress.url.rpartition(":")[2], "").replace(name, "")
        assert sum(" 403" in line for line in lines.splitlines()) == 1
        ingress.status = None
        process.wait_for("use")


def test_the_path_of_an_address_is_used(server, worker, name):
    server.declare(name, 1)
    with Ingress(server.address, "/baton") as ingress:
        process = worker("offsets", BATON_SERVERS=ingress.url)
        process.wait_for("error")
        process.stop()
    assert server.offsets(name) == {0: 1} and server.owners(name) == {}


def test_an_invalid_address_is_refused_at_the_start(worker):
    process = worker("loop", BATON_SERVERS="ftp://localhost")
    assert process.process.wait(60) == 1
    assert "ftp://localhost" in process.output


def test_a_wrong_ca_is_named(secure, worker):
    process = worker("loop", BATON_SERVERS=secure.settings["BATON_SERVERS"])
    wait_until(lambda: "certificate" in (process.log + process.output).lower())


def test_a_token_may_end_with_a_newline(secure, worker, name):
    secure.declare(name, 1)
    token = (secure.files / "member.token").read_text().strip()
    worker("loop", BATON_TOKEN=f"{token}\r\n", **secure.settings).wait_for("use")


def test_a_rotated_token_file_costs_no_partition(secure, worker, name, tmp_path):
    secure.declare(name, 1)
    principals, file = secure.files / "principals", tmp_path / "worker.token"
    create = [server_binary(), "token", "create", name, "--role", "admin", "--file", principals]
    old = run(*create)
    old_line = principals.read_text().splitlines(keepends=True)[-1]
    new = run(*create)
    wait_until(lambda: secure.succeeds(new, "topic", "list"))
    file.write_text(old)
    process = worker("loop", BATON_TOKEN_FILE=file, **secure.settings)
    process.wait_for("use")
    file.write_text(new)
    principals.write_text(principals.read_text().replace(old_line, ""))
    wait_until(lambda: not secure.succeeds(old, "topic", "list"))
    # Longer than a long poll.
    process.wait_for("use", len(process.events("use")) + 30)
    assert len(process.events("start")) == 1 and not process.events("end")


def test_a_static_member_keeps_its_partitions_while_it_restarts(server, worker, name):
    server.declare(name, 4)
    first = worker("loop", INSTANCE_ID="a")
    first.wait_for("start", 4)
    second = worker("loop", INSTANCE_ID="b")
    second.wait_for("start", 2)
    partitions = second.working()
    second.stop()
    restarted = worker("loop", INSTANCE_ID="b")
    restarted.wait_for("use")
    wait_until(lambda: restarted.working() == partitions)
    assert len(first.events("start")) == 4
