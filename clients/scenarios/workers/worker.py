"""The worker program of ../README.md with plain functions. `worker_asyncio.py` shares its parts."""

import asyncio
import itertools
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import baton_client as baton
from baton_client import kafka, postgres

INTERVAL = int(os.environ.get("INTERVAL_MS", 100)) / 1_000
MONTH = 30 * 86_400
POLL = 0.05
SPECS = {
    "add-spec": baton.KeySpec("acme", value="red", pool="eu", weight=2),
    "replace-spec": [baton.KeySpec("acme", value="blue"), "bolt"],
}
CALLS = itertools.count(1)
JOURNAL = os.environ.get("JOURNAL")
LARGE_RESULT = "select pg_sleep(0.01), repeat('x', 1000000) from generate_series(1, 300)"


def seconds(option, variable):
    return {option: int(os.environ[variable]) / 1_000} if variable in os.environ else {}


def count(option: str) -> dict[str, int]:
    return {option: int(os.environ[option.upper()])} if option.upper() in os.environ else {}


OPTIONS = {
    "group": os.environ["GROUP"],
    **({"topic": os.environ["TOPIC"]} if os.environ["TOPIC"] else {"keys": True}),
    "pools": os.environ.get("POOLS", "").split() or None,
    "rack": os.environ.get("RACK"),
    "assignor": os.environ.get("ASSIGNOR"),
    "address": os.environ.get("ADDRESS"),
    "instance_id": os.environ.get("INSTANCE_ID"),
    **seconds("progress_timeout", "PROGRESS_TIMEOUT_MS"),
    **seconds("rebalance_timeout", "REBALANCE_TIMEOUT_MS"),
    **seconds("shutdown_timeout", "SHUTDOWN_TIMEOUT_MS"),
    **seconds("finish_timeout", "FINISH_TIMEOUT_MS"),
    **seconds("max_backoff", "MAX_BACKOFF_MS"),
    **count("max_partitions"),
    **count("prepare_concurrency"),
}
IDLE = seconds("idle_timeout", "IDLE_TIMEOUT_MS")
REGISTER = seconds("timeout", "REGISTER_TIMEOUT_MS")


def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def code_of(error):
    return error.code if isinstance(error, baton.BatonError) else "other"


def fail_during_outage():
    if Path("outage").exists():
        raise ConnectionError("the database is down")
    if Path("fenced").exists():
        raise baton.Lost("the fence refuses the token")


def wait_for_finish():
    while not Path("finish").exists():
        time.sleep(POLL)


def take_action():
    with suppress(FileNotFoundError):
        action = Path("action").read_text()
        Path("action").unlink()
        return action


def insert(guard):
    return f"insert into ledger values ({guard.token})"


def loop(guard, interval=INTERVAL):
    while guard.wait(interval):
        fail_during_outage()
        say("use", guard.partition, guard.token)
    say("end", guard.partition)


def monthly(guard):
    loop(guard, MONTH)


def compute(guard: baton.Guard) -> None:
    end = time.thread_time() + (0.01 if guard.partition == 0 else 0)
    while time.thread_time() < end:
        pass


def add_load(guard: baton.Guard) -> None:
    guard.add_load(100 if guard.partition == 0 else 1)


def repeat(step: Callable[[baton.Guard], None], guard: baton.Guard) -> None:
    while guard.wait(0.1):
        step(guard)
    say("end", guard.partition)


def take_turn(guard, turns):
    end = time.thread_time() + 0.005
    while time.thread_time() < end:
        pass
    if turns == 10:
        say("turns", guard.partition)


def computing(guard):
    turns = 0
    while guard.active:
        take_turn(guard, turns := turns + 1)
    say("end", guard.partition)


def step(guard):
    say("inside", guard.partition)
    wait_for_finish()
    say("saved", guard.partition)


def ending():
    with baton.Member(lambda guard: None, **OPTIONS) as member:
        say("ended", str(member.has_ended).lower())
    say("ended", str(member.has_ended).lower())


