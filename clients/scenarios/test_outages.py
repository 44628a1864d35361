"""With a long session, a service keeps working while all of Baton's nodes are down.

The libraries share one outage, because it takes two minutes.
"""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cluster import Server
from counter_service import Counters, Service, post, printed_by, wait_for_count
from libraries import COUNTERS, for_soak
from processes import Process
from relay import Relay
from testkit import accepts, reserve_port, reserve_ports, wait_until

KEYS = ["acme", "bolt"]
SESSION_MS = 300_000
OUTAGE_SECONDS = 120
DATABASE_FAILURE_SECONDS = 5
STALL_MAX_SECONDS = 20


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    """A cluster that can restart on the same ports."""
    with Server(tmp_path, nodes=3, port=reserve_ports(3)[0]) as server:
        yield server


class Deployment:
    """One library's services: one with a database, and one in memory behind a router."""

    def __init__(self, server: Server, counters: Counters, package: str, url: str) -> None:
        self.package = package
        self.memory = Service(server, counters, f"{package}-memory")
        self.stored = Service(server, counters, f"{package}-stored", DATABASE_URL=url)
        self.ports: dict[Service, int] = {}
        for service in (self.memory, self.stored):
            server.set_session(service.group, SESSION_MS)
            server.set_keys(service.group, KEYS)
            self.ports[service] = service.add_server()
        self.grants = {service: wait_until(service.settled_grants) for service in self.ports}
        self.caller = self.memory.start_caller(KEYS, delay_ms=200)
        wait_until(lambda: self.memory.has_served_all(printed_by(self.caller)))
        self.check_stored_count(1)

    def check_routing(self) -> None:
        goal = len(printed_by(self.caller)) + len(KEYS)
        wait_until(lambda: len(printed_by(self.caller)) >= goal, STALL_MAX_SECONDS, self.package)
        # Without a database, a count restarts with its handler.
        for key in KEYS:
            counts = [body["count"] for body in printed_by(self.caller) if body["key"] == key]
            assert counts == list(range(1, len(counts) + 1)), f"{self.package}: {key} restarted"

    def check_stored_count(self, expected: int) -> None:
        body = wait_until(lambda: post(self.ports[self.stored], "acme").body, what=self.package)
        assert body["count"] == expected, self.package

    def check_tokens_after_reconnecting(self, server: Server) -> None:
        for service, port in self.ports.items():
            # A member that works on a new key has reconnected.
            server.set_keys(service.group, [*KEYS, "new"])
            wait_for_count(port, "new")
            assert self.grants[service] < wait_until(service.settled_grants), service.group


def keep_routing(deployments: list[Deployment], until: float) -> None:
    while time.monotonic() < until:
        for deployment in deployments:
            deployment.check_routing()


def check_database_failure(deployments: list[Deployment], proxy: Relay, postgres: str) -> None:
    def measure_stall(deployment: Deployment) -> tuple[str, float]:
        deployment.check_stored_count(2)
        return deployment.package, round(time.monotonic() - began, 1)

    began = time.monotonic()
    proxy.redirect(f"127.0.0.1:{reserve_port()}")
    threading.Timer(DATABASE_FAILURE_SECONDS, proxy.redirect, [postgres]).start()
    with ThreadPoolExecutor(len(deployments)) as pool:
        stalls = dict(pool.map(measure_stall, deployments))
    print("stalls in seconds:", stalls)
    assert all(DATABASE_FAILURE_SECONDS <= stall < STALL_MAX_SECONDS for stall in stalls.values())


@for_soak
@pytest.mark.packages(*COUNTERS)
def test_services_with_long_sessions_outlast_an_outage(
    server: Server, counter_tables: Any, start: Callable[..., Process]
) -> None:
    postgres = f"{counter_tables.info.host}:{counter_tables.info.port}"
    with Relay([postgres]) as proxy:
        url = counter_tables.url.replace(postgres, proxy.address)
        # The end of this block stops the nodes.
        with server:
            deployments = [
                Deployment(server, partial(start, package, COUNTERS[package]), package, url)
                for package in COUNTERS
            ]
        wait_until(lambda: not any(accepts(server.port + node) for node in range(3)))

        began = time.monotonic()
        keep_routing(deployments, began + OUTAGE_SECONDS / 4)
        check_database_failure(deployments, proxy, postgres)
        keep_routing(deployments, began + OUTAGE_SECONDS)

        with Server(server.folder, nodes=3, port=server.port) as restarted:
            for deployment in deployments:
                deployment.check_tokens_after_reconnecting(restarted)
                deployment.check_routing()
                deployment.check_stored_count(3)
