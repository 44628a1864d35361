"""The server knows which keys are loading or failing, and an operator can suspend a key."""

import time
from collections import Counter

import pytest

from libraries import for_soak
from testkit import wait_until


@pytest.fixture
def errors(server, name):
    """Returns the errors that the server shows for the group, as one text."""

    def errors():
        stalls = server.describe(name).get("health", {}).get("stalls", [])
        return " ".join(stall.get("error") or "" for stall in stalls)

    return errors


def test_a_key_is_reported_as_loading_then_as_failing(server, worker, name, errors):
    server.set_keys(name, ["acme"])
    process = worker("warm", TOPIC="", create=["hold"])
    wait_until(lambda: server.health(name) == (0, 1))
    process.remove("hold")
    wait_until(lambda: server.health(name) == (0, 0))
    process.create("outage")
    wait_until(lambda: "the database is down" in errors())


@for_soak
@pytest.mark.parametrize(
    ("handler", "fault", "error"),
    [("loop", "outage", "the database is down"), ("warm", "broken", "the snapshot is missing")],
    ids=["handler", "prepare"],
)
def test_a_failure_lasts_until_a_retry_works(server, worker, name, errors, handler, fault, error):
    server.set_keys(name, ["acme"])
    process = worker(handler, TOPIC="", create=[fault])
    wait_until(lambda: error in errors())

    def is_failing_until(condition):
        is_failing = server.health(name) == (1, 0)
        assert is_failing or condition()
        return condition()

    # The third failure gives the key up, and it returns because there is no other worker.
    wait_until(lambda: is_failing_until(lambda: "failed 3 times:" in process.log))
    process.remove(fault)
    wait_until(lambda: is_failing_until(lambda: len(process.events("use")) >= 5))
    wait_until(lambda: server.health(name) == (0, 0))


@for_soak
def test_a_missed_progress_timeout_is_a_failure(server, worker, name, errors):
    server.declare(name, 1)
    worker("monthly", PROGRESS_TIMEOUT_MS=1_000)
    wait_until(lambda: "no progress" in errors())


@for_soak
def test_a_loading_key_moves_without_waiting_for_its_successor(server, worker, name):
    server.set_keys(name, ["acme", "globex"])
    first = worker("warm", TOPIC="", create=["hold"])
    wait_until(lambda: server.health(name) == (0, 2))
    second = worker("warm", TOPIC="", create=["hold"])
    wait_until(lambda: len(set(server.owners(name).values())) == 2, 20)
    wait_until(lambda: server.health(name) == (0, 2))
    for process in (first, second):
        process.remove("hold")
        process.wait_for("start")
    began = time.monotonic()
    wait_until(lambda: server.health(name) == (0, 0))
    # The report does not wait for the long poll, which takes 2 s.
    assert time.monotonic() - began < 1.5
    assert len(first.events("start")) == 1


@for_soak
def test_a_suspended_key_resumes_at_its_new_offset(server, worker, name):
    workers = [worker("offsets", TOPIC="") for _ in range(3)]

    def events(kind):
        return [words for process in workers for words in process.events(kind)]

    def is_settled():
        return list(Counter(server.owners(name).values()).values()) == [3, 3, 3]

    wait_until(lambda: len(server.describe(name)["members"]) == 3)
    server.set_keys(name, [f"tenant-{number}" for number in range(9)])
    wait_until(lambda: len(server.offsets(name)) == 9 and is_settled())
    starts, path = len(events("start")), f"/v1/groups/{name}"
    assert server.call("PATCH", f"{path}/keys", {"suspend": ["tenant-4"], "reason": "a bad record"})
    wait_until(lambda: len(server.owners(name)) == 8)
    [number] = set(range(9)) - server.owners(name).keys()
    server.call("PUT", f"{path}/offsets", {"offsets": [{"key": "tenant-4", "offset": 4712}]})
    assert server.offsets(name)[number] == 4712
    assert server.call("PATCH", f"{path}/keys", {"resume": ["tenant-4"]})
    wait_until(lambda: [str(number), "4712"] in events("committed") and is_settled())
    other_moves = len(events("start")) - starts - 1
    assert other_moves <= 2