def blocking(guard):
    wait_for_finish()
    say("end", guard.partition)


def hog(guard):
    """Computes on 16 threads, and takes asyncio away."""
    asyncio.new_event_loop = asyncio.events.new_event_loop = None

    def compute():
        while guard.active and not Path("finish").exists():
            sum(n * n for n in range(100_000))

    threads = [threading.Thread(target=compute) for _ in range(16)]
    for thread in threads:
        thread.start()
    say("hogging", guard.partition)
    for thread in threads:
        thread.join()
    loop(guard)


def offsets(guard):
    committed = guard.committed()
    say("committed", guard.partition, "none" if committed is None else committed)
    guard.commit((committed or 0) + 1)
    try:
        guard.commit(-5)
    except baton.BatonError as error:
        say("error", guard.partition, error.code)
    monthly(guard)


def say_cursor(guard: baton.Guard, last: baton.CommittedOffset | None) -> None:
    say("cursor", guard.partition, *(last or ["none"]))


def cursor(guard: baton.Guard) -> None:
    say_cursor(guard, guard.committed_with_metadata())
    guard.commit(1)
    say_cursor(guard, guard.committed_with_metadata())
    guard.commit(2, "page-é")
    say_cursor(guard, guard.committed_with_metadata())


def journal_size() -> int:
    return os.path.getsize(JOURNAL) if JOURNAL and os.path.exists(JOURNAL) else 0


def begin_prepare(upcoming: baton.Upcoming) -> tuple[int, int]:
    state = upcoming.partition, journal_size()
    kind = "standby" if upcoming.standby else "move"
    say("prepare", upcoming.partition, kind, upcoming.source or "none", upcoming.key or "none")
    if upcoming.value:
        say("next", upcoming.key, upcoming.value)
    if Path("broken").exists():
        raise FileNotFoundError("the snapshot is missing")
    return state


def is_held() -> bool:
    return Path("hold").exists()


def prepare(upcoming: baton.Upcoming) -> tuple[int, int]:
    state = begin_prepare(upcoming)
    while is_held():
        time.sleep(POLL)
    say("prepared", *state)
    return state


def discard(state: tuple[int, int]) -> None:
    say("discard", *state)


def begin_warm(guard: baton.Guard, state: tuple[int, int]) -> None:
    say("start", guard.partition, guard.token)
    say("state", *state, journal_size())
    if guard.value:
        say("value", guard.key, guard.value)


def use_warm(guard: baton.Guard) -> None:
    fail_during_outage()
    if JOURNAL:
        with open(JOURNAL, "ab") as journal:
            journal.write(b".")
    say("use", guard.partition, guard.token)


def warm(guard: baton.Guard, state: tuple[int, int]) -> None:
    begin_warm(guard, state)
    while guard.wait(INTERVAL):
        use_warm(guard)
    say("end", guard.partition)


def execute(db, statement):
    with db.cursor() as cursor:
        cursor.execute(statement)


def write_batches(db, guard, end):
    with db.cursor() as cursor:
        db.commit()
        cursor.execute(insert(guard))
        end()
        say("inside", guard.partition)
        wait_for_finish()
        for _ in range(2):
            with suppress(postgres.Lost):
                cursor.execute(insert(guard))
        db.commit()


def act(db, guard, action):
    if action.startswith("own-"):
        try:
            postgres.fence(db, guard, **IDLE)
            execute(db, insert(guard))
            if action == "own-commit":
                db.commit()
        finally:
            db.rollback()
        return
    with postgres.fenced(db, guard, **IDLE):
        execute(db, insert(guard))
        if action == "raise":
            raise ArithmeticError
        if action == "caught-error":
            with suppress(db.Error):
                execute(db, "select 1/0")
        if action == "failed-batch":
            db.commit()
            with suppress(db.Error):
                execute(db, f"{insert(guard)}; select 1/0")
            db.commit()
        if action == "rollback":
            execute(db, "rollback")
        if action.startswith("batch-"):
            write_batches(db, guard, getattr(db, action.removeprefix("batch-")))
        if action in ("pause", "large-result"):
            say("inside", guard.partition)
            if action == "pause":
                wait_for_finish()
            execute(db, insert(guard) if action == "pause" else LARGE_RESULT)


