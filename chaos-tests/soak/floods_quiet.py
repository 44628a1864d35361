"""Workers that commit once a second: `floods_quiet.py GROUP...` runs one member for each argument.

A handler prints `start`, and after each commit `commit BEGAN SECONDS`, where a failure takes `inf`.
"""

import math
import random
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "clients" / "python" / "src"))

import baton_client as baton


def work(guard: baton.Guard) -> None:
    sys.stdout.write("start\n")
    pause = random.random()
    while guard.wait(pause):
        began = time.time()
        try:
            guard.commit(1)
            took = time.time() - began
        except baton.NoAnswer:
            took = math.inf
        sys.stdout.write(f"commit {began} {took}\n")
        pause = max(1 - took, 0)


if __name__ == "__main__":
    members = [baton.Member(work, group=group, keys=True) for group in sys.argv[1:]]
    threading.Event().wait()
