"""Repeats requests as fast as they are answered, and honors `retry_after_ms`.

`floods_client.py FILE` reads a JSON list of the fields of `Flood`. It prints each status.
"""

import asyncio
import itertools
import json
import os
import re
import ssl
import sys
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

# Each request has another number in place of this text.
NUMBER = "NUMBER"
TOKEN = os.environ.get("BATON_TOKEN", "none")
TLS = ssl.create_default_context(cafile=ca) if (ca := os.environ.get("BATON_CA")) else None


@dataclass
class Flood:
    address: str
    method: str
    path: str
    # The bodies take turns.
    bodies: list[object] = field(default_factory=lambda: [None])
    connections: int = 1
    token: str | None = None
    reconnects: bool = False


async def repeat(flood: Flood, bodies: list[str], numbers: itertools.count[int]) -> None:
    """Uses one connection."""

    host, port = flood.address.split(":")
    reader, writer = await asyncio.open_connection(host, port, ssl=TLS)
    with closing(writer):
        for text in itertools.cycle(bodies):
            body = text.replace(f'"{NUMBER}"', str(next(numbers)), 1)
            path = flood.path.replace(NUMBER, str(next(numbers)))
            head = f"{flood.method} {path} HTTP/1.1\r\nhost: {host}\r\n"
            head += (
                f"authorization: Bearer {flood.token or TOKEN}\r\ncontent-length: {len(body)}\r\n"
            )
            writer.write(f"{head}content-type: application/json\r\n\r\n{body}".encode())
            headers = await reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"(?i)content-length: (\d+)", headers)
            response = await reader.readexactly(int(length[1]) if length else 0)
            print(status := int(headers[9:12]), flush=True)
            if status == 503:
                await asyncio.sleep(json.loads(response)["retry_after_ms"] / 1_000)
            if flood.reconnects:
                return


async def keep_repeating(flood: Flood, bodies: list[str], numbers: itertools.count[int]) -> None:
    while True:
        with suppress(OSError, asyncio.IncompleteReadError):
            await repeat(flood, bodies, numbers)
            continue
        await asyncio.sleep(1)


async def run(floods: list[Flood]) -> None:
    numbers = itertools.count(1)
    async with asyncio.TaskGroup() as clients:
        for flood in floods:
            bodies = ["" if body is None else json.dumps(body) for body in flood.bodies]
            for _ in range(flood.connections):
                clients.create_task(keep_repeating(flood, bodies, numbers))


if __name__ == "__main__":
    asyncio.run(run([Flood(**fields) for fields in json.loads(Path(sys.argv[1]).read_text())]))
