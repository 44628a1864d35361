"""Minimal HTTP and gRPC clients for beside_etcd.py, which needs only the standard library."""

import asyncio
import json
import ssl
import struct
from collections.abc import Mapping
from itertools import islice
from typing import Any, Self

# A Protocol Buffers message, by field number.
Fields = Mapping[int, int | bytes]

# The frame types and flags of HTTP/2.
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
ACK, END_STREAM, END_HEADERS = 1, 1, 4
# A gRPC message starts with a compression flag and its length.
PREFIX = struct.Struct(">BI")
LENGTH_DELIMITED = 2


class RetriableError(Exception):
    """The node has rejected a request that may succeed later."""


FAILURES = (RetriableError, OSError, EOFError, TimeoutError)


class Connection:
    """A connection on loopback that carries one request at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    @classmethod
    async def open(cls, port: int, tls: ssl.SSLContext | None = None) -> Self:
        return cls(*await asyncio.open_connection("127.0.0.1", port, ssl=tls))

    def close(self) -> None:
        self._writer.close()


class Http(Connection):
    """Enough of HTTP/1.1 for Baton's API."""

    async def call(self, method: str, path: str, body: object) -> dict[str, Any]:
        data = json.dumps(body).encode()
        request = (
            f"{method} {path} HTTP/1.1\r\nhost: localhost\r\n"
            f"content-type: application/json\r\ncontent-length: {len(data)}\r\n\r\n"
        )
        self._writer.write(request.encode() + data)
        head = await self._reader.readuntil(b"\r\n\r\n")
        status, *lines = head.decode().lower().strip().split("\r\n")
        self._headers = dict(line.split(": ", 1) for line in lines)
        content = await self._reader.readexactly(int(self._headers.get("content-length", 0)))
        response: dict[str, Any] = json.loads(content or "{}")
        if not status.split()[1].startswith("2"):
            error = RetriableError if response.get("retriable") else RuntimeError
            raise error(f"{method} {path} failed: {response}")
        return response

    @property
    def leader_port(self) -> int:
        """The port of the leader that the last response names."""
        return int(self._headers["x-baton-leader"].rpartition(":")[2])


class Grpc(Connection):
    """Enough of HTTP/2 for small messages to etcd, whose JSON gateway would cost it CPU time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__(reader, writer)
        self._stream = -1
        writer.write(PREFACE)

    async def call(self, method: str, fields: Fields, last: bool = True) -> dict[int, Any]:
        """Opens a stream and returns its first response. It stays open unless `last` is set."""
        self._stream += 2
        self._write_frame(HEADERS, END_HEADERS, self._stream, encode_headers(method))
        return await self.send(fields, last)

    async def send(self, fields: Fields, last: bool = False) -> dict[int, Any]:
        """Sends a message on the newest stream and returns the response."""
        message, response = encode_message(fields), b""
        flags = END_STREAM if last else 0
        self._write_frame(DATA, flags, self._stream, PREFIX.pack(0, len(message)) + message)
        while len(response) < PREFIX.size + int.from_bytes(response[1 : PREFIX.size], "big"):
            response += await self._read_data()
        return decode_message(response[PREFIX.size :])

    async def _read_data(self) -> bytes:
        while True:
            length, kind, flags, stream = struct.unpack(">3sBBI", await self._reader.readexactly(9))
            data = await self._reader.readexactly(int.from_bytes(length, "big"))
            if reply := acknowledge(kind, flags, data):
                self._writer.write(reply)
            elif kind == GOAWAY:
                raise ConnectionError("etcd is closing the connection")
            elif stream == self._stream and kind == DATA:
                return data
            elif stream == self._stream and (kind == RST_STREAM or flags & END_STREAM):
                raise RetriableError("etcd ended the call without a response")

    def _write_frame(self, kind: int, flags: int, stream: int, data: bytes) -> None:
        self._writer.write(encode_frame(kind, flags, stream, data))


def encode_frame(kind: int, flags: int, stream: int, data: bytes) -> bytes:
    return struct.pack(">IBI", len(data) << 8 | kind, flags, stream) + data


def acknowledge(kind: int, flags: int, data: bytes) -> bytes:
    """The reply that a frame requires, if any."""
    if kind in (SETTINGS, PING) and not flags & ACK:
        return encode_frame(kind, ACK, 0, data if kind == PING else b"")
    return b""


def encode_headers(method: str) -> bytes:
    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":path": f"/etcdserverpb.{method}",
        ":authority": "localhost",
        "content-type": "application/grpc",
        "te": "trailers",
    }
    # HPACK literals that enter the header table, each shorter than 127 bytes.
    return "".join(f"\x40{chr(len(k))}{k}{chr(len(v))}{v}" for k, v in headers.items()).encode()


# Refers to the six headers that entered the table last.
SAME_HEADERS = bytes(0x80 | index for index in range(67, 61, -1))
PREFACE = (
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    + encode_frame(SETTINGS, 0, 0, b"")
    + encode_frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
)


def encode_varint(number: int) -> bytes:
    if number < 128:
        return bytes([number])
    return bytes([number & 127 | 128]) + encode_varint(number >> 7)


def encode_message(fields: Fields) -> bytes:
    data = b""
    for number, value in fields.items():
        if isinstance(value, int):
            data += encode_varint(number << 3) + encode_varint(value)
        else:
            data += encode_varint(number << 3 | LENGTH_DELIMITED)
            data += encode_varint(len(value)) + value
    return data


def decode_message(data: bytes) -> dict[int, Any]:
    """Decodes varints and length-delimited fields. Nested messages remain bytes."""
    rest = iter(data)
    fields: dict[int, Any] = {}

    def read_varint(first: int) -> int:
        return first if first < 128 else first & 127 | read_varint(next(rest)) << 7

    for byte in rest:
        tag, value = read_varint(byte), read_varint(next(rest))
        fields[tag >> 3] = bytes(islice(rest, value)) if tag & 7 == LENGTH_DELIMITED else value
    return fields
