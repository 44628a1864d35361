"""A router leaves a node that fails, and repeats only requests that no owner has answered."""

import json
import socket
import struct
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest

from cluster import Server
from ingress import Ingress
from libraries import IS_SOAK, for_soak
from network import Node, fail_current, two_nodes
from processes import Process
from relay import Listener, Responder
from testkit import reserve_port, wait_until

CLIENTS = {
    "python": ["urllib", "requests", "httpx", "aiohttp"],
    "node": ["fetch", "axios", "got"],
    "go": ["net/http"],
    "java": ["java.net.http", "HttpURLConnection", "okhttp", "apache", "spring"],
    "rust": ["reqwest"],
}
RETRIED = ["refused", "closed", "reset", "421"]
ANSWERED = ["500", "garbage", "empty", "slow", "slow-body"]


@pytest.mark.packages("python")
@pytest.mark.parametrize(
    "topology", ["balancer", *(pytest.param(t, marks=for_soak) for t in ("list", "name"))]
)
def test_a_router_leaves_a_faulty_node(server, start, counters, name, tmp_path, topology):
    def serve():
        return start("python", ["counters.py"], "serve", str(reserve_port()), GROUP=name)

    def reaches_the_owner():
        assert caller.process.poll() is None
        (key,) = server.get(f"/v1/groups/{name}/keys")["items"]
        last = json.loads(caller.output.rpartition("\n")[2] or "{}")
        return key["member_id"] and last.get("token") == key["token"]

    server.set_session(name, 60_000)
    server.set_keys(name, ["acme"])
    with two_nodes(server, topology, tmp_path) as (nodes, settings):
        owner, caller = serve(), counters("call", "acme", **settings)
        wait_until(reaches_the_owner)
        # The first lookup may have gone to another node than the polls.
        wait_until(lambda: sum(node.accepted for node in nodes) >= (5 if topology == "list" else 3))
        for fault in ["silent"] + ["isolated", "no-token"] * IS_SOAK:
            _, healthy = fail_current(nodes, fault)
            failed_at, asked = time.monotonic(), len(healthy.asked_at)
            owner.stop()
            owner = serve()
            wait_until(reaches_the_owner)
            # Two seconds, and some room for scheduling.
            assert not IS_SOAK or healthy.asked_at[asked] - failed_at < 2.5, fault


def test_a_router_that_falls_behind_gets_only_the_changes(
    server: Server, counters: Callable[..., Process], name: str
) -> None:
    server.set_keys(name, ["acme"])
    with Ingress(server.address) as ingress:
        counters("call", "acme", BATON_SERVERS=ingress.url)
        wait_until(lambda: ingress.reloads)
        ingress.status, began = 502, time.monotonic()
        wait_until(lambda: ingress.refused)
        for number in range(20):
            server.set_keys(name, ["acme", str(number)])
            server.call("GET", f"/v1/groups/{name}/routes")
        accepted, ingress.status = ingress.accepted, None
        wait_until(lambda: ingress.accepted > accepted)
        # A node keeps the changes for 10 s.
        assert not any("since" in path for path in ingress.reloads) or time.monotonic() > began + 9


@pytest.mark.packages("python")
def test_a_router_with_a_rejected_token_backs_off(
    server: Server, start: Callable[..., Process], counters: Callable[..., Process], name: str
) -> None:
    def attempts_before_pauses() -> list[int]:
        gaps = (b - a for a, b in pairwise(node.asked_at[asked:]))
        return [count for count, gap in enumerate(gaps, 1) if gap > 0.35]

    server.set_keys(name, ["acme"])
    start("python", ["counters.py"], "serve", str(reserve_port()), GROUP=name)
    with Node(server.address, "127.0.0.1", 0) as node:
        caller = counters("call", "acme", BATON_SERVERS=node.address)
        wait_until(lambda: caller.output and node.accepted >= 3)
        node.fault, asked = "no-token", len(node.asked_at)
        # One round of eight, and then one for each of the four shorter pauses.
        assert wait_until(attempts_before_pauses)[0] <= 12
        node.fault, accepted = None, node.accepted
        wait_until(lambda: node.accepted > accepted)


@for_soak
def test_the_polls_of_released_routers_fit_into_15_seconds(server, name):
    server.set_keys(name, ["acme"])
    path = f"/v1/groups/{name}/routes"
    since = server.get(path)["revision"]
    url = f"http://{server.address}{path}?since={since}&wait_ms=20000"
    with urllib.request.urlopen(url, timeout=15) as response:
        assert json.load(response)["routes"] == []


class RefusingOwner(Responder):
    def do_POST(self) -> None:
        self.respond(421, b"{}", [("connection", "close")])


