"""The worker of `bad_tenants.py`: `bad_tenants_worker.py GROUP FAULTS POISON_KEY`.

It prints `start`, `end` or `crash`, the partition, the key and the time. If the directory FAULTS
has a file `outage`, `prepare` fails. If it has a file `poison`, POISON_KEY kills the process.
"""

import os
import signal
import sys
import time
from pathlib import Path

import baton_client as baton

GROUP, FAULTS, POISON_KEY = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
LOAD_SECONDS = 0.1


def print_event(kind: str, guard: baton.Guard) -> None:
    os.write(1, f"{kind} {guard.partition} {guard.key} {time.monotonic()}\n".encode())


def load(upcoming: baton.Upcoming) -> None:
    upcoming.wait(LOAD_SECONDS)
    if (FAULTS / "outage").exists():
        raise ConnectionError("the store is down")


def work(guard: baton.Guard, _state: None) -> None:
    print_event("start", guard)
    while guard.wait(1 if guard.key == POISON_KEY else None):
        if (FAULTS / "poison").exists():
            print_event("crash", guard)
            os.kill(os.getpid(), signal.SIGKILL)
    print_event("end", guard)


baton.run(work, group=GROUP, keys=True, prepare=load)
