"""Lease renewal does not depend on the program, and the program never outlives its lease."""

import re
import signal
import struct
from collections.abc import Callable

import pytest

from cluster import Server
from ingress import Ingress
from libraries import WORKERS, for_soak, run
from processes import Process
from testkit import wait_until


@pytest.mark.quick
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
@pytest.mark.alone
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


@pytest.fixture(scope="session")
def wall_clock_library(tmp_path_factory):
    library = tmp_path_factory.mktemp("clock") / "wall_clock.so"
    run("cc", "-shared", "-fPIC", "-o", library, WORKERS / "wall_clock.c")
    return library


def test_only_a_jump_of_the_wall_clock_beyond_the_lease_restarts_a_handler(
    server, worker, library, name, wall_clock_library, tmp_path
):
    def shift_to(seconds):
        with shift.open("r+b") as file:
            file.write(struct.pack("q", seconds))

    if library == "go":
        pytest.skip("Go reads its clocks without the C library, so its own tests cover this")
    server.declare(name, 1)
    # The lease outlasts the test.
    server.set_session(name, 300_000)
    shift = tmp_path / "shift"
    shift.write_bytes(struct.pack("q", 0))
    with Ingress(server.address) as ingress:
        settings = {"LD_PRELOAD": wall_clock_library, "WALL_CLOCK_SHIFT": shift}
        process = worker("monthly", BATON_SERVERS=ingress.url, **settings)
        process.wait_for("start")

        shift_to(-3_600)
        seen = len(ingress.heartbeats)
        wait_until(lambda: [h for h in ingress.heartbeats[seen + 1 :] if h.get("wait_ms")])

        # A heartbeat that does not wait replaces the long poll.
        seen = len(ingress.heartbeats)
        shift_to(-3_595)
        wait_until(lambda: [h for h in ingress.heartbeats[seen:] if not h.get("wait_ms")])
        assert len(process.events("start")) == 1 and not process.events("end")

        # The wall clock is still behind its start. The handler sleeps, and checks nothing.
        ingress.status = 502
        shift_to(-3_000)
        process.wait_for("end")
        ingress.status = None
        process.wait_for("start", 2)
        seen = ingress.accepted
        wait_until(lambda: ingress.accepted > seen)
        assert process.working() and len(process.events("start")) == 2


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


def test_a_failed_key_is_retried_while_heartbeats_fail_unless_it_is_fenced(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    def has_given_up() -> bool:
        return bool(re.search("giv(ing|en) up", process.log))

    server.declare(name, 1)
    server.set_session(name, 300_000)
    with Ingress(server.address) as ingress:
        process = worker("loop", BATON_SERVERS=ingress.url, MAX_BACKOFF_MS=50)
        process.wait_for("use")
        ingress.status = 502
        wait_until(lambda: ingress.refused >= 3)
        process.create("outage")
        process.wait_for("start", 8)
        process.remove("outage")
        process.wait_for("use", len(process.events("use")) + 1)
        assert not has_given_up()
        process.create("fenced")
        wait_until(has_given_up)


def test_a_process_rejoins_with_its_last_revision(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    """With revision 0, a group that was deleted would take it for a new process (safety.md 6)."""

    def remove() -> None:
        member = wait_until(lambda: server.owners(name))[0]
        server.call("DELETE", f"/v1/groups/{name}/members/{member}?force=true")

    def lapse_and_delete() -> None:
        ingress.status = 502
        wait_until(lambda: server.call("DELETE", f"/v1/groups/{name}?force=true"))
        ingress.status = None

    server.declare(name, 1)
    server.shorten_sessions(name)
    with Ingress(server.address) as ingress:
        process = worker("monthly", BATON_SERVERS=ingress.url)
        for end_membership in (remove, lapse_and_delete):
            wait_until(lambda: process.working() and ingress.heartbeats[-1]["member_epoch"])
            last, starts = ingress.heartbeats[-1], len(process.events("start"))
            ingress.heartbeats = [last]
            end_membership()
            process.wait_for("start", starts + 1)
            joins = [h for h in ingress.heartbeats if h["member_epoch"] == 0]
            assert {join["incarnation"] for join in joins} == {last["incarnation"]}
            assert min(j["assignment_revision"] for j in joins) >= last["assignment_revision"] > 0
