"""Load reports reach the coordinator. Each test waits for a report and for the end of its slot."""

from collections.abc import Callable
from typing import Any

import pytest

from cluster import Server
from libraries import for_soak
from processes import Process
from testkit import wait_until

pytestmark = [for_soak, pytest.mark.alone]
PARTITIONS = 4


def measured(server: Server, group: str, unit: str) -> list[float]:
    """The load of each partition."""

    def load() -> dict[str, Any] | None:
        found = server.call("GET", f"/v1/groups/{group}/load")
        return found if found and found["unit"] == unit and found["total"] > 0 else None

    largest = wait_until(load, 120)["largest"]
    assert len(largest) == PARTITIONS
    return [each["load"] for each in sorted(largest, key=lambda each: each["partition"])]


@pytest.fixture(autouse=True)
def topic(server: Server, name: str) -> None:
    server.declare(name, PARTITIONS)


def test_cpu_time_is_reported_without_code_of_the_user(
    server: Server, worker: Callable[..., Process], name: str, library: str
) -> None:
    worker("burn", ASSIGNOR="load")
    hot, *others = measured(server, name, "cpu")
    # 10 ms in each 110 ms, or less on a busy machine.
    assert 0.005 < hot + sum(others) < 0.5
    if library in ("node", "go", "java"):
        assert others == [hot] * (PARTITIONS - 1)
    else:
        assert hot > 3 * max(others)


@pytest.mark.packages("java")
def test_a_java_platform_thread_has_its_own_cpu_time(
    server: Server, start: Callable[..., Process], name: str
) -> None:
    settings = {"GROUP": name, "TOPIC": name, "ASSIGNOR": "load", "PLATFORM_THREADS": "1"}
    start("java", ["Worker.jar"], "burn", **settings)
    hot, *others = measured(server, name, "cpu")
    assert hot > 3 * max(others)


def test_add_load_is_reported_in_a_group_that_the_operator_has_switched(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    worker("count").wait_for("start", PARTITIONS)
    server.configure(name, {"consumer.assignor": "load"})
    hot, *others = measured(server, name, "own")
    # Ten calls per second, or fewer on a busy machine.
    assert 100 < hot < 1_100
    assert others == pytest.approx([hot / 100] * (PARTITIONS - 1), rel=0.3)
