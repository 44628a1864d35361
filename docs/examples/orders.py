import baton_client as baton


def work(guard):  # guard.partition is 0 to 11
    while guard.wait(1):
        print("working on", guard, "with token", guard.check(), flush=True)


baton.run(work, group="fulfillment", topic="orders")
