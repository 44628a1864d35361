"""Reports of loading and failing partitions. The scenarios test them against a server."""

import pytest

from baton_client import Guard
from baton_client._clock import MS, SECOND
from baton_client._stalls import OTHER_ERRORS, Stalls


def guard(number: int, token: int = 1) -> Guard:
    return Guard(None, "t", number, token)


@pytest.fixture
def stalls() -> Stalls:
    stalls = Stalls(prepares=True)
    stalls.is_accepted = True
    return stalls


def test_a_report_is_bounded_and_lists_failures_first(stalls: Stalls) -> None:
    stalls.note_grants(map(guard, range(10_200)))
    for number in range(10_000, 10_200):
        stalls.note_failure(guard(number), f"{number} \ud800" + "é" * 200, 0)
    report = stalls.report(lambda _: True, 0)
    assert [len(entry["partitions"]) for entry in report[97:]] == [1, 102, 9_800]
    assert len(report[0]["error"].encode()) == 255
    assert report[98]["error"] == OTHER_ERRORS and "error" not in report[99]


@pytest.mark.parametrize(("ran", "recovery"), [(0, 5), (20, 40), (50, 60), (60, 5)])
def test_a_failure_outlasts_its_grant(stalls: Stalls, ran: int, recovery: int) -> None:
    stalls.note_failure(guard(0), "down", ran * SECOND)
    assert stalls.report(lambda _: False, 0) == []
    stalls.note_grants([guard(0, 2)])
    stalls.note_success(guard(0))
    stalls.note_start(guard(0, 2), 0)
    assert stalls.report(lambda _: True, recovery * SECOND - 1)[0]["error"] == "down"
    assert stalls.report(lambda _: True, recovery * SECOND) == []


def test_a_warm_grant_is_not_loading(stalls: Stalls) -> None:
    stalls.note_prepared((("t", 0), 7))
    stalls.end_preparations([(("t", 0), 7), (("t", 1), 7)], are_used=True)
    stalls.note_grants([guard(0), guard(1)])
    assert stalls.report(lambda _: True, 0) == [{"topic": "t", "partitions": [1]}]


def test_a_thousand_loads_in_a_second_cause_four_heartbeats(stalls: Stalls) -> None:
    stalls.note_grants(map(guard, range(1_000)))
    heartbeats = 0
    for number in range(1_000):
        stalls.note_start(guard(number), number * MS)
        heartbeats += stalls.take_due(number * MS)
    assert heartbeats == 4


def test_only_the_first_failure_causes_a_heartbeat(stalls: Stalls) -> None:
    for second in (1, 2):
        stalls.note_failure(guard(0), "down", 0)
        assert stalls.take_due(second * SECOND) == (second == 1)
