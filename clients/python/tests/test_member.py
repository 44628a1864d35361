"""Members against a real server."""

import asyncio
import json
import os
import subprocess
import sys
import textwrap
import threading
import time

import pytest
from cluster import Server
from ingress import Ingress
from testkit import WITH_PARENT, reserve_port, wait_until

import baton_client as baton
from baton_client import testing

ALL = set(range(6))


@pytest.fixture
def worker(server):
    """Starts a process that runs `code` in a group. It is killed at the end of the test."""
    running = []

    def worker(group, code):
        environment = os.environ | {"BATON_SERVERS": server.address, "GROUP": group}
        command = [*WITH_PARENT, sys.executable, "-u", "-c", textwrap.dedent(code)]
        running.append(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE))
        return running[-1]

    yield worker
    for process in running:
        with process:
            process.kill()


def test_offsets_continue_at_the_next_owner(server):
    done = threading.Event()

    def work(tenant):
        if tenant.partition == 0:
            assert tenant.committed() in (None, 7)
            tenant.commit(7, "note")
            assert tenant.committed() == 7
            with pytest.raises(ValueError, match="INVALID_OFFSET"):
                tenant.commit(-5)
            done.set()

    settings = {"group": "offsets", "topic": ["tenants"], "servers": [server.address]}
    for _ in range(2):
        done.clear()
        with baton.Member(work, **settings):
            assert done.wait(60)


def test_a_failing_function_is_called_again(server, monkeypatch):
    monkeypatch.setattr("baton_client._work.RETRY_MIN_SECONDS", 0.05)
    calls = []

    def work(tenant):
        calls.append(tenant.partition)
        if calls.count(tenant.partition) < 3:
            raise OSError("the database is away")

    with baton.Member(work, group="fails", topic="tenants", servers=server.address):
        wait_until(lambda: all(calls.count(partition) == 3 for partition in ALL))


def test_another_member_gets_what_fails(server, monkeypatch):
    monkeypatch.setattr("baton_client._work.RETRY_MIN_SECONDS", 0.05)
    calls = []

    def fail(tenant):
        calls.append(tenant.partition)
        raise OSError("the disk is broken")

    settings = {"group": "gives-up", "topic": "tenants", "servers": server.address}
    with baton.Member(fail, **settings):
        wait_until(lambda: len(calls) >= 6)
        with baton.Member(lambda tenant: None, **settings) as other:
            wait_until(lambda: len(other.guards) == 6)


def test_one_function_without_progress_costs_one_partition(server):
    server.shorten_sessions("hangs")
    release = threading.Event()

    def work(tenant):
        while tenant.partition != 0 and tenant.wait(0.1):
            tenant.progress()
        if tenant.partition == 0:
            release.wait()

    settings = {"group": "hangs", "topic": "tenants", "servers": server.address}
    with baton.Member(work, progress_timeout=2, **settings) as member:
        wait_until(lambda: len(member.guards) == 6)
        tokens = {guard.partition: guard.token for guard in member.guards}
        with baton.Member(lambda tenant: None, **settings) as other:
            wait_until(lambda: 0 in {guard.partition for guard in other.guards})
            kept = {guard.partition: guard.token for guard in member.guards}
            # Of its share of three, it may have got one in exchange for partition 0.
            assert len(kept.items() & tokens.items()) >= 2
        release.set()


def test_members_that_stop_at_once_hold_nothing(server):
    # A partition that is held for a session would outlast the test.
    server.set_session("stops", 600_000)

    def work(tenant):
        while tenant.wait(1):
            pass
        time.sleep(0.3)

    settings = {"group": "stops", "topic": "tenants", "servers": server.address}
    members = [baton.Member(work, **settings) for _ in range(4)]
    wait_until(lambda: sum(len(member.guards) for member in members) == 6)
    leaving = [threading.Thread(target=member.leave) for member in members]
    for thread in leaving:
        thread.start()
    for thread in leaving:
        thread.join()
    with baton.Member(work, **settings) as member:
        wait_until(lambda: len(member.guards) == 6)


def test_members_that_stop_while_they_join_are_not_in_the_group(server):
    settings = {"group": "hasty", "topic": "tenants", "servers": server.address}
    members = [baton.Member(lambda tenant: None, **settings) for _ in range(8)]
    for member in members:
        member.leave()
    assert server.call("GET", "/v1/groups/hasty")["members"] == []


def test_a_member_whose_event_loop_has_stalled_gives_up(server):
    server.shorten_sessions("stalled")

    async def main():
        async def work(_tenant):
            await asyncio.sleep(3_600)

        settings = {"group": "stalled", "topic": "tenants", "servers": server.address}
        async with baton.Member(work, stall_timeout=1, **settings) as member:
            await asyncio.to_thread(wait_until, lambda: len(member.guards) == 6)
            guards = member.guards
            # This blocks the event loop.
            wait_until(lambda: server.owners("stalled") == {})
            for guard in guards:
                with pytest.raises(baton.Lost):
                    guard.check()

    asyncio.run(main())


def test_a_forked_child_owns_nothing_and_the_parent_goes_on(server, worker):
    code = """
    import os, time, baton_client as baton
    member = baton.Member(lambda tenant: None, group=os.environ["GROUP"], topic="tenants")
    while len(member.guards) < 6: time.sleep(0.05)
    guards = member.guards
    if os.fork() == 0:
        assert member.guards == []
        try: guards[0].check()
        except baton.Lost: print("child lost")
        member.leave()
        os._exit(0)
    os.wait()
    print("parent owns", len([guard.check() for guard in guards]))
    """
    process = worker("forked", code)
    output = process.communicate(timeout=60)[0].decode()
    assert "child lost\n" in output and "parent owns 6\n" in output, output
    # The end of the program was a leave, too.
    assert server.owners("forked") == {}


