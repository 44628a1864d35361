"""Each read is a member's letter and an offset. The group has committed offset 5."""

import pytest

from positions import Positions, Read


@pytest.mark.parametrize(
    ("reads", "kinds"),
    [
        ("a5 a6 b7 a8", []),
        ("a6 a7", ["skip"]),
        ("a5 b7", ["skip"]),
        ("a5 b0 b1 b2 b3 b4 b5 b6", ["restart"]),
        ("a5 a6 a7 b6 b7 b8", []),
        ("a5 a6 a7 b7 b8", ["rewind"]),
        ("a5 a6 a7 a6", ["rewind"]),
    ],
)
def test_positions(reads: str, kinds: list[str]) -> None:
    positions = Positions(committed=5)
    positions.fetched.add(("b", 0, 6))
    for at, read in enumerate(reads.split()):
        positions.reads.append(Read(at, read[0], 0, int(read[1:])))
    assert [finding.kind for finding in positions.findings()] == kinds


@pytest.mark.parametrize(("pause", "kinds"), [(0.1, []), (0.01, ["spin"])])
def test_retries_need_a_pause(pause: float, kinds: list[str]) -> None:
    positions = Positions(committed=5)
    positions.failures["a"] = [attempt * pause for attempt in range(100)]
    assert [finding.kind for finding in positions.findings()] == kinds
