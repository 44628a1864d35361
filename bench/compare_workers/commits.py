"""The worker that ../compare_libraries.py describes."""

import os
import sys
import threading
import time
from pathlib import Path

import baton_client as baton


def work(guard: baton.Guard) -> None:
    sys.stdout.write("start\n")
    while not Path("turns").exists():
        time.sleep(0.05)
    offset = 0
    for turn in Path("turns").read_text().splitlines():
        beginning, end = map(int, turn.split())
        time.sleep(max(beginning / 1_000 - time.time(), 0))
        line = f"turn {beginning}"
        while time.time() * 1_000 < end:
            offset += 1
            began = time.monotonic_ns()
            guard.commit(offset)
            line += f" {(time.monotonic_ns() - began) // 1_000}"
        sys.stdout.write(line + "\n")
    while guard.wait(60):
        pass


if __name__ == "__main__":
    members = [baton.Member(work, group=name, keys=True) for name in os.environ["GROUPS"].split()]
    threading.Event().wait()