def test_a_worker_without_a_topic_or_a_server_says_so(server, caplog):
    closed = f"127.0.0.1:{reserve_port()}"
    for address, text in ((server.address, "topic nothing does not exist"), (closed, closed)):
        member = baton.Member(print, group="idle", topic="nothing", servers=address)
        wait_until(lambda text=text: text in caplog.text)
        assert member.leave()
    assert caplog.text.count("topic nothing does not exist") == 1


@pytest.mark.parametrize(("status", "code"), [(503, "NO_LEADER"), (403, "FORBIDDEN")])
def test_leave_returns_false_if_no_node_accepts_it(
    server: Server, caplog: pytest.LogCaptureFixture, status: int, code: str
) -> None:
    with Ingress(server.address) as ingress:
        problem = {"status": status, "code": code, "detail": "refused", "retriable": status == 503}
        ingress.pages["DELETE"] = [(status, json.dumps(problem))] * 1_000
        member = baton.Member(print, group=f"stays-{status}", topic="tenants", servers=ingress.url)
        assert member.joined(60)
        assert not member.leave(60)
    assert member.has_ended and "no node accepted the leave" in caplog.text


def test_wrong_settings_are_named(server):
    with pytest.raises(ValueError, match="not a valid server address"):
        baton.Member(print, group="g", topic="t", servers="ftp://x")
    with pytest.raises(ValueError, match="group name is required"):
        baton.Member(print, group="", topic="t", servers=server.address)


def test_a_guard_for_unit_tests():
    tenant = testing.guard("tenants", 3, token=9)
    assert (tenant.check(), tenant.wait(0), tenant.resource) == (9, True, "group/tenants:3")
    assert tenant.committed_with_metadata() is None
    tenant.commit(3, "cursor")
    assert tenant.committed_with_metadata() == baton.CommittedOffset(3, "cursor")
    tenant.commit(4)
    assert (tenant.committed(), tenant.committed_with_metadata()) == (4, (4, ""))
    testing.ask_back(tenant)
    assert (tenant.wait(5), tenant.check()) == (False, 9)
    testing.take_away(tenant)
    with pytest.raises(baton.Lost, match="tenants:3"):
        tenant.check()


def test_a_guard_that_saw_the_lease_expire_stays_failed_and_is_replaced(server):
    calls = []
    settings = {"group": "late", "topic": "tenants", "servers": server.address}
    with baton.Member(calls.append, **settings) as member:
        wait_until(lambda: len(calls) == 6)
        first = calls[0]
        # As if a renewal arrived just after this guard has looked at the clock.
        first._cap = 0
        assert not first.active
        first._cap = 1 << 63
        wait_until(lambda: len(calls) == 12 and len(member.guards) == 6)
        with pytest.raises(baton.Lost):
            first.check()


def test_commits_that_share_a_request_get_their_own_results(server):
    async def main():
        async def work(_tenant):
            pass

        settings = {"group": "batch", "topic": "tenants", "servers": server.address}
        async with baton.Member(work, **settings) as member:
            await asyncio.to_thread(wait_until, lambda: len(member.guards) == 6)
            good, *others = sorted(member.guards, key=str)
            commits = [good.commit_async(n, timeout=60) for n in range(20)]
            commits += [
                guard.commit_async(*arguments, timeout=60)
                for guard, arguments in zip(others, [(-5,), ("1",), (1, "x" * 5_000)], strict=False)
            ]
            return await asyncio.gather(
                *commits, others[-1].commit_async(3, timeout=60), return_exceptions=True
            )

    results = asyncio.run(main())
    assert [isinstance(r, baton.BatonError) for r in results] == [False] * 20 + [True] * 3 + [False]
    assert server.offsets("batch") == {0: 19, 5: 3}


def test_reads_that_share_a_request_get_their_own_offsets(server):
    server.declare("many", 200)
    found = {}

    async def work(tenant):
        if tenant.partition % 2:
            await tenant.commit_async(tenant.partition, timeout=60)

    async def main():
        async with baton.Member(work, group="many", topic="many", servers=server.address) as member:
            await asyncio.to_thread(wait_until, lambda: len(server.offsets("many")) == 100)
            guards = member.guards
            offsets = await asyncio.gather(*(guard.committed_async(60) for guard in guards))
            found.update(zip((guard.partition for guard in guards), offsets, strict=True))

    asyncio.run(main())
    assert found == {number: number if number % 2 else None for number in range(200)}


def test_run_ends_at_its_stop_event(server):
    stop = threading.Event()
    seen = []

    def work(_tenant):
        seen.append(baton.connected())
        stop.set()

    baton.run(work, group="stop", topic="tenants", servers=server.address, stop=stop)
    assert seen[0] and not baton.connected() and server.owners("stop") == {}


def test_a_flush_that_exceeds_the_cancel_timeout_is_logged(server, caplog):
    started = set()

    async def work(guard):
        while await guard.wait_async(0.05):
            started.add(guard.partition)
        if guard.partition == 0:
            await asyncio.Event().wait()

    options = {"group": "slow-flush", "topic": "tenants", "servers": server.address}
    with baton.Member(work, cancel_timeout=0.2, **options):
        wait_until(lambda: started == ALL)
    wait_until(lambda: "tenants:0: cancelling the handler" in caplog.text)
