"""A worker makes way for an overloaded node. `cargo xtask soak overload` overloads real ones."""

import json
import time
from itertools import pairwise

import pytest

from ingress import Ingress
from testkit import wait_until

REFUSALS = 4
OVERLOAD = {
    "type": "urn:baton:problem:unavailable",
    "title": "The group or the cluster is unavailable",
    "status": 503,
    "code": "UNAVAILABLE",
    "detail": "the node is shedding load",
    "action": "Retry after retry_after_ms.",
    "retriable": True,
    "retry_after_ms": 400,
    "limit": "load",
}


def refused_then_served(server, worker, name, is_refused):
    """Runs a worker until it has committed. Returns the times of the refused requests and of the
    next one, and whether each connection with a refusal was used again."""
    server.set_keys(name, ["acme"])
    times, unused_ports = [], set()

    def intercept(request):
        unused_ports.discard(request.port)
        if is_refused(request) and len(times) <= REFUSALS:
            times.append(time.monotonic())
            if len(times) <= REFUSALS:
                unused_ports.add(request.port)
                return 503, OVERLOAD
        return None

    with Ingress(server.address) as ingress:
        ingress.keeps_connections, ingress.intercept = True, intercept
        worker("offsets", TOPIC="", BATON_SERVERS=ingress.url).wait_for("error")
    assert len(times) == REFUSALS + 1
    return times, not unused_ports


@pytest.mark.parametrize("method", ["POST", "GET", "PUT"], ids=["join", "read", "commit"])
def test_a_refusal_for_overload_keeps_its_connection_and_is_retried_no_sooner_than_asked(
    server, worker, name, method
):
    def is_refused(request):
        return request.method == method and f"/groups/{name}/" in request.path

    times, has_kept_connections = refused_then_served(server, worker, name, is_refused)
    assert min(later - earlier for earlier, later in pairwise(times)) >= 0.39
    assert has_kept_connections


def test_a_starting_worker_joins_on_the_connection_that_has_answered_its_surveys(
    server, worker, name
):
    server.set_keys(name, ["acme"])
    probes, joins = [], []

    def record(request):
        if request.path == "/healthz":
            probes.append(request.port)
        elif request.path.endswith("/heartbeat"):
            joins.append(request.port)

    with Ingress(server.address) as a, Ingress(server.address) as b, Ingress(server.address) as c:
        a.status = c.status = 502
        b.keeps_connections, b.intercept = True, record
        process = worker("offsets", TOPIC="", BATON_SERVERS=f"{a.url},{b.url},{c.url}")
        wait_until(lambda: len(probes) >= 3)
        a.refuses_read, a.status = lambda path: path == "/healthz", None
        c.status = None
        process.wait_for("error")
    assert len({*probes, joins[0]}) == 1
    assert not a.heartbeats


def test_a_starting_worker_waits_longer_for_addresses_that_have_timed_out(server, worker, name):
    server.set_keys(name, ["acme"])

    def delay(request):
        if request.path == "/healthz":
            time.sleep(3.5)

    with Ingress(server.address) as a, Ingress(server.address) as b:
        a.intercept = b.intercept = delay
        worker("offsets", TOPIC="", BATON_SERVERS=f"{a.url},{b.url}").wait_for("error")
        assert a.heartbeats or b.heartbeats


def test_a_commit_gets_twice_the_time_after_a_timeout(server, worker, name):
    server.set_keys(name, ["acme"])
    limits = []

    def delay_commits(request):
        if request.method == "PUT" and len(limits) < 3:
            limits.append(json.loads(request.body)["timeout_ms"])
            time.sleep(1.7 if len(limits) < 3 else 0)

    with Ingress(server.address) as ingress:
        ingress.intercept = delay_commits
        worker("offsets", TOPIC="", BATON_SERVERS=ingress.url).wait_for("error")
    # Some libraries also send the handler's next commit, whose offset is invalid.
    assert limits in ([1_500, 3_000], [1_500, 3_000, 1_500])
