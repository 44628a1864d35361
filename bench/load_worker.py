"""The worker of `load.py`: `load_worker.py GROUP ASSIGNOR [LOADS]`.

LOADS is a JSON file with the cores that each tenant uses, and may change at any time. The worker
never calls `add_load` then. Without LOADS it is idle, and counts about the same load for every
tenant. It prints `start` or `end` and the tenant's partition when its work starts or ends.
"""

import json
import os
import random
import sys
import time
from pathlib import Path

import baton_client as baton

GROUP, ASSIGNOR, *LOADS = sys.argv[1:]
STEP_SECONDS = 1.0


def compute(tenant: baton.Guard) -> None:
    """Uses the tenant's cores, however long the thread has to wait for one."""
    due, last = time.thread_time(), time.monotonic()
    while tenant.wait(random.uniform(0.5, 1.5) * STEP_SECONDS):
        cores = json.loads(Path(LOADS[0]).read_text())[tenant.key]
        now = time.monotonic()
        due, last = due + cores * (now - last), now
        while time.thread_time() < due:
            sum(range(1_000))


def count(tenant: baton.Guard) -> None:
    while tenant.wait(STEP_SECONDS):
        tenant.add_load(random.uniform(50, 150))


def work(tenant: baton.Guard) -> None:
    os.write(1, f"start {tenant.partition} {tenant.key}\n".encode())
    (compute if LOADS else count)(tenant)
    os.write(1, f"end {tenant.partition}\n".encode())


baton.run(work, group=GROUP, keys=True, assignor=ASSIGNOR)
