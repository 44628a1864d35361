"""The worker program of ../README.md with asyncio."""

import asyncio
import os
import signal
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from importlib import import_module

import worker as plain
from worker import IDLE, OPTIONS, POLL, insert, say

import baton_client as baton
from baton_client import kafka_async, postgres_async

IS_ASYNCPG = os.environ.get("DRIVER") == "asyncpg"


async def loop(guard, interval=plain.INTERVAL):
    try:
        while await guard.wait_async(interval):
            plain.fail_during_outage()
            say("use", guard.partition, guard.token)
    finally:
        say("end", guard.partition)


async def monthly(guard):
    await loop(guard, plain.MONTH)


async def repeat(step: Callable[[baton.Guard], None], guard: baton.Guard) -> None:
    while await guard.wait_async(0.1):
        step(guard)
    say("end", guard.partition)


async def computing(guard):
    turns = 0
    while await guard.wait_async(0):
        plain.take_turn(guard, turns := turns + 1)
    say("end", guard.partition)


async def step(guard):
    while await guard.wait_async(0.1):
        say("inside", guard.partition)
        await asyncio.to_thread(plain.wait_for_finish)
        say("saved", guard.partition)


async def ending():
    async with baton.Member(finish, **OPTIONS) as member:
        say("ended", str(member.has_ended).lower())
    say("ended", str(member.has_ended).lower())


async def finish(_guard):
    pass


async def crash(_guard):
    sys.exit("no configuration")


async def blocking(guard):
    await guard.to_thread(plain.blocking, guard)


async def hog(guard):
    """More jobs than the default executor has threads."""
    run = asyncio.get_running_loop().run_in_executor
    jobs = [run(None, plain.wait_for_finish) for _ in range(40)]
    say("hogging", guard.partition)
    await asyncio.gather(*jobs)
    await loop(guard)


async def offsets(guard):
    committed = await guard.committed_async()
    say("committed", guard.partition, "none" if committed is None else committed)
    await guard.commit_async((committed or 0) + 1)
    try:
        await guard.commit_async(-5)
    except baton.BatonError as error:
        say("error", guard.partition, error.code)
    await monthly(guard)


async def cursor(guard: baton.Guard) -> None:
    plain.say_cursor(guard, await guard.committed_with_metadata_async())
    await guard.commit_async(1)
    plain.say_cursor(guard, await guard.committed_with_metadata_async())
    await guard.commit_async(2, "page-é")
    plain.say_cursor(guard, await guard.committed_with_metadata_async())


async def prepare(upcoming: baton.Upcoming) -> tuple[int, int]:
    state = plain.begin_prepare(upcoming)
    while plain.is_held():
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(POLL)
    say("prepared", *state)
    return state


async def discard(state: tuple[int, int]) -> None:
    plain.discard(state)


async def warm(guard: baton.Guard, state: tuple[int, int]) -> None:
    plain.begin_warm(guard, state)
    try:
        while await guard.wait_async(plain.INTERVAL):
            plain.use_warm(guard)
    finally:
        say("end", guard.partition)


@asynccontextmanager
async def own_transaction(db, commits):
    transaction = db
    if IS_ASYNCPG:
        transaction = db.transaction()
        await transaction.start()
    try:
        yield
    except BaseException:
        commits = False
        raise
    finally:
        await (transaction.commit() if commits else transaction.rollback())


async def act(db, guard, action):
    if action.startswith("own-"):
        async with own_transaction(db, action == "own-commit"):
            await postgres_async.fence(db, guard, **IDLE)
            await db.execute(insert(guard))
        return
    async with postgres_async.fenced(db, guard, **IDLE):
        await db.execute(insert(guard))
        if action == "raise":
            raise ArithmeticError
        if action == "caught-error":
            with suppress(Exception):
                await db.execute("select 1/0")
        if action == "rollback":
            await db.execute("rollback")
        if action in ("pause", "large-result"):
            say("inside", guard.partition)
            if action == "pause":
                await asyncio.to_thread(plain.wait_for_finish)
            await db.execute(insert(guard) if action == "pause" else plain.LARGE_RESULT)


async def fence(guard):
    driver = import_module(os.environ["DRIVER"])
    connect = driver.connect if IS_ASYNCPG else driver.AsyncConnection.connect
    db = await connect(os.environ["DATABASE_URL"])
    with plain.reporting_register(guard):
        await postgres_async.register(db, guard, **plain.REGISTER)
        await db.execute("select count(*) from ledger")
    while await guard.wait_async(POLL):
        if action := plain.take_action():
            if db.is_closed() if IS_ASYNCPG else db.closed:
                db = await connect(os.environ["DATABASE_URL"])
            with plain.reporting(guard, action):
                await act(db, guard, action)


async def read_kafka():
    async def handle(record, guard):
        plain.handle(record, guard)

    settings = {"bootstrap_servers": os.environ["KAFKA"]}
    if reset := os.environ.get("OFFSET_RESET"):
        settings["auto_offset_reset"] = reset
    async with import_module("aiokafka").AIOKafkaConsumer(**settings) as consumer:
        await kafka_async.consume(consumer, handle, **OPTIONS)


async def change_keys() -> None:
    async def change(request: str) -> None:
        with plain.reporting_change(request):
            plain.report_restored(request, await plain.plan_change(request, "_async")())

    requests = os.environ["CHANGES"].split()
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(len(requests)))
    await asyncio.gather(*map(change, requests))


async def probe():
    async with baton.Member(work, **OPTIONS) as member:
        for _ in plain.probe(member):
            await asyncio.sleep(POLL)


async def publishing(guard: baton.Guard) -> None:
    call = next(plain.CALLS)
    while plain.is_held():  # noqa: ASYNC110
        await asyncio.sleep(POLL)
    if plain.publish(guard, call):
        await loop(guard)


async def serve() -> None:
    async def respond(number: str) -> None:
        for _ in plain.serve_request(member, number):
            await asyncio.sleep(POLL)

    async def accept() -> None:
        while True:
            tasks.extend(asyncio.create_task(respond(n)) for n in plain.take_requests())
            await asyncio.sleep(POLL)

    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with baton.Member(work, **OPTIONS) as member:
        tasks = [asyncio.create_task(accept())]
        await stop.wait()


HANDLERS = {
    "loop": loop,
    "monthly": monthly,
    "return": finish,
    "crash": crash,
    "blocking": blocking,
    "compute": computing,
    "step": step,
    "hog": hog,
    "offsets": offsets,
    "cursor": cursor,
    "probe": monthly,
    "serve": publishing,
    "burn": lambda guard: repeat(plain.compute, guard),
    "count": lambda guard: repeat(plain.add_load, guard),
    "fence": fence,
}


async def work(guard):
    say("start", guard.partition, guard.token)
    await HANDLERS[sys.argv[1]](guard)


with plain.exiting_on_error():
    if sys.argv[1] == "kafka":
        asyncio.run(read_kafka())
    elif sys.argv[1] == "keys":
        asyncio.run(change_keys())
    elif sys.argv[1] == "warm":
        baton.run(warm, prepare=prepare, discard=discard, **OPTIONS)
    elif sys.argv[1] == "ready":
        plain.report_readiness()
        baton.run(warm, prepare=prepare, discard=discard, **OPTIONS)
    elif sys.argv[1] == "ending":
        asyncio.run(ending())
    elif sys.argv[1] == "serve":
        asyncio.run(serve())
    elif sys.argv[1] == "probe":
        asyncio.run(probe())
    else:
        baton.run(work, **OPTIONS)
