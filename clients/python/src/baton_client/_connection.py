"""Connections for the lease thread: name resolution, TCP and TLS that never block."""

import _queue
import _socket
import errno
import os
import socket
import ssl
from functools import partial
from typing import Any
from weakref import WeakSet

from . import _native
from ._native import READ, WRITE
from ._tasks import Wait, first_success, sleep

# Try the next address of a host name after this time. The first one may drop packets.
NEXT_ADDRESS_SECONDS = 0.25
_CHUNK = 1 << 18
_IN_PROGRESS = (errno.EINPROGRESS, errno.EWOULDBLOCK, errno.EINTR)


class Resolver:
    """The addresses of one host.

    A lookup can block, so it runs on a thread of its own, and connections use the last result
    meanwhile. The thread starts early, because an exiting interpreter starts no more threads.
    """

    def __init__(self, host: str, port: int) -> None:
        # Bytes, so that a lookup imports no codec.
        self._look_up = partial(
            _socket.getaddrinfo, host.encode("idna"), port, 0, socket.SOCK_STREAM
        )
        self._error: OSError | None = None
        self._requests: _queue.SimpleQueue[bool] = _queue.SimpleQueue()
        self._is_busy = True
        self._turn = 0
        try:
            self._addresses: list[Any] = self._look_up(0, socket.AI_NUMERICHOST)
        except OSError:
            self._addresses = []
            _native.start_thread(self._run)

    async def addresses(self) -> list[Any]:
        if not self._is_busy:
            self._is_busy = True
            self._requests.put(True)
        while not self._addresses:
            if not self._is_busy:
                raise OSError(f"cannot resolve the host name: {self._error}")
            await sleep(0.005)
        addresses = self._addresses
        first = self._turn % len(addresses)
        return addresses[first:] + addresses[:first]

    def rotate(self) -> None:
        """Starts with the next address: a node that accepts connections may still not serve."""
        self._turn += 1

    def close(self) -> None:
        self._requests.put(False)

    def _run(self) -> None:
        while True:
            try:
                self._addresses = self._look_up()
            except OSError as error:
                self._error = error
            self._is_busy = False
            if not self._requests.get():
                return


class Socket(_socket.socket):
    """Unlike its base class, it can be in a `WeakSet`."""


class Connection:
    """A buffered TCP connection."""

    def __init__(self, connected: _socket.socket) -> None:
        self._socket = connected
        self._buffer = bytearray()

    async def write(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[self._socket.send(rest) :]
            except BlockingIOError:
                await Wait({self._socket.fileno(): WRITE})

    async def read_line(self, limit: int) -> bytes:
        while (end := self._buffer.find(b"\n")) < 0:
            if len(self._buffer) > limit:
                raise OSError("the response is not HTTP")
            await self._fill()
        return await self.read_exactly(end + 1)

    async def read_exactly(self, size: int) -> bytes:
        while len(self._buffer) < size:
            await self._fill()
        data = bytes(self._buffer[:size])
        del self._buffer[:size]
        return data

    async def read_to_end(self, limit: int) -> bytes:
        """Reads until the peer closes the connection, or a little more than `limit`."""
        while len(self._buffer) <= limit and (data := await self._receive()):
            self._buffer += data
        return bytes(self._buffer)

    def close(self) -> None:
        self._socket.close()

    async def _fill(self) -> None:
        if not (data := await self._receive()):
            raise ConnectionError("the server closed the connection")
        self._buffer += data

    async def _receive(self) -> bytes:
        while True:
            await Wait({self._socket.fileno(): READ})
            try:
                return self._socket.recv(_CHUNK)
            except BlockingIOError:
                pass


class TlsConnection(Connection):
    """TLS through memory buffers, which work the same whatever has patched `ssl`."""

    def __init__(self, connected: _socket.socket, context: ssl.SSLContext, host: str) -> None:
        super().__init__(connected)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    async def handshake(self) -> None:
        while True:
            try:
                self._tls.do_handshake()
                return await super().write(self._outgoing.read())
            except ssl.SSLWantReadError:
                if not await self._feed():
                    raise ConnectionError("the server closed the TLS handshake") from None

    async def write(self, data: bytes) -> None:
        self._tls.write(data)
        await super().write(self._outgoing.read())

    async def _receive(self) -> bytes:
        while True:
            try:
                return self._tls.read(_CHUNK)
            except ssl.SSLWantReadError:
                if not await self._feed():
                    return b""

    async def _feed(self) -> bool:
        await super().write(self._outgoing.read())
        return self._incoming.write(await super()._receive()) > 0


async def connect(
    resolver: Resolver, tls: ssl.SSLContext | None, host: str, sockets: WeakSet[Socket]
) -> Connection:
    """Adds each socket to `sockets` as soon as it exists."""
    attempts = [partial(_connect_to, address, sockets) for address in await resolver.addresses()]
    connected = await first_success(attempts, NEXT_ADDRESS_SECONDS)
    if tls is None:
        return Connection(connected)
    try:
        connection = TlsConnection(connected, tls, host)
        await connection.handshake()
        return connection
    except BaseException:
        connected.close()
        raise


async def _connect_to(address: Any, sockets: WeakSet[Socket]) -> _socket.socket:
    family, kind, protocol, _, target = address
    opened = Socket(family, kind, protocol)
    sockets.add(opened)
    try:
        opened.setblocking(False)
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if (code := opened.connect_ex(target)) in _IN_PROGRESS:
            await Wait({opened.fileno(): WRITE})
            code = opened.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))
        return opened
    except BaseException:
        opened.close()
        raise
