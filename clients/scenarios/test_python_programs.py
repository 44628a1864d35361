"""The installed Python package in programs that replace, fill or close what Python shares."""

import sys
import textwrap

import pytest

from libraries import for_soak, run
from testkit import reserve_port, wait_until

pytestmark = pytest.mark.packages("python")
PRELUDE = """
import asyncio, concurrent.futures, functools, os, sys, threading, time
import baton_client as baton
WHERE = {"group": os.environ["GROUP"], "topic": os.environ["GROUP"]}
def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())
def wait_for_finish():
    while not os.path.exists("finish"):
        time.sleep(0.05)
def loop(guard):
    say("start", guard.partition)
    while guard.wait(0.1):
        say("use", guard.partition)
    say("end", guard.partition)
"""


@pytest.fixture
def program(server, start, name):
    """Starts a program in a group with two partitions."""
    server.declare(name, 2)
    server.set_session(name, 60_000)

    def program(code, first=""):
        return start("python", [], "-c", first + PRELUDE + textwrap.dedent(code), GROUP=name)

    return program


GEVENT = "from gevent import monkey; monkey.patch_all()"
# Policies are deprecated, but only a policy changes the loops that the library creates.
UVLOOP = """
import asyncio, uvloop, warnings
with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
"""


@pytest.mark.parametrize("first", ["", GEVENT, UVLOOP], ids=["plain", "gevent", "uvloop"])
def test_members_work_and_leave_when_the_program_exits(server, program, name, first):
    code = """
    def work(guard):
        guard.commit(7)
        loop(guard)
    baton.Member(work, **WHERE)
    baton.Member(work, **WHERE)
    wait_for_finish()
    say("loop", asyncio._get_running_loop())
    """
    process = program(code, first)
    wait_until(lambda: len(set(server.owners(name).values())) == 2 and process.events("use"))
    process.create("finish")
    assert process.process.wait(60) == 0 and process.log == ""
    assert process.events("loop") == [["None"]]
    assert server.get(f"/v1/groups/{name}")["members"] == []
    assert 7 in server.offsets(name).values()


@pytest.mark.parametrize(
    ("first", "block"),
    [
        (GEVENT, "while not os.path.exists('finish'): monkey.get_original('time', 'sleep')(0.1)"),
        ("", "with logging.lastResort.lock: wait_for_finish()"),
    ],
    ids=["hub", "log"],
)
def test_the_lease_is_renewed_while_the_program_is_blocked(server, program, name, first, block):
    server.set_session(name, 6_000)
    port = reserve_port()
    code = f"""
    import logging
    logging.getLogger("baton_client").setLevel("DEBUG")
    logging.lastResort.setLevel("DEBUG")
    member = baton.Member(loop, stall_timeout=600, **WHERE)
    while len(member.guards) < 2: time.sleep(0.05)
    say("blocking")
    server = baton.Member(print, group="unreachable", topic="t", servers="localhost:{port}")
    {block}
    say("owns", len(member.guards), member.connected)
    os._exit(0)
    """
    process = program(code, first)
    process.wait_for("blocking")
    # A killed member of another group measures one session.
    clock = f"{name}-clock"
    server.set_session(clock, 7_000)
    join = {"member_epoch": 0, "incarnation": f"{1:032x}", "subscribed_topics": [name], "owned": []}
    assert server.call("POST", f"/v1/groups/{clock}/members/m/heartbeat", join)
    wait_until(lambda: server.get(f"/v1/groups/{clock}")["members"] == [])
    process.create("finish")
    assert process.wait_for("owns") == [["2", "True"]]


def test_a_member_outlives_the_main_thread(server, program, name):
    process = program("threading.Thread(target=lambda: baton.run(loop, **WHERE)).start()")
    process.wait_for("start", 2)
    other = program("baton.run(loop, **WHERE)")
    other.wait_for("start")
    other.stop()
    process.wait_for("start", 3)


CALLABLES = {
    "lambda": "lambda guard: work(guard, 1)",
    "partial": "functools.partial(work, pool=1)",
    "object": "type('Worker', (), {'__call__': method})()",
    "method": "type('Worker', (), {'run': method})().run",
    "forgotten await": "forgets",
    "future": "lambda guard: concurrent.futures.ThreadPoolExecutor().submit(loop, guard)",
}


@pytest.mark.parametrize("kind", CALLABLES)
def test_every_kind_of_callable_is_called_and_awaited(program, kind):
    code = f"""
    async def work(guard, pool):
        say("start", guard.partition)
        try:
            await asyncio.sleep(3600)
        finally:
            await asyncio.sleep(0.2)
            say("end", guard.partition)
    async def method(self, guard):
        await work(guard, 1)
    async def forgets(guard):
        return work(guard, 1)
    baton.run({CALLABLES[kind]}, **WHERE)
    os._exit(0)
    """
    process = program(code)
    process.wait_for("start", 2)
    process.stop()
    assert process.working() == set()