@pytest.mark.packages("python")
def test_a_timeout_names_the_state_of_the_key(
    server: Server, start: Callable[..., Process], counters: Callable[..., Process], name: str
) -> None:
    def start_owner(group: str, address: str) -> str:
        server.set_session(group, 60_000)
        start("python", ["worker.py"], "monthly", GROUP=group, TOPIC="", ADDRESS=address)
        return wait_until(lambda: server.owners(group).get(0))

    groups = [f"{name}-{number}" for number in range(4)]
    for group in groups:
        server.set_keys(group, ["acme"])
    suspended, unowned, refusing, unreachable = groups
    wait_until(lambda: server.call("PATCH", f"/v1/groups/{suspended}/keys", {"suspend": ["acme"]}))
    closed = f"127.0.0.1:{reserve_port()}"
    with Listener(RefusingOwner) as owner:
        member = start_owner(refusing, owner.address)
        expected = {
            suspended: ["is suspended", f"baton keys resume {suspended} acme"],
            unowned: ["has no owner", f"baton group why {unowned}"],
            refusing: ["refuses", member, owner.address, f"baton group why {refusing}"],
            unreachable: ["cannot be reached", start_owner(unreachable, closed), closed],
        }
        callers = [counters("call", "acme", GROUP=group, TIMEOUT_MS=8_000) for group in groups]
        for group, caller in zip(groups, callers, strict=True):
            assert caller.process.wait(90) == 1
            assert [phrase for phrase in expected[group] if phrase not in caller.log] == []


@pytest.mark.packages("python")
def test_a_timeout_names_the_new_owner_of_a_key_that_moved_during_the_attempt(
    server: Server, start: Callable[..., Process], counters: Callable[..., Process], name: str
) -> None:
    arrived = threading.Event()
    may_respond = threading.Event()

    class SlowOwner(RefusingOwner):
        def do_POST(self) -> None:
            arrived.set()
            may_respond.wait(60)
            super().do_POST()

    server.set_keys(name, ["acme"])
    server.set_session(name, 60_000)
    with Listener(SlowOwner) as owner, Ingress(server.address) as ingress:
        for _ in range(2):
            start("python", ["worker.py"], "monthly", GROUP=name, TOPIC="", ADDRESS=owner.address)
        wait_until(lambda: len(server.describe(name)["members"]) == 2)
        old = wait_until(lambda: server.owners(name).get(0))
        caller = counters("call", "acme", BATON_SERVERS=ingress.url, TIMEOUT_MS=6_000)
        wait_until(arrived.is_set)
        deadline = time.monotonic() + 6
        wait_until(lambda: server.call("POST", f"/v1/groups/{name}/members/{old}/drain"))
        (new,) = wait_until(lambda: set(server.owners(name).values()) - {old})
        # The second poll from now has the new route, and the third shows that it was applied.
        polls = ingress.accepted + 3
        wait_until(lambda: ingress.accepted >= polls and time.monotonic() > deadline)
        may_respond.set()
        assert caller.process.wait(60) == 1
    assert "has moved" in caller.log and new in caller.log and old not in caller.log


class Owner(Responder):
    """Fails in the way that the key names. It does so twice, because some clients retry once."""

    def do_POST(self):
        key, self.close_connection = self.path[1:], True
        self.server.requests[key] += 1
        if "chunked" in self.headers.get("transfer-encoding", ""):
            self.rfile.read(len(b"0\r\n\r\n"))
        close = [("connection", "close")]
        if key == "refused" or self.server.requests[key] > 2:
            self.respond(200, b"[1]", close)
        elif key.isdigit():
            self.respond(int(key), b"[1]", close)
        elif key in ("garbage", "empty"):
            self.respond(200, b"connection reset" if key == "garbage" else b" ", close)
        elif key == "reset":
            self.request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.request.close()
        elif key.startswith("slow"):
            if key == "slow-body":
                self.wfile.write(
                    b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 1\r\n\r\n"
                )
            # Longer than the senders' timeout, which in java.net.http does not cover the body.
            time.sleep(6)
            self.wfile.write(b"?")


@for_soak
@pytest.mark.parametrize(
    ("language", "sender"),
    [
        pytest.param(language, sender, marks=pytest.mark.packages("python", f"{language}-senders"))
        for language, senders in CLIENTS.items()
        for sender in senders
    ],
)
def test_only_connection_errors_and_421_are_retried(server, start, name, language, sender):
    keys, files = RETRIED + ANSWERED, ["send"] if language == "go" else []
    server.set_keys(name, keys)
    settings = {"GROUP": name, "CLOSED": f"127.0.0.1:{reserve_port()}"}
    with Listener(Owner) as owner:
        start("python", ["worker.py"], "monthly", GROUP=name, TOPIC="", ADDRESS=owner.address)
        owner.requests = Counter()
        caller = start(f"{language}-senders", files, sender, *keys, **settings)
        assert caller.process.wait() == 0
        assert [key for (key,) in caller.events("ok")] == RETRIED
        assert [owner.requests[key] for key in ANSWERED] == [1] * len(ANSWERED)
