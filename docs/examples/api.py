from contextlib import asynccontextmanager

from fastapi import FastAPI, Response

import baton_client as baton


async def work(tenant):
    while await tenant.wait_async(1):
        print("working on", tenant, flush=True)


@asynccontextmanager
async def lifespan(app):
    async with baton.Member(work, group="billing", keys=True):
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/ready")
def ready():
    return Response(status_code=200 if baton.ready() else 503)
