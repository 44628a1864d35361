#!/usr/bin/env python3
"""A worker for the process tests of `chaos-tests/processes`, as `worker.rs` there.

Its members write to a sink and log their beliefs. On SIGTERM they leave, and it ends with status 0.
SIGUSR2 blocks the program, and SIGHUP forks it. The child tries to use the partitions.
"""

import argparse
import asyncio
import functools
import itertools
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "src"))

import baton_client as baton
from baton_client import _clock, _lease, _machine, _member

CHILD_SECONDS = 6
# Numbers of commits. Those of one partition are in order.
CALLS = itertools.count(1)


def options():
    parser = argparse.ArgumentParser()
    for name in ("name", "servers", "group", "topic", "sink", "file"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--turn-ms", type=int, default=200)
    parser.add_argument("--commit-every-ms", type=int, default=1_000)
    parser.add_argument("--slow-write-ms", type=int, default=0)
    parser.add_argument("--block-ms", type=int, default=4_000)
    parser.add_argument("--prepare-ms", type=int)
    parser.add_argument("--max-partitions", type=int)
    parser.add_argument("--asyncio", action="store_true")
    return parser.parse_args()


class Log:
    """Each record is one write, so a kill loses no event."""

    def __init__(self, path):
        self.file = os.open(path, os.O_CREAT | os.O_APPEND | os.O_WRONLY)

    def put(self, *fields):
        os.write(self.file, (" ".join(map(str, fields)) + "\n").encode())


class Sink:
    """Accepts writes only under the token that was registered last."""

    def __init__(self, address, slow_ms):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.answers = self.socket.makefile("r")
        self.slow = slow_ms / 1_000
        self.lock = threading.Lock()

    def send(self, first, second):
        if self.slow:
            self.socket.sendall(first.encode())
            time.sleep(self.slow)
            first = ""
        self.socket.sendall((first + second).encode())
        return self.answers.readline().strip()


class TimedMachine(_machine.Machine):
    """Remembers when it decided on a lease or a grant. The thread can be blocked beyond the lease
    before it logs them."""

    def handle_response(self, number, response, now):
        self.decided_at = now
        super().handle_response(number, response, now)

    def _apply_assignment_step(self, now):
        self.decided_at = now
        super()._apply_assignment_step(now)


class LoggedKeeper(_lease.LeaseKeeper):
    """Logs grants and leases before they count, and ends after they count."""

    def __init__(self, label, log, *arguments):
        self.label, self.log = label, log
        super().__init__(*arguments)

    def _apply(self, effect):
        before = isinstance(effect, (_machine.Grant, _machine.Lease))
        if before:
            self.record(effect)
        super()._apply(effect)
        if not before:
            self.record(effect)

    def record(self, effect):
        now = _clock.now()
        match effect:
            case _machine.Lease(deadline):
                self.log.put("lease", self._machine.decided_at, self.label, deadline)
            case _machine.Grant(granted):
                self.changes("grant", self._machine.decided_at, granted)
            case _machine.Stop(granted):
                self.changes("stop", now, granted)
            # The lease records show when a lease has lapsed.
            case _machine.Lose(granted, reason, at) if reason != "lapsed":
                self.log.put("fenced", now, self.label, reason)
                self.changes("stop", at, granted)

    def changes(self, kind, at, granted):
        for (topic, number), token in granted:
            self.log.put(kind, at, self.label, f"{topic}:{number}", token)


class Work:
    """Counts in the sink, under one grant: each write depends on the value before it."""

    def __init__(self, log, sink, label, guard, count):
        self.log, self.sink, self.label, self.guard = log, sink, label, guard
        # It is stale until the answer to the registration replaces it.
        self.count = count
        self.is_registered = False
        self.committed = 0

    def turn(self):
        with self.sink.lock:
            # The time is taken before the check, so the write began under the lease.
            at = _clock.now()
            token = self.guard.check()
            self.log.put("use", at, self.label, self.guard, token)
            verb, value = ("write", self.count + 1) if self.is_registered else ("register", "")
            line = f"{token} {self.label} {value}".strip()
            answer = self.sink.send(f"{verb} {self.guard} ", f"{line}\n")
        if answer.startswith("ok "):
            self.count, self.is_registered = int(answer[3:]), True

    def commit(self):
        count = self.count if self.is_registered else 0
        if count <= self.committed:
            return
        call, token = next(CALLS), self.guard.token
        at = _clock.now()
        self.log.put("commit", at, self.label, call, self.guard, token, call, count)
        try:
            self.guard.commit(count, timeout=2)
        except (baton.Lost, TimeoutError, RuntimeError) as error:
            print(f"{self.label}: commit: {error}", file=sys.stderr)
            return
        at = _clock.now()
        self.log.put("response", at, self.label, call, self.guard, "accepted")
        self.log.put("acked", at, self.label, self.guard, self.guard.token, count)
        self.committed = count


def handler(log, sink, label, o):
    """The function of a member."""
    turn, commit_every = o.turn_ms / 1_000, o.commit_every_ms / 1_000

    def work_on(guard, count=0):
        work, commit_at = Work(log, sink, label, guard, count), time.monotonic() + commit_every
        while guard.active:
            work.turn()
            if time.monotonic() >= commit_at:
                work.commit()
                commit_at = time.monotonic() + commit_every
            guard.wait(turn)

    async def work_on_async(guard, count=0):
        work, commit_at = Work(log, sink, label, guard, count), time.monotonic() + commit_every
        while True:
            work.turn()
            if time.monotonic() >= commit_at:
                await asyncio.to_thread(work.commit)
                commit_at = time.monotonic() + commit_every
            await asyncio.sleep(turn)

    return work_on_async if o.asyncio else work_on


def loader(sink: Sink, label: str, o: argparse.Namespace) -> Callable[[baton.Upcoming], object]:
    """The `prepare` function of a member. Its state is the number of writes in the sink."""

    def read(upcoming: baton.Upcoming) -> int:
        with sink.lock:
            return int(sink.send("read ", f"{upcoming} {label}\n")[3:])

    def load(upcoming: baton.Upcoming) -> int:
        count = read(upcoming)
        upcoming.wait(o.prepare_ms / 1_000)
        return count

    async def load_async(upcoming: baton.Upcoming) -> int:
        count = read(upcoming)
        await asyncio.sleep(o.prepare_ms / 1_000)
        return count

    return load_async if o.asyncio else load


def block(o):
    """Blocks the event loop, or else all threads, also the one that renews the lease."""
    print(f"blocked for {o.block_ms} ms", file=sys.stderr)
    if o.asyncio:
        time.sleep(o.block_ms / 1_000)
        return
    began = time.monotonic()
    sum(range(2_000_000))
    rate = 2_000_000 / (time.monotonic() - began)
    # One call in C, which does not release the interpreter.
    sum(range(int(rate * o.block_ms / 1_000)))


def fork(log, members):
    """The child must not use a partition. A use without a grant is a violation."""
    guards = [(member._keeper.label, guard) for member in members for guard in member.guards]
    if os.fork():
        return
    end = time.monotonic() + CHILD_SECONDS
    while time.monotonic() < end:
        for label, guard in guards:
            try:
                log.put("use", _clock.now(), f"{label}-child", guard, guard.check())
            except baton.Lost:
                pass
        time.sleep(0.05)
    os._exit(0)


def start(o, log):
    members = []
    _lease.Machine = TimedMachine
    for i in range(o.members):
        label, sink = f"{o.name}-{i}", Sink(o.sink, o.slow_write_ms)
        work = handler(log, sink, label, o)
        settings = {"group": o.group, "topic": o.topic, "servers": o.servers}
        settings["max_partitions"] = o.max_partitions
        if o.prepare_ms is not None:
            settings["prepare"] = loader(sink, label, o)
        _member.LeaseKeeper = functools.partial(LoggedKeeper, label, log)
        members.append(baton.Member(work, rebalance_timeout=20, **settings))
    return members


def main():
    o = options()
    log, members = Log(o.file), []
    # A handler that sets an event can wait for ever for the lock of the event.
    stop = []
    signal.signal(signal.SIGTERM, lambda *_: stop.append(True))
    signal.signal(signal.SIGUSR2, lambda *_: block(o))
    signal.signal(signal.SIGHUP, lambda *_: fork(log, members))
    # Children leave no zombies.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)

    async def main_async():
        members.extend(start(o, log))
        while not stop:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        await asyncio.gather(*(asyncio.to_thread(member.leave) for member in members))

    if o.asyncio:
        asyncio.run(main_async())
        return
    members.extend(start(o, log))
    while not stop:
        time.sleep(0.1)
    leaving = [threading.Thread(target=member.leave) for member in members]
    for thread in leaving:
        thread.start()
    for thread in leaving:
        thread.join()


if __name__ == "__main__":
    main()
