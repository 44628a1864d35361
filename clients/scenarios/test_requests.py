"""Requests get the state that a handler publishes, and a release or a retry waits for them."""

import itertools
import re
import signal
from collections.abc import Callable

import pytest

from cluster import Server
from libraries import for_soak
from processes import Process
from testkit import wait_until

Worker = Callable[..., Process]
REQUEST_IDS = map(str, itertools.count(1))


def send(process: Process) -> str | None:
    """Sends a request for partition 0. Returns its id if it is admitted."""
    request = next(REQUEST_IDS)
    process.create(f"request-{request}")
    wait_until(lambda: [request] in process.events("refused") or state_of(process, request))
    return request if state_of(process, request) else None


def admit(process: Process) -> str:
    request = send(process)
    assert request, "the request was refused"
    return request


def state_of(process: Process, request: str) -> str | None:
    return dict(process.events("admitted")).get(request)


def finish(process: Process, request: str, how: str = "finish") -> str:
    """Returns the result of the request's last `check`."""
    process.create(f"{how}-{request}")
    return wait_until(lambda: dict(process.events("finished")).get(request))


def refuses(process: Process, count: int = 1) -> bool:
    """Each request takes at least 50 ms, so many of them also give a mistake time to show."""
    for _ in range(count):
        if request := send(process):
            finish(process, request)
            return False
    return True


def count_events(process: Process, kind: str) -> int:
    """Counts only the events of partition 0."""
    return sum(words[0] == "0" for words in process.events(kind))


def wait_for_turns(process: Process, turns: int) -> None:
    goal = count_events(process, "use") + turns
    wait_until(lambda: count_events(process, "use") >= goal or count_events(process, "end"))
    assert not count_events(process, "end"), "the handler was asked to stop"


def owner_path(server: Server, group: str) -> str:
    member = wait_until(lambda: server.owners(group).get(0))
    return f"/v1/groups/{group}/members/{member}"


def drain_owner(server: Server, group: str) -> None:
    path = owner_path(server, group)
    wait_until(lambda: server.call("POST", f"{path}/drain"))


def test_requests_need_published_state_and_delay_a_retry(
    server: Server, worker: Worker, name: str
) -> None:
    server.declare(name, 1)
    process = worker("serve", create=["hold"], MAX_BACKOFF_MS=50)
    process.wait_for("start")
    assert refuses(process)
    process.remove("hold")
    process.wait_for("published")

    # A request's own error does not fail the handler.
    assert finish(process, admit(process), "raise") == "ok"
    wait_for_turns(process, 2)
    running = admit(process)
    assert state_of(process, running) == "1"

    process.create("outage")
    wait_until(lambda: "the database is down" in process.log and server.health(name) == (1, 0))
    process.remove("outage")
    process.create("hold")
    assert refuses(process, 10) and count_events(process, "start") == 1
    assert finish(process, running) == "ok"
    process.wait_for("start", 2)
    assert refuses(process), "the failed call's state is still published"
    process.remove("hold")
    process.wait_for("published", 2)
    assert state_of(process, admit(process)) == "2"


def test_a_routers_timeout_inside_a_request_is_not_a_refusal(
    server: Server, worker: Worker, name: str
) -> None:
    def times_out_after_an_attempt() -> bool:
        request = admit(process)
        process.create(f"call-{request}")
        finish(process, request)
        wait_until(lambda: [request] in process.events("failed") + process.events("refused"))
        return [request] in process.events("attempt")

    server.declare(name, 1)
    process = worker("serve", ADDRESS="127.0.0.1:1")
    process.wait_for("published")
    wait_until(times_out_after_an_attempt)
    assert process.events("refused") == []


@pytest.mark.parametrize("cause", ["move", "shutdown"])
def test_a_release_waits_for_requests_before_it_stops_the_handler(
    server: Server, worker: Worker, name: str, cause: str
) -> None:
    server.declare(name, 2)
    owner = worker("serve", SHUTDOWN_TIMEOUT_MS=100_000)
    owner.wait_for("published", 2)
    first = admit(owner)
    last = admit(owner)
    if cause == "move":
        drain_owner(server, name)
    else:
        owner.signal(signal.SIGTERM)
    successor = worker("loop")
    # The partition without requests is not delayed.
    wait_until(lambda: 1 in successor.working() and refuses(owner))
    assert finish(owner, first) == "ok"
    wait_for_turns(owner, 5)
    assert refuses(owner) and successor.working() == {1}

    assert finish(owner, last, "raise") == "ok"
    wait_until(lambda: 0 in successor.working(), 30)
    assert owner.working() == set()
    if cause == "shutdown":
        assert owner.process.wait(60) == 0


