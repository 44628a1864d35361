"""`send CLIENT KEY...`, as ../README.md describes it."""

import asyncio
import json
import os
import sys
import urllib.request

import aiohttp
import httpx
import requests

import baton_client as baton

client, *keys = sys.argv[1:]


async def post_async(url):
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(2)) as session:
        return json.loads(await (await session.post(url, raise_for_status=True)).read())


def post(url):
    if client == "urllib":
        return json.load(urllib.request.urlopen(url, b"", 2))
    if client == "aiohttp":
        return asyncio.run(post_async(url))
    response = {"requests": requests, "httpx": httpx}[client].post(url, timeout=2)
    response.raise_for_status()
    return response.json()


def call(key):
    def send(address):
        return post(f"http://{first.pop() if first else address}/{key}")

    first = [os.environ["CLOSED"]] if key == "refused" else []
    router.call(key, send)


with baton.Router(os.environ["GROUP"]) as router:
    for key in keys:
        try:
            call(key)
            print("ok", key)
        except Exception as error:
            print("failed", key, repr(error))