@contextmanager
def reporting_register(guard):
    try:
        yield
    except Exception as error:
        say("error", guard.partition, code_of(error))
        raise
    say("registered", guard.partition)


@contextmanager
def reporting(guard, action):
    try:
        yield
    except Exception as error:
        say("error", guard.partition, code_of(error))
    else:
        say("done", guard.partition, action)


def fence(guard):
    def connect():
        return import_module(os.environ["DRIVER"]).connect(os.environ["DATABASE_URL"])

    db = connect()
    with reporting_register(guard):
        postgres.register(db, guard, **REGISTER)
        execute(db, "select count(*) from ledger")
    while guard.wait(POLL):
        if action := take_action():
            db = connect() if db.closed else db
            with reporting(guard, action):
                act(db, guard, action)


def handle(record, guard):
    fail_during_outage()
    offset, value = record.offset, record.value
    if callable(offset):
        offset, value = offset(), value()
    say("record", guard.partition, offset, value.decode())


def read_kafka():
    address, reset = os.environ["KAFKA"], os.environ.get("OFFSET_RESET")
    if os.environ["DRIVER"] == "confluent-kafka":
        settings = {"bootstrap.servers": address, "group.id": "not-used"}
        settings |= {"auto.offset.reset": reset} if reset else {}
        consumer = import_module("confluent_kafka").Consumer(settings)
    else:
        settings = {"auto_offset_reset": reset} if reset else {}
        consumer = import_module("kafka").KafkaConsumer(bootstrap_servers=address, **settings)
    kafka.consume(consumer, handle, **OPTIONS)


def plan_change(request: str, suffix: str = "") -> Callable[[], Any]:
    """The call for one word of CHANGES. `suffix` chooses the variant of the method."""
    group, method, *flags = request.split(":")
    options = seconds("timeout", "TIMEOUT_MS") | ({"restore": False} if flags else {})
    names = ["acme", "bolt"] if method == "replace" else ["acme"]
    if method in SPECS:
        method, names, options = method.removesuffix("-spec"), SPECS[method], {"force": True}
    return partial(getattr(baton.Keys(group), method + suffix), names, **options)


@contextmanager
def reporting_change(request: str) -> Iterator[None]:
    try:
        yield
        say("changed", request, "ok")
    except baton.BatonError as error:
        say("changed", request, error.code)


def report_restored(request: str, change: baton.KeysChange) -> None:
    say("restored", request, change.restored_count, *change.restored)


def change_keys(request: str) -> None:
    with reporting_change(request):
        report_restored(request, plan_change(request)())


def probe(member):
    """Yields between two looks at the member, until SIGTERM."""
    stop, last = [], None
    signal.signal(signal.SIGTERM, lambda *_: stop.append(True))
    while not stop:
        if (connected := member.connected) != last:
            say("connected", str(connected).lower())
            last = connected
        if any(guard.partition == baton.partition_of("acme", 1) for guard in member.guards):
            say("owns", 0)
        yield


def publish(guard: baton.Guard, call: int) -> bool:
    """Returns whether the handler continues."""
    guard.publish(call)
    say("published", guard.partition, call)
    return not Path("return").exists()


def publishing(guard: baton.Guard) -> None:
    call = next(CALLS)
    while is_held():
        time.sleep(POLL)
    if publish(guard, call):
        loop(guard)


def take_requests() -> Iterator[str]:
    for file in Path().glob("request-*[0-9]"):
        file.unlink()
        yield file.name.removeprefix("request-")


