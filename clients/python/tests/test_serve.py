"""`publish` and `serve`. The scenarios cover what all libraries have in common."""

import asyncio
import threading
import weakref
from contextlib import suppress
from typing import Any

import pytest
from cluster import Server
from testkit import wait_until

import baton_client as baton
from baton_client import _work, testing
from baton_client._admission import Admission


@pytest.fixture
def where(server: Server, request: pytest.FixtureRequest) -> dict[str, Any]:
    group = "".join(filter(str.isalnum, request.node.name))
    server.set_session(group, 60_000)
    server.set_keys(group, ["acme"])
    return {"group": group, "keys": True, "servers": server.address}


def served(member: baton.Member, key: str = "acme") -> Any:
    with suppress(baton.NotOwner), member.serve(key) as request:
        return request.state


def test_a_fake_guard_accepts_publish() -> None:
    testing.guard(key="acme").publish("state")


def test_a_release_that_overtakes_a_request_refuses_it() -> None:
    class ClosingFirst(set[object]):
        def add(self, request: object) -> None:
            admission.close()
            super().add(request)

    admission = Admission()
    admission.expect_state()
    admission.publish("state")
    admission._running = ClosingFirst()
    with pytest.raises(baton.NotOwner), admission.admit(baton.NotOwner):
        pass
    assert not admission.has_requests


def test_state_is_replaced_until_the_release_drops_it(where: dict[str, Any]) -> None:
    with baton.Member(lambda guard: guard.publish("first"), **where) as member:
        wait_until(lambda: served(member))
        assert served(member, "unknown") is None
        with member.serve("acme") as request:
            request.guard.publish({"second"})
            assert (request.state, served(member)) == ("first", {"second"})
            second = weakref.ref(served(member))
            member.remove_keys("acme")
            wait_until(lambda: second() is None)
            request.guard.publish("late")
            assert (served(member), member.owns("acme"), member.guards) == (None, False, [])
            assert request.guard.active
            request.guard.commit(7)
        wait_until(lambda: not request.guard.active)


def test_a_blocked_retry_fails_without_calling_prepare(
    where: dict[str, Any], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(_work, "DRAIN_SECONDS", 0.05)
    fail = threading.Event()
    loads: list[baton.Upcoming] = []

    def work(guard: baton.Guard, _state: None) -> None:
        guard.publish(len(loads))
        if len(loads) == 1 and fail.wait():
            raise ConnectionError

    options = where | {"max_backoff": 0.01, "max_failures": None}
    with baton.Member(work, prepare=loads.append, **options) as member:
        wait_until(lambda: served(member))
        with member.serve("acme") as request:
            fail.set()
            wait_until(lambda: caplog.text.count("requests are still running") >= 2)
            request.guard.publish("late")
            assert served(member) is None and len(loads) == 1
        assert wait_until(lambda: served(member)) == 2


def test_a_cancelled_request_lets_the_release_continue(where: dict[str, Any]) -> None:
    async def work(guard: baton.Guard) -> None:
        guard.publish(asyncio.current_task())
        await asyncio.Event().wait()

    async def respond(member: baton.Member) -> None:
        with member.serve("acme"):
            await asyncio.Event().wait()

    async def main() -> None:
        member = baton.Member(work, **where)
        handler = await asyncio.to_thread(wait_until, lambda: served(member))
        request = asyncio.create_task(respond(member))
        leaving = asyncio.create_task(member.leave_async())
        await asyncio.to_thread(wait_until, lambda: not served(member))
        assert not handler.done()
        request.cancel()
        assert await leaving and handler.cancelled()

    asyncio.run(main())
