"""`prepare` and the duties of a member for quick takeover, against a real server."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest
from cluster import Server
from testkit import wait_until

import baton_client as baton
from baton_client import _connection, _fence, _work, kafka, testing
from baton_client._loading import Loading
from baton_client._preparer import Preparer, Preparing
from baton_client._upcoming import Preparation, Preparations


def idle(guard: baton.Guard, _state: object = None) -> None:
    guard.wait(None)


@pytest.fixture
def where(server: Server, request: pytest.FixtureRequest) -> dict[str, Any]:
    group = "".join(filter(str.isalnum, request.node.name))
    return {"group": group, "topic": "tenants", "servers": server.address}


def test_a_key_is_not_owned_before_the_state_is_loaded(where: dict[str, Any]) -> None:
    loaded = threading.Event()
    with baton.Member(idle, prepare=lambda _: loaded.wait(), keys=True, **where) as member:
        member.add_keys("acme")
        wait_until(lambda: len(member.guards) == 7)
        assert not member.owns("acme")
        loaded.set()
        wait_until(lambda: member.owns("acme"))


def test_a_state_is_used_once_and_its_upcoming_ends_with_the_call(
    where: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_work, "RETRY_MIN_SECONDS", 0.01)
    states: list[baton.Upcoming] = []
    discarded: list[object] = []

    def work(guard: baton.Guard, upcoming: baton.Upcoming) -> None:
        if guard.partition == 0:
            states.append(upcoming)
            if len(states) == 1:
                raise ConnectionError
        idle(guard)

    with baton.Member(work, prepare=lambda u: u, discard=discarded.append, **where):
        wait_until(lambda: len(states) == 2)
        assert [state.active for state in states] == [False, True]
    assert not states[1].active and not set(discarded) & set(states)


def test_annotations_may_name_types_that_only_a_type_checker_imports(where: dict[str, Any]) -> None:
    if TYPE_CHECKING:
        from decimal import Decimal

    states: list[object] = []

    def prepare(upcoming: baton.Upcoming) -> Decimal | None:
        return None

    def handle(guard: baton.Guard, state: Decimal | None) -> None:
        states.append(state)

    with baton.Member(handle, prepare=prepare, **where):
        wait_until(lambda: states)


def test_the_release_does_not_wait_for_prepare_and_its_late_state_is_discarded(
    server: Server, where: dict[str, Any]
) -> None:
    running: list[baton.Upcoming] = []
    discarded: list[int] = []
    finish = threading.Event()

    def prepare(upcoming: baton.Upcoming) -> int:
        running.append(upcoming)
        finish.wait()
        return upcoming.partition

    member = baton.Member(idle, prepare=prepare, discard=discarded.append, **where)
    wait_until(lambda: len(running) == 6)
    member._begin_leave()
    wait_until(lambda: not server.owners(where["group"]))
    assert not any(upcoming.active for upcoming in running) and not discarded
    finish.set()
    assert member.wait(60)
    wait_until(lambda: sorted(discarded) == list(range(6)))


class Pool:
    """Awaitable, as the pool of asyncpg is."""

    def __await__(self) -> Iterator[None]:
        raise AssertionError("the state was awaited")


async def open_pool(_upcoming: baton.Upcoming) -> Pool:
    return Pool()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("prepare", [open_pool, lambda u: open_pool(u), lambda _: Pool()])
def test_any_kind_of_prepare_fits_any_kind_of_handler(
    where: dict[str, Any], prepare: Any, is_async: bool
) -> None:
    states: list[Pool] = []

    def work(_guard: baton.Guard, state: Pool) -> None:
        states.append(state)

    async def work_async(guard: baton.Guard, state: Pool) -> None:
        work(guard, state)
        await asyncio.sleep(0)

    with baton.Member(work_async if is_async else work, prepare=prepare, **where):
        wait_until(lambda: len(states) == 6)
    assert all(isinstance(state, Pool) for state in states)


@pytest.mark.parametrize(
    "options",
    [
        {"prepare": 1},
        {"prepare": lambda: None},
        {"prepare": print, "handler": lambda guard: None},
        {"discard": lambda: None, "prepare": print},
        {"discard": print},
        {"prepare_concurrency": 0},
        {"max_partitions": 0},
        {"max_partitions": 1.5},
        {"finish_timeout": -1},
        {"shutdown_timeout": 0},
    ],
)
def test_options_that_cannot_work_are_refused(options: dict[str, Any]) -> None:
    with pytest.raises(baton.InvalidSetting, match=next(iter(options))):
        baton.Member(**{"handler": idle} | options, group="g", keys=True)


def test_consume_and_the_fence_refuse_what_is_prepared() -> None:
    with pytest.raises(baton.InvalidSetting, match="does not support `prepare`"):
        kafka.consume(None, print, group="g", topic="t", prepare=print)
    upcoming = testing.upcoming(key="acme")
    for steps in (_fence.register(upcoming, 1), _fence.lock(upcoming, 1)):
        with pytest.raises(baton.InvalidSetting, match="may still own acme"):
            next(steps)
    testing.cancel(upcoming)
    assert not upcoming.wait(60)


def test_moves_go_first_and_many_entries_take_linear_time(
    where: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    size, begun = 100_000 if os.environ.get("BATON_SOAK") else 1_000, list[Loading]()
    monkeypatch.setattr(Loading, "begin", lambda self, *_: begun.append(self))
    with baton.Member(idle, **where) as member:
        preparer = Preparer(Preparing(print, None, 1), member._supervisor)
    items = [{"partition": number, "id": 1, "standby": True} for number in range(size)]
    topic = {"topic": "t", "topic_id": "", "partitions": items}
    preparations, began = Preparations(), time.process_time()
    preparations.take({"assignment": [], "upcoming": [topic]}, True)
    preparer.on_prepare(preparations.start(set(preparations.waiting), (), ())[0].preparations)
    preparer.on_prepare([Preparation(("t", size - 1), 1, None, False, None)])
    order = []
    while begun:
        order.append(begun[0].upcoming.partition)
        assert preparations.report((("t", order[-1]), 1), None)
        preparer.on_loading_ended(begun.pop())
        preparer.on_use([(("t", order[-1]), 1)])
        preparer._used.clear()
    reported = 0
    while preparations.has_reports:
        reported += len(preparations.send_reports())
        preparations.note_accepted_reports()
    assert order == [0, size - 1, *range(1, size - 1)] and reported == size
    assert time.process_time() - began < 20


def test_a_replaced_long_poll_is_not_closed(
    where: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    closed: list[object] = []
    with baton.Member(idle, **where) as member:
        machine = member._keeper._machine
        wait_until(lambda: len(member.guards) == 6 and getattr(machine.in_flight, "wait_ms", 0))
        with monkeypatch.context() as patch:
            patch.setattr(_connection.Connection, "close", lambda self: closed.append(self))
            member._keeper.give_up(guard := member.guards[0], "a test")
            wait_until(lambda: guard._is_stopped)
    assert closed == []


FORKING = """
import os, sys, time
import baton_client as baton
member = baton.Member(lambda guard: guard.wait(None), group=sys.argv[1], topic="tenants")
while len(member.guards) < 3 or not getattr(member._keeper._machine.in_flight, "wait_ms", 0):
    time.sleep(0.05)
if os.fork():
    time.sleep(0.2)
    print("forked", flush=True)
time.sleep(120)
"""


def test_a_forked_child_does_not_hide_the_crash_of_its_parent(
    server: Server, where: dict[str, Any]
) -> None:
    group = where["group"]
    server.configure(group, {"consumer.takeover.timeout.ms": 250})
    with baton.Member(idle, **where) as member:
        wait_until(lambda: len(member.guards) == 6)
        with subprocess.Popen(
            [sys.executable, "-c", FORKING, group],
            env=os.environ | {"BATON_SERVERS": server.address},
            stdout=subprocess.PIPE,
            start_new_session=True,
        ) as parent:
            try:
                assert parent.stdout.readline() == b"forked\n"
                parent.kill()
                wait_until(lambda: len(member.guards) == 6)
            finally:
                os.killpg(parent.pid, signal.SIGKILL)
        assert server.history(group, "takeover")
