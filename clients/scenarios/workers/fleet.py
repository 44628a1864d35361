"""The fleet of ../README.md."""

import os
import sys
import threading
import time
from contextlib import suppress
from functools import partial

import baton_client as baton


def say(*words: object) -> None:
    sys.stdout.write(" ".join(map(str, words)) + "\n")


def work(group: str, member: int, guard: baton.Guard) -> None:
    say("start", group)
    while True:
        before = time.time_ns() // 1_000_000
        token = guard.check()
        say("use", group, member, guard.key, token, before, time.time_ns() // 1_000_000)
        floods = group.startswith("writer") and os.path.exists("flood")
        if floods:
            with suppress(baton.BatonError):
                guard.commit(1)
                say("commit", group)
        if not guard.wait(0 if floods else 0.5):
            return


if __name__ == "__main__":
    groups = os.environ["FLEET"].split()
    members = [baton.Member(partial(work, g, n), group=g, keys=True) for n, g in enumerate(groups)]
    threading.Event().wait()
