"""Concurrent writers for beside_etcd.py.

Each writer has its own connection to the leader, and sends its next write when the last one is
acknowledged. For Baton, that is a member's commit of one offset. For etcd, it is a put of one small
key. The writers share the machine with the nodes, so they avoid asyncio and parse very little.
"""

import select
import socket
import struct
from abc import ABC, abstractmethod
from collections.abc import Sequence
from time import monotonic, time_ns

import beside_etcd_wire as wire

RESPONSE_SECONDS = 10


class Writer(ABC):
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.received = b""

    @abstractmethod
    def send(self, value: int) -> None:
        """Starts a write."""

    @abstractmethod
    def take_response(self) -> bool:
        """Whether the acknowledgement has arrived. Raises an error if the write has failed."""


class OffsetWriter(Writer):
    def __init__(self, port: int, group: str, incarnation: str, partition: int, token: int) -> None:
        super().__init__(port)
        self._head = (
            f"PUT /v1/groups/{group}/offsets HTTP/1.1\r\nhost: localhost\r\n"
            "content-type: application/json\r\ncontent-length: %d\r\n\r\n"
        ).encode()
        self._body = (
            f'{{"member_id":"m","incarnation":"{incarnation}","commit_seq":%d,"offsets":'
            f'[{{"topic":"work","partition":{partition},"token":{token},"offset":%d}}]}}'
        ).encode()

    def send(self, value: int) -> None:
        body = self._body % (value, value)
        self.socket.sendall(self._head % len(body) + body)

    def take_response(self) -> bool:
        head, _, body = self.received.partition(b"\r\n\r\n")
        if not body or b"content-length: %d\r" % len(body) not in head + b"\r":
            return False
        if b'"code":null' not in body:
            raise RuntimeError(f"a commit failed: {body!r}")
        self.received = b""
        return True


class KeyWriter(Writer):
    def __init__(self, port: int, key: str) -> None:
        super().__init__(port)
        self._key = wire.encode_message({1: key.encode()})
        self._stream = -1
        self._unsent = wire.PREFACE
        self._has_message = False

    def send(self, value: int) -> None:
        self._stream += 2
        headers = wire.encode_headers("KV/Put") if self._stream == 1 else wire.SAME_HEADERS
        # The value is field 2, with 16 digits.
        message = b"%s\x12\x10%016d" % (self._key, value)
        data = wire.PREFIX.pack(0, len(message)) + message
        self._unsent += wire.encode_frame(wire.HEADERS, wire.END_HEADERS, self._stream, headers)
        self._unsent += wire.encode_frame(wire.DATA, wire.END_STREAM, self._stream, data)
        self.socket.sendall(self._unsent)
        self._unsent = b""
        self._has_message = False

    def take_response(self) -> bool:
        while len(self.received) >= (end := 9 + int.from_bytes(self.received[:3], "big")):
            kind, flags, stream = struct.unpack_from(">BBI", self.received, 3)
            data = self.received[9:end]
            self.received = self.received[end:]
            if stream != self._stream:
                self._unsent += wire.acknowledge(kind, flags, data)
            elif kind == wire.DATA:
                self._has_message = True
            elif kind == wire.RST_STREAM or flags & wire.END_STREAM:
                if not self._has_message:
                    raise RuntimeError("a put failed")
                return True
        return False


def measure_rate(writers: Sequence[Writer], seconds: float) -> float:
    """Returns the acknowledged writes per second, and closes the writers."""
    running = {writer.socket.fileno(): writer for writer in writers}
    writes = 0
    began = monotonic()
    with select.epoll() as poll:
        for writer in writers:
            poll.register(writer.socket, select.EPOLLIN)
            writer.send(time_ns() // 1_000)
        while running:
            if not (events := poll.poll(RESPONSE_SECONDS)):
                raise RuntimeError(f"no write was acknowledged for {RESPONSE_SECONDS} s")
            for number, _ in events:
                writer = running[number]
                if not (data := writer.socket.recv(4_096)):
                    raise RuntimeError("a node has closed a connection")
                writer.received += data
                if not writer.take_response():
                    continue
                writes += 1
                if monotonic() < began + seconds:
                    writer.send(time_ns() // 1_000)
                else:
                    running.pop(number).socket.close()
    return writes / (monotonic() - began)
