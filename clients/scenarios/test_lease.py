"""Lease renewal does not depend on the program, and the program never outlives its lease."""

import signal

from ingress import Ingress
from libraries import for_soak
from testkit import wait_until


def test_the_lease_is_renewed_while_the_runtime_is_occupied(server, worker, name):
    server.declare(name, 1)
    server.set_session(name, 9_000)
    # The ingress closes each connection, so each heartbeat needs a new one, to a host name.
    with Ingress(server.address) as ingress:
        process = worker("hog", BATON_SERVERS=ingress.url)
        process.wait_for("hogging")
        before = ingress.accepted
        # More long polls than fit into one session.
        wait_until(lambda: ingress.accepted >= before + 8)
        process.create("finish")
        assert process.wait_for("use")[0] == process.events("start")[0]
        assert len(process.events("start")) == 1


@for_soak
def test_computing_handlers_starve_neither_each_other_nor_the_lease(server, worker, name):
    server.declare(name, 200)
    server.set_session(name, 15_000)
    with Ingress(server.address) as ingress:
        process = worker("compute", BATON_SERVERS=ingress.url, GOMAXPROCS=1)
        process.wait_for("start", 200)
        process.wait_for("turns", 200, 180)
        wait_until(lambda: ingress.accepted >= 12, 180)
        assert not process.events("end") and "no turn" not in process.log


def test_a_liveness_probe_sees_the_end_of_a_member(server, worker, name):
    server.set_keys(name, ["acme"])
    assert worker("ending", TOPIC="").wait_for("ended", 2) == [["false"], ["true"]]


def test_a_sleep_across_a_freeze_returns_false(server, worker, name):
    server.declare(name, 1)
    server.shorten_sessions(name)
    process = worker("loop", INTERVAL_MS=2_000)
    process.wait_for("use")
    process.signal(signal.SIGSTOP)
    wait_until(lambda: server.owners(name) == {})
    starts = process.events("start")
    old = starts[-1]
    used = process.events("use").count(old)
    process.signal(signal.SIGCONT)
    assert int(process.wait_for("start", len(starts) + 1)[-1][1]) > int(old[1])
    assert process.events("use").count(old) == used
    wait_until(lambda: "lost" in process.log)


def test_a_health_probe_sees_whether_the_worker_is_connected(server, worker, name):
    server.declare(name, 1)
    server.shorten_sessions(name)
    with Ingress(server.address) as ingress:
        ingress.status = 502
        process = worker("probe", BATON_SERVERS=ingress.url)
        assert process.wait_for("connected") == [["false"]] and not process.events("owns")
        for status, connected in ((None, "true"), (502, "false"), (None, "true")):
            ingress.status = status
            wait_until(lambda wanted=connected: process.events("connected")[-1] == [wanted])
        process.wait_for("owns")
