import baton_client as baton


def post_worker_init(worker):
    from billing import bill  # Django is set up by now

    worker.member = baton.Member(bill, group="billing", keys=True)


def worker_exit(server, worker):
    if hasattr(worker, "member"):
        worker.member.leave()
