"""A change costs the same however many keys the member holds."""

import sys
from collections.abc import Callable, Iterable
from unittest.mock import Mock

import pytest

from baton_client import _clock
from baton_client._access import Access
from baton_client._lease import CONFIRM_SECONDS_PER_PARTITION, LeaseKeeper
from baton_client._machine import Config, Granted, Json, Machine

ACCEPTS = ["obeys_taken", "leaving_ms", "give_up", "differences"]


def grant(number: int) -> Granted:
    return ("@keys", number), 1


def listing(partitions: Iterable[object]) -> list[Json]:
    items = list(partitions)
    return [{"topic": "@keys", "partitions": items}] if items else []


def keys(numbers: Iterable[int]) -> list[Json]:
    return listing({"partition": n, "token": 1, "key": f"k{n}", "value": f"v{n}"} for n in numbers)


def exchange(machine: Machine, revision: int, **fields: object) -> Json:
    """Answers the heartbeat that is due at time 0, and returns its body."""
    heartbeat = machine.next_heartbeat(0)
    assert heartbeat is not None
    response = {
        "member_epoch": 1,
        "heartbeat_interval_ms": 1_000,
        "lease_ms": 10_000,
        "assignment_revision": revision,
        "assignment": None,
        "pending_revocation": [],
        "taken": [],
        "accepts": ACCEPTS,
    }
    machine.handle_response(heartbeat.ticket.number, response | fields, 0)
    return heartbeat.body


def joined(count: int) -> Machine:
    machine = Machine(Config(["@keys"], "m"), lambda: 0)
    exchange(machine, 1, assignment=keys(range(count)))
    return machine


def count_lines(call: Callable[[], object]) -> int:
    events = 0

    def trace(*_: object) -> Callable[..., object]:
        nonlocal events
        events += 1
        return trace

    former = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(former)
    return events


def test_the_steps_of_a_change_do_not_depend_on_the_other_keys() -> None:
    def cost(count: int) -> int:
        machine = joined(count)

        def change() -> None:
            exchange(machine, 2, granted=keys([count]), assignment_count=count + 1)
            exchange(machine, 3, granted=[], assignment_count=count, taken=listing([0]))
            machine.callback_finished("revoke", [grant(0)], 0)
            assert exchange(machine, 3)["owned"] == []
            exchange(machine, 3)
            machine.next_wakeup()

        return count_lines(change)

    assert cost(2_000) == cost(10)


def test_a_long_poll_lists_only_the_keys_that_are_stopping() -> None:
    machine = joined(100)
    exchange(machine, 2, granted=[], assignment_count=98, pending_revocation=listing([3, 7]))
    # Key 3 is lost, but its handler still runs.
    body = exchange(machine, 3, granted=[], assignment_count=98, pending_revocation=listing([7]))
    assert body["wait_ms"] > 0 and body["owned"] == listing([3, 7])
    assert exchange(machine, 3)["owned"] == listing([3, 7])


@pytest.mark.parametrize("stopping", [0, 500])
def test_a_confirmation_delays_the_next_only_for_keys_that_are_stopping(
    monkeypatch: pytest.MonkeyPatch, stopping: int
) -> None:
    monkeypatch.setattr(_clock, "now", lambda: 0)
    access = Access("127.0.0.1:1", None, None, None, None)
    keeper = LeaseKeeper("g", Config(["@keys"], "m"), {}, access, 30, Mock())
    machine = keeper._machine = joined(2_000)
    keeper._apply_effects()
    revoked, count = listing(range(stopping + 1)), 1_999 - stopping
    exchange(machine, 2, granted=keys([2_000]), assignment_count=count + 1, taken=revoked)
    keeper._apply_effects()
    assert keeper.guards_by_key["k2000"].value == "v2000"

    keeper._finished.append(grant(0))
    keeper._confirm()
    assert keeper._confirm_at == _clock.after(stopping * CONFIRM_SECONDS_PER_PARTITION)
