"""Quick, slow and abandoning clients that repeat one HTTP or Kafka request."""

import asyncio
import json
import socket
import struct
from contextlib import closing, suppress
from dataclasses import dataclass

KINDS = ("quick", "slow", "abandoning")
STEP_BYTES = 1 << 18
# The name of the group and the topic that are read.
LARGE = "large"


@dataclass(frozen=True)
class Read:
    """A request as it is sent."""

    data: bytes
    is_kafka: bool = False
    # A shorter response is a Kafka error, or the start of a stream.
    min_bytes: int = 0
    # Whether the other nodes refuse the request instead of forwarding it.
    needs_leader: bool = False
    # These precede each measurement, because Kafka's members expire after 45 s.
    heartbeats: tuple[Read, ...] = ()


Reads = dict[str, Read]


def http_read(method: str, path: str, body: object = None) -> Read:
    content = b"" if body is None else json.dumps(body).encode()
    head = f"{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n"
    head += f"content-type: application/json\r\ncontent-length: {len(content)}\r\n\r\n"
    return Read(head.encode() + content)


def kafka_read(key: int, version: int, body: bytes, min_bytes: int) -> Read:
    frame = struct.pack(">hhih7s", key, version, 1, 7, b"readers") + body
    return Read(struct.pack(">i", len(frame)) + frame, is_kafka=True, min_bytes=min_bytes)


async def _send(address: str, read: Read, buffer_bytes: int) -> socket.socket:
    host, port = address.split(":")
    loop, connection = asyncio.get_running_loop(), socket.socket()
    try:
        connection.setblocking(False)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
        await loop.sock_connect(connection, (host, int(port)))
        await loop.sock_sendall(connection, read.data)
    except BaseException:
        connection.close()
        raise
    return connection


def _expected_bytes(read: Read, start: bytes) -> int | None:
    """The size of the response that begins with `start`. None for a stream."""
    if read.is_kafka:
        return 4 + int.from_bytes(start[:4], "big")
    head = start.partition(b"\r\n\r\n")[0]
    length = head.partition(b"content-length: ")[2].partition(b"\r\n")[0]
    return len(head) + 4 + int(length) if length else None


async def receive(address: str, read: Read, pause: float = 0.0) -> int:
    """The size of a successful response, or 0. With a `pause`, it reads 4 KiB after each."""
    step = 4096 if pause else STEP_BYTES
    loop = asyncio.get_running_loop()
    with suppress(OSError), closing(await _send(address, read, step)) as connection:
        start = part = await loop.sock_recv(connection, step)
        if not start or not (read.is_kafka or start.startswith(b"HTTP/1.1 200")):
            assert start[9:12] in (b"", b"503"), start
            return 0
        expected, received = _expected_bytes(read, start), len(start)
        # A stream of events never ends, so it counts as served once it is quiet.
        is_stream = b"text/event-stream" in start
        while received != expected:
            quiet = 1.0 if is_stream and received >= read.min_bytes else None
            await asyncio.sleep(pause)
            try:
                end, part = part, await asyncio.wait_for(loop.sock_recv(connection, step), quiet)
            except TimeoutError:
                return received
            if not part:
                return received if expected is None and end.endswith(b"\r\n\r\n") else 0
            received += len(part)
        return received if received >= read.min_bytes else 0
    return 0


async def _repeat(kind: str, address: str, read: Read) -> None:
    while True:
        if kind == "abandoning":
            with suppress(OSError), closing(await _send(address, read, 4096)):
                await asyncio.sleep(0.3)
        elif not await receive(address, read, pause=0.2 if kind == "slow" else 0.0):
            await asyncio.sleep(0.2)


async def crowd(kind: str, addresses: list[str], read: Read, seconds: float) -> int:
    """Runs a client of this kind against each address. After `seconds`, another one retries until
    it has the whole response from the first address. Returns the size of that response."""
    clients = [asyncio.create_task(_repeat(kind, address, read)) for address in addresses]
    try:
        await asyncio.sleep(seconds)
        size = 0
        while not size:
            await asyncio.sleep(0.2)
            size = await receive(addresses[0], read)
        for failed in (client for client in clients if client.done()):
            failed.result()
        return size
    finally:
        for client in clients:
            client.cancel()
        await asyncio.wait(clients)
