import os

from psycopg_pool import ConnectionPool

import baton_client as baton
from baton_client.postgres import fenced, register

READ = "select id, amount from entry where tenant = %s and id > %s order by id"


def catch_up(key, state):
    with pool.connection() as db:
        for entry, amount in db.execute(READ, [key, state["last"]]):
            state.update(last=entry, balance=state["balance"] + amount)
    return state


def load(upcoming):  # slow; the previous owner keeps working meanwhile
    return catch_up(upcoming.key, {"last": 0, "balance": 0})


def work(tenant, state):
    with pool.connection() as db:
        register(db, tenant)  # locks out the previous owner
    catch_up(tenant.key, state)  # fast: only what was written during `load`
    while tenant.wait(1):
        with pool.connection() as db, fenced(db, tenant):
            db.execute("insert into entry (tenant, amount) values (%s, 1)", [tenant.key])
        state["balance"] += 1
        print(f"balance of {tenant} is {state['balance']}\n", end="", flush=True)


with ConnectionPool(os.environ["DATABASE_URL"], max_size=10) as pool:
    baton.run(work, group="ledger", keys=True, prepare=load)
