import os
import time

import baton_client as baton

INTERVAL = float(os.environ.get("HOURS", 24)) * 3600


def work(job):
    last_run = job.committed() or 0
    while job.wait(max(last_run + INTERVAL - time.time(), 0)):
        print("sending the report with token", job.check(), flush=True)
        last_run = int(time.time())
        job.commit(last_run)


baton.singleton(work, "report")
