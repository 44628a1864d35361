"""The worker that ../key_changes_groups.py describes."""

import os
import sys

import baton_client as baton


async def work(guard: baton.Guard) -> None:
    sys.stdout.write("+\n")
    try:
        while await guard.wait_async(86_400):
            pass
    finally:
        sys.stdout.write("-\n")


if __name__ == "__main__":
    baton.run(work, group=os.environ["GROUP"], keys=True)
