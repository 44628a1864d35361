import time

import baton_client as baton


def export(job):  # blocks
    time.sleep(0.5)
    print("exported with token", job.check(), flush=True)


async def work(job):
    while await job.wait_async(1):
        await job.to_thread(export, job)


baton.singleton(work, "export")