def serve_request(member: baton.Member, number: str) -> Iterator[None]:
    """Yields whenever the request has to wait."""
    try:
        with suppress(ArithmeticError), member.serve_of(os.environ["TOPIC"], 0) as request:
            say("admitted", number, request.state)
            while not any(Path(f"{end}-{number}").exists() for end in ("finish", "raise")):
                yield
            try:
                request.guard.check()
                say("finished", number, "ok")
            except baton.Lost:
                say("finished", number, "lost")
            if Path(f"raise-{number}").exists():
                raise ArithmeticError
            if Path(f"call-{number}").exists():
                call_refusing_owner(number)
    except baton.NotOwner, baton.Lost:
        say("refused", number)
    except baton.BatonError:
        say("failed", number)


def call_refusing_owner(number: str) -> None:
    def refuse(_address: str) -> None:
        say("attempt", number)
        raise baton.NotOwner

    with baton.Router(os.environ["GROUP"], os.environ["TOPIC"]) as router:
        router.call("acme", refuse, timeout=0.5)


def serve() -> None:
    def respond(number: str) -> None:
        for _ in serve_request(member, number):
            time.sleep(POLL)

    def accept() -> None:
        while True:
            for number in take_requests():
                threading.Thread(target=respond, args=[number], daemon=True).start()
            time.sleep(POLL)

    stop = []
    signal.signal(signal.SIGTERM, lambda *_: stop.append(True))
    with baton.Member(work, **OPTIONS) as member:
        threading.Thread(target=accept, daemon=True).start()
        while not stop:
            time.sleep(POLL)


def report_readiness() -> None:
    """Watches the member of `run` in the background."""

    def report() -> None:
        last = None
        while True:
            if (ready := baton.ready()) != last:
                say("ready", str(ready).lower())
                last = ready
            time.sleep(POLL)

    threading.Thread(target=report, daemon=True).start()


HANDLERS = {
    "loop": loop,
    "monthly": monthly,
    "return": lambda guard: None,
    "crash": lambda guard: sys.exit("no configuration"),
    "blocking": blocking,
    "compute": computing,
    "step": lambda guard: repeat(step, guard),
    "hog": hog,
    "offsets": offsets,
    "cursor": cursor,
    "probe": monthly,
    "serve": publishing,
    "burn": lambda guard: repeat(compute, guard),
    "count": lambda guard: repeat(add_load, guard),
    "fence": fence,
}


def work(guard):
    say("start", guard.partition, guard.token)
    HANDLERS[sys.argv[1]](guard)


def drain() -> None:
    wait_for_finish()
    say("drained", 0)


@contextmanager
def exiting_on_error():
    if lingers := "LINGER" in os.environ:
        threading.Thread(target=time.sleep, args=[MONTH], name="lingerer").start()
    if drains := "DRAIN" in os.environ:
        threading.Thread(target=drain).start()
    try:
        yield
    except Exception as error:
        say("fatal", code_of(error), error)
        sys.exit(1)
    if lingers or drains:
        say("returned", 0)


if __name__ == "__main__":
    with exiting_on_error():
        if sys.argv[1] == "kafka":
            read_kafka()
        elif sys.argv[1] == "keys":
            for request in os.environ["CHANGES"].split():
                threading.Thread(target=change_keys, args=[request]).start()
        elif sys.argv[1] == "warm":
            baton.run(warm, prepare=prepare, discard=discard, **OPTIONS)
        elif sys.argv[1] == "ready":
            report_readiness()
            baton.run(warm, prepare=prepare, discard=discard, **OPTIONS)
        elif sys.argv[1] == "ending":
            ending()
        elif sys.argv[1] == "serve":
            serve()
        elif sys.argv[1] == "probe":
            with baton.Member(work, **OPTIONS) as embedded:
                for _ in probe(embedded):
                    time.sleep(POLL)
        else:
            baton.run(work, **OPTIONS)