JOBS = {
    "to_thread": "asyncio.to_thread(step)",
    "gather": "asyncio.gather(asyncio.to_thread(step))",
    "own executor": "asyncio.get_running_loop().run_in_executor(pool, step)",
}


@pytest.mark.parametrize(
    ("job", "first"), [*((job, "") for job in JOBS), ("to_thread", UVLOOP)], ids=[*JOBS, "uvloop"]
)
def test_a_thread_that_outlives_its_task_delays_the_release(program, job, first):
    code = f"""
    pool = concurrent.futures.ThreadPoolExecutor()
    async def work(guard):
        def step():
            say("start", guard.partition)
            wait_for_finish()
        try:
            await {JOBS[job]}
        finally:
            say("cancelled")
    baton.run(work, **WHERE)
    """
    process = program(code, first)
    process.wait_for("start", 2)
    other = program("baton.run(loop, **WHERE)")
    process.wait_for("cancelled")
    program("baton.run(loop, **WHERE | {'group': WHERE['group'] + '-clock'})").wait_for("use", 20)
    assert other.events("start") == []
    process.create("finish")
    other.wait_for("start")


def test_a_task_that_other_code_cancels_has_failed(program):
    code = """
    async def work(guard):
        say("start", guard.partition)
        child = asyncio.create_task(asyncio.sleep(60))
        child.cancel()
        await child
    baton.run(work, **WHERE)
    """
    process = program(code)
    process.wait_for("start", 3)
    assert "the handler failed" in process.log


def test_a_blocking_wait_in_an_async_handler_is_explained(program):
    process = program("async def work(guard): loop(guard)\nbaton.run(work, **WHERE)")
    wait_until(lambda: "wait_async" in process.log)
    process.stop()


@pytest.mark.parametrize("keyword", ["def", "async def"])
def test_a_handler_may_call_leave(server, program, name, keyword):
    code = f"""
    created = threading.Event()
    {keyword} work(guard):
        created.wait()
        say("left", member.leave(600))
    member = baton.Member(work, **WHERE)
    created.set()
    member.wait()
    """
    process = program(code)
    assert process.process.wait(60) == 0 and ["False"] in process.events("left")
    assert server.owners(name) == {}


def test_a_forked_child_can_be_terminated(program):
    code = """
    import multiprocessing
    def work(guard):
        if guard.partition == 0:
            context = multiprocessing.get_context("fork")
            running = context.Event()
            child = context.Process(target=lambda: (running.set(), time.sleep(600)))
            child.start()
            running.wait()
            child.terminate()
            child.join()
            say("exit", child.exitcode)
    baton.run(work, **WHERE)
    """
    assert program(code).wait_for("exit") == [["-15"]]


@for_soak
@pytest.mark.alone
def test_the_lease_is_renewed_among_200_threads_that_compute(server, program, name):
    server.declare(name, 200)
    server.set_session(name, 15_000)
    code = """
    def work(guard):
        say("start", guard.partition)
        end = time.monotonic() + 45
        while guard.active and time.monotonic() < end:
            sum(i * i for i in range(200_000))
        say("active", guard.active)
    baton.run(work, **WHERE)
    """
    assert program(code).wait_for("active", 200, 300) == [["True"]] * 200


TYPED = """
import baton_client as baton
from baton_client import kafka, postgres

async def work(tenant: baton.Guard) -> None:
    size: int = await tenant.to_thread(len, "text")
    with postgres.fenced("connection", tenant, idle_timeout=size) as same:
        same.upper()

baton.run(work, group="g", topic=["t"], progress_timeout=3)
baton.run(work, group="g", topic="t", progres_timeout=3)  # type: ignore[call-overload]

async def load(upcoming: baton.Upcoming) -> int:
    return upcoming.partition

def count(tenant: baton.Guard, state: int) -> None: ...

baton.run(count, group="g", keys=True, prepare=load, discard=print)
baton.Member(count, group="g", keys=True, prepare=lambda upcoming: upcoming.partition)
baton.singleton(count, "g", prepare=load, finish_timeout=3)
baton.run(count, group="g", keys=True)  # type: ignore[arg-type]
baton.run(work, group="g", keys=True, prepare=load)  # type: ignore[arg-type]
kafka.consume(None, print, group="g", topic="t", servers=1)  # type: ignore[arg-type]
"""


@pytest.mark.packages("python-types")
def test_the_wheel_is_typed_and_needs_no_other_package(installed, tmp_path):
    environment = installed("python-types").environment
    (tmp_path / "typed.py").write_text(TYPED)
    # With --strict, an ignored error that does not occur is an error.
    run(sys.executable, "-m", "mypy", "--strict", "typed.py", cwd=tmp_path, env=environment)
    modules = "kafka, kafka_async, postgres, postgres_async, testing"
    run(sys.executable, "-S", "-c", f"from baton_client import {modules}", env=environment)
