"""Concurrent writers for beside_etcd.py and compare.py.

Each writer has its own connection to the leader, and sends its next write when the last one is
acknowledged. For Baton, that is a member's commit of one offset. For etcd, it is a put of one small
key. The writers share the machine with the nodes, so they avoid asyncio and parse very little.
"""

import heapq
import random
import select
import socket
import ssl
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import monotonic, time_ns

import beside_etcd_wire as wire

RESPONSE_SECONDS = 10


@dataclass
class Run:
    """The latency of each operation, and the time that all took, in seconds."""

    latencies: list[float]
    seconds: float

    @property
    def rate(self) -> float:
        return len(self.latencies) / self.seconds


class Writer(ABC):
    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.received = b""

    @abstractmethod
    def send(self, value: int) -> None:
        """Starts a write."""

    @abstractmethod
    def take_response(self) -> bool:
        """Whether the acknowledgement has arrived. Raises an error if the write has failed."""


class OffsetWriter(Writer):
    def __init__(
        self,
        port: int,
        tls: ssl.SSLContext | None,
        group: str,
        incarnation: str,
        partition: int,
        token: int,
    ) -> None:
        super().__init__(port, tls)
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


def for_seconds(seconds: float) -> Callable[[], bool]:
    """A condition that holds for this long."""
    end = monotonic() + seconds
    return lambda: monotonic() < end


def run_writers(writers: Sequence[Writer], goes_on: Callable[[], bool], pause: float = 0) -> Run:
    """Writes while `goes_on` holds, and closes the writers.

    `pause` is the mean time before each write. It varies, so that the writers do not fall in step.
    """
    running = {writer.socket.fileno(): writer for writer in writers}
    sent_at: dict[int, float] = {}
    # A heap of the writers that pause, by the time of their next write.
    pausing: list[tuple[float, int]] = []
    latencies = []

    def send(number: int) -> None:
        sent_at[number] = monotonic()
        running[number].send(time_ns() // 1_000)

    def schedule(number: int) -> None:
        if pause:
            heapq.heappush(pausing, (monotonic() + pause * random.uniform(0.5, 1.5), number))
        else:
            send(number)

    began = monotonic()
    with select.epoll() as poll:
        for number in running:
            poll.register(number, select.EPOLLIN)
            schedule(number)
        while running:
            while pausing and pausing[0][0] <= monotonic():
                send(heapq.heappop(pausing)[1])
            events = poll.poll(max(pausing[0][0] - monotonic(), 0) if pausing else RESPONSE_SECONDS)
            if not events and not pausing:
                raise RuntimeError(f"no write was acknowledged for {RESPONSE_SECONDS} s")
            for number, _ in events:
                writer = running[number]
                if not (data := writer.socket.recv(4_096)):
                    raise RuntimeError("a node has closed a connection")
                writer.received += data
                if not writer.take_response():
                    continue
                latencies.append(monotonic() - sent_at[number])
                if goes_on():
                    schedule(number)
                else:
                    poll.unregister(number)
                    running.pop(number).socket.close()
    return Run(latencies, monotonic() - began)
