"""Load reports. The scenarios test them with their real period of 10 s."""

import asyncio
import threading
import time
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest
from testkit import wait_until

import baton_client as baton
from baton_client import _cpu, _meter, testing
from baton_client._clock import SECOND
from baton_client._meter import Meter


@pytest.fixture
def meter() -> Iterator[Meter]:
    meter = Meter()
    yield meter
    meter.stop()


def guards(count: int) -> list[baton.Guard]:
    return [testing.guard("t", partition) for partition in range(count)]


def named(report: Any) -> dict[int, float]:
    [topic] = report["topics"]
    return dict(zip(topic["partitions"], topic["values"], strict=True))


def burn(seconds: float) -> None:
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass


def test_a_report_is_due_every_10_s_and_only_while_the_group_takes_reports(meter: Meter) -> None:
    owned = guards(1)
    owned[0].add_load(500)
    assert meter.report(owned, True, 60 * SECOND) is None
    meter.start(owned, 60 * SECOND)
    owned[0].add_load(10)
    meter.start(owned, 69 * SECOND)
    assert meter.report(owned, True, 69 * SECOND) is None
    assert named(meter.report(owned, True, 70 * SECOND)) == {0: 1}
    assert meter.report(owned, True, 79 * SECOND) is None
    meter.stop()
    assert meter.report(owned, True, 99 * SECOND) is None


def test_rates_count_from_the_start_of_the_work_and_omit_revoked_partitions(meter: Meter) -> None:
    owned = guards(4)
    meter.start(owned, 0)
    for guard in owned:
        guard.add_load(100)
    owned[1]._began, owned[2]._began = 8 * SECOND, 10 * SECOND
    testing.ask_back(owned[3])
    report = meter.report(owned, True, 10 * SECOND)
    assert named(report) == {0: 10, 1: 50, 2: 100}
    assert (report["unit"], report["rest"]) == ("own", 0)


def test_the_1000_heaviest_are_named_and_no_value_is_too_large(meter: Meter) -> None:
    owned = guards(1_003)
    meter.start(owned, 0)
    for guard in owned:
        guard.add_load(10 * guard.partition)
    owned[-1].add_load(1e308)
    owned[-1].add_load(1e308)
    report = meter.report(owned, True, 10 * SECOND)
    assert (len(named(report)), named(report)[1_002], report["rest"]) == (1_000, 1e12, 3)


def test_add_load_takes_finite_numbers_from_0_and_the_testing_guard_sums_them_up() -> None:
    guard = testing.guard()
    guard.add_load()
    testing.take_away(guard)
    guard.add_load(2.5)
    for n in (-1, float("nan"), float("inf"), 10**400, "3", None, Decimal("NaN")):
        with pytest.raises(ValueError, match="add_load"):
            guard.add_load(n)
    assert testing.load(guard) == 3.5


def test_the_rest_is_the_cpu_time_that_no_call_accounts_for(meter: Meter) -> None:
    owned = guards(1)
    meter.start(owned, 0)
    owned[0]._cpu.run_job(lambda: burn(0.05))
    _cpu.CpuTime().run_job(lambda: burn(0.2))  # `prepare`, or another member's handler
    burn(0.02)
    report = meter.report(owned, False, 10 * SECOND)
    assert 0.005 <= named(report)[0] < 0.02
    assert 0.0019 <= report["rest"] < 0.02


def test_greenlets_are_not_charged_for_their_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    cpu = _cpu.CpuTime()
    with monkeypatch.context() as patched:
        patched.setattr(threading, "get_ident", lambda: 1)
        cpu.run_thread(lambda: burn(0.01))
    assert cpu.total() == 0


@pytest.mark.parametrize("style", ["thread", "task", "to_thread"])
def test_a_member_reports_the_cpu_time_of_a_running_handler(
    server: Any, monkeypatch: pytest.MonkeyPatch, style: str
) -> None:
    monkeypatch.setattr(_meter, "REPORT_SECONDS", 0)
    reports, report = [], Meter.report
    monkeypatch.setattr(Meter, "report", lambda *a: reports.append(report(*a)) or reports[-1])

    def step(guard: baton.Guard) -> None:
        burn(0.02 if guard.partition == 4 else 0)

    def plain(guard: baton.Guard) -> None:
        while guard.wait(0.1):
            step(guard)

    async def task(guard: baton.Guard) -> None:
        while await guard.wait_async(0.1):
            await asyncio.to_thread(step, guard) if style == "to_thread" else step(guard)

    def shows_the_hot_partition() -> bool:
        rates = named(reports[-1]) if reports and reports[-1] and reports[-1]["topics"] else {}
        return len(rates) == 6 and rates.pop(4) > max(3 * max(rates.values()), 0.01)

    options = {"group": f"load-{style}", "topic": "tenants", "servers": server.address}
    server.shorten_sessions(options["group"])
    with baton.Member(plain if style == "thread" else task, assignor="load", **options):
        wait_until(shows_the_hot_partition)
    assert not _cpu.readers
