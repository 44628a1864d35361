"""The worker of `stalls.py`: `stalls_worker.py GROUP LOAD_SECONDS cold|warm`.

It prints `start` or `end`, the partition and the time whenever its work on a partition starts or
ends. Loading is not work.
"""

import os
import sys
import time

import baton_client as baton

GROUP, LOAD_SECONDS, IS_WARM = sys.argv[1], float(sys.argv[2]), sys.argv[3] == "warm"


def load(partition: baton.Upcoming | baton.Guard) -> bool:
    return partition.wait(LOAD_SECONDS)


def work(guard: baton.Guard, _state: object) -> None:
    os.write(1, f"start {guard.partition} {time.monotonic()}\n".encode())
    guard.wait(None)
    os.write(1, f"end {guard.partition} {time.monotonic()}\n".encode())


def load_and_work(guard: baton.Guard) -> None:
    if load(guard):
        work(guard, None)


if IS_WARM:
    baton.run(work, group=GROUP, topic=GROUP, prepare=load)
else:
    baton.run(load_and_work, group=GROUP, topic=GROUP)
