import baton_client as baton

JOBS = {
    "cleanup": lambda token: print("cleaning up with token", token, flush=True),
    "report": lambda token: print("reporting with token", token, flush=True),
    "export": lambda token: print("exporting with token", token, flush=True),
}


def work(job):  # runs once for each job that this process owns
    while job.wait(1):
        JOBS[job.key](job.check())


baton.run(work, group="jobs", keys=True)