@pytest.mark.parametrize("outcome", ["return", "outage"])
def test_a_release_waits_for_requests_that_outlive_the_handler(
    server: Server, worker: Worker, name: str, outcome: str
) -> None:
    server.declare(name, 1)
    files = ["return"] if outcome == "return" else []
    process = worker("serve", create=files, MAX_BACKOFF_MS=50, SHUTDOWN_TIMEOUT_MS=100_000)
    process.wait_for("published")
    finish(process, admit(process))
    running = admit(process)
    if outcome == "outage":
        process.create("outage")
        wait_until(lambda: refuses(process))
    process.signal(signal.SIGTERM)
    wait_until(lambda: refuses(process))
    assert refuses(process, 10) and server.owners(name)
    assert finish(process, running) == "ok"
    assert process.process.wait(60) == 0
    assert server.owners(name) == {} and count_events(process, "start") == 1


# 300 refusals outlast the 10 s after which some libraries rejoin despite work that is stuck.
@pytest.mark.parametrize("refusals", [10, pytest.param(300, marks=for_soak)])
def test_a_loss_does_not_wait_for_requests_but_the_next_handler_does(
    server: Server, worker: Worker, name: str, refusals: int
) -> None:
    server.declare(name, 1)
    server.set_session(name, 9_000)
    process = worker("serve")
    process.wait_for("published")
    running = admit(process)
    server.call("DELETE", f"{owner_path(server, name)}?force=true")
    process.wait_for("end")
    assert refuses(process, refusals) and count_events(process, "start") == 1
    assert finish(process, running) == "lost"
    process.wait_for("published", 2)
    assert state_of(process, admit(process)) == "2"


@for_soak
def test_a_request_that_exceeds_the_rebalance_timeout_loses_the_partition(
    server: Server, worker: Worker, name: str
) -> None:
    server.declare(name, 1)
    server.set_session(name, 9_000)
    owner = worker("serve", REBALANCE_TIMEOUT_MS=1_000)
    owner.wait_for("published")
    running = admit(owner)
    drain_owner(server, name)
    worker("loop").wait_for("start", seconds=45)
    owner.wait_for("end")
    assert finish(owner, running) == "lost"


@for_soak
def test_the_shutdown_timeout_does_not_confirm_a_release(
    server: Server, worker: Worker, name: str
) -> None:
    server.declare(name, 1)
    owner = worker("serve", SHUTDOWN_TIMEOUT_MS=1_000)
    owner.wait_for("published")
    admit(owner)
    owner.signal(signal.SIGTERM)
    owner.process.wait(30)
    successor = worker("loop")
    worker("loop", GROUP=f"{name}-clock").wait_for("use", 20)
    assert successor.events("start") == []


@for_soak
def test_a_request_that_blocks_every_retry_moves_the_partition(
    server: Server, worker: Worker, name: str
) -> None:
    server.declare(name, 1)
    server.set_session(name, 9_000)
    owner = worker("serve", MAX_BACKOFF_MS=50)
    owner.wait_for("published")
    running = admit(owner)
    owner.create("outage")
    successor = worker("loop")
    wait_until(lambda: "requests are still running after the handler failed" in owner.log)
    successor.wait_for("start")
    assert finish(owner, running) == "lost" and count_events(owner, "start") == 1


@for_soak
def test_a_removed_member_does_not_rejoin_while_a_request_runs(
    server: Server, worker: Worker, name: str
) -> None:
    server.declare(name, 1)
    server.set_session(name, 300_000)
    process = worker("serve")
    process.wait_for("published")
    running = admit(process)
    server.call("DELETE", f"{owner_path(server, name)}?force=true")
    process.wait_for("end")
    assert refuses(process, 300) and server.describe(name)["holds"]
    wait_until(lambda: re.search("a request is still running|its running requests", process.log))
    finish(process, running)
    process.wait_for("published", 2)
