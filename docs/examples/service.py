import os
from contextlib import asynccontextmanager

import uvicorn
from fastapi import FastAPI

import baton_client as baton

HOST = os.environ.get("POD_IP", "127.0.0.1")
PORT = int(os.environ.get("PORT", "8000"))


async def own(tenant):
    tenant.publish({})


@asynccontextmanager
async def lifespan(app):
    async with baton.Member(own, group="billing", keys=True, address=f"{HOST}:{PORT}") as member:
        app.state.member = member
        yield


class Server(uvicorn.Server):
    async def shutdown(self, sockets=None):
        await app.state.member.leave_async()
        await super().shutdown(sockets)


app = FastAPI(lifespan=lifespan)

if __name__ == "__main__":
    Server(uvicorn.Config(app, host=HOST, port=PORT)).run()
