"""Each history is a list of events in the form `TIME MEMBER KIND PARTITION…`."""

import pytest

from judge import Event, History


def parse(events: str) -> History:
    history = History()
    for at, member, kind, *partitions in map(str.split, events.split(";")):
        history.add(Event(float(at), member, kind, tuple(map(int, partitions))))
    return history


@pytest.mark.parametrize(
    ("events", "seconds"),
    [
        ("1 a assigned 0; 1 b assigned 1", []),
        ("1 a assigned 0; 2 a assigned 0", []),
        ("1 a assigned 0; 2 a revoked 0; 2 b assigned 0", []),
        ("1 a assigned 0; 2 a lost 0; 3 b assigned 0", []),
        ("1 a assigned 0 1; 2 a closed; 3 b assigned 0 1", []),
        ("3 b assigned 0; 1 a assigned 0; 2 a revoked 0", []),
        ("1 a assigned 0; 2 a revoking 0; 3 b assigned 0; 5 a revoked 0", [2]),
        ("1 a assigned 0 1; 2 a revoked 1; 3 b assigned 0 1", [7]),
        ("1 a assigned 0; 1 b assigned 0; 2 b closed", [1]),
        ("1 a assigned 0 1; 2 a stop; 3 a revoked 0; 4 b assigned 0 1; 5 a closed", []),
        ("1 a assigned 0; 2 a stop; 3 b assigned 0; 4 a record 0; 6 a closed", [1]),
    ],
)
def test_overlaps(events: str, seconds: list[float]) -> None:
    assert [found.seconds for found in parse(events).find_overlaps(now=10)] == seconds


@pytest.mark.parametrize(("at", "seconds"), [(3, []), (5, [3]), (7, [])])
def test_a_late_read_is_stray_while_another_member_owns(at: int, seconds: list[float]) -> None:
    history = parse(f"1 a assigned 0; 2 a revoked 0; 4 b assigned 0; 6 b closed; {at} a record 0")
    assert [found.seconds for found in history.find_stray_reads()] == seconds


@pytest.mark.parametrize(
    ("events", "reason"),
    [
        ("1 b assigned 1; 6 b record 1", ""),
        ("1 b assigned 1; 4 b record 1", "nobody reads partitions [1]"),
        ("1 b assigned 1; 7 a record 1", "nobody reads partitions [1]"),
        ("1 b assigned 1; 6 b record 1; 7 b lost 1", "nobody reads partitions [1]"),
        ("1 c assigned 1; 6 c record 1", "c cannot leave"),
        ("7 a assigned 1; 8 a record 1", "no partition goes to b"),
        ("1 b assigned 0 1; 6 b record 1", "a partition keeps two owners"),
    ],
)
def test_stalls(events: str, reason: str) -> None:
    history = parse(f"1 a assigned 0; 6 a record 0; {events}")
    assert history.explain_unsettled(["a", "b"], partitions=2, since=5) == reason
