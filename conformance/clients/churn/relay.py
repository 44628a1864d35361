"""The network in front of Kafka or Baton. It delays or changes responses, and cuts connections."""

import asyncio
import re
from collections import deque
from collections.abc import Callable, Iterable
from copy import deepcopy
from dataclasses import dataclass
from functools import partial

from messages import (
    DECODED,
    HEARTBEATS,
    OFFSET_FETCH,
    TRACED,
    Decoder,
    Header,
    groups_in,
    split_request,
)
from wire import Message

# The servers advertise this address. Each port leads to the same port at 127.0.0.1.
HOST = "127.0.0.2"


def member_of(client_id: str) -> str:
    """Returns `GROUP.MEMBER` without the suffix that Kafka Streams adds, or an empty string."""
    found = re.match(r"[\w-]+\.m\d+", client_id)
    return found[0] if found else ""


@dataclass
class ReadFault:
    """What happens to the OffsetFetch requests of a group's members."""

    cuts: bool = False
    """The connection closes."""
    port: int | None = None
    """The server at this port answers."""
    rewrite: Callable[[Message, Message], None] | None = None
    """Takes the request, and changes the response."""
    topic: str = ""
    hits: int = 0

    def applies_to(self, group: Message) -> bool:
        """Baton's own requests do not name the topic. From version 10 on, topics have no name."""
        return any(topic.get("Name", self.topic) == self.topic for topic in group["Topics"] or [])


class Relay:
    def __init__(self, observe: Callable[[Header, str, bytes], None], decoder: Decoder) -> None:
        self.observe = observe
        self.decoder = decoder
        self.read_faults: dict[str, ReadFault] = {}
        """By the name of the group."""
        self.latencies: dict[str, float] = {}
        """Seconds that every response takes to reach a member."""
        self.slow_apis: dict[int, float] = {}
        """Seconds that a request with this API key occupies its connection."""
        self.failing_heartbeats: set[str] = set()
        """Members whose connection closes at their next heartbeat."""
        self.connections: set[Connection] = set()
        self._listeners: dict[int, asyncio.Server] = {}

    async def listen(self, ports: Iterable[int]) -> None:
        loop = asyncio.get_running_loop()
        for port in ports:
            serve = partial(Connection, self, port)
            self._listeners[port] = await loop.create_server(serve, HOST, port, backlog=1000)

    def refuse(self, ports: Iterable[int]) -> None:
        """Refuses connections like a dead node. franz-go gives up if they are only closed."""
        for port in ports:
            self._listeners.pop(port).close()

    def cut(self, member: str) -> None:
        """Spares a member that is still bootstrapping, because several clients then give up."""
        connections = [c for c in self.connections if c.member == member]
        if any(connection.group_request for connection in connections):
            for connection in connections:
                connection.close()


class Endpoint(asyncio.Protocol):
    """A socket that carries Kafka frames. asyncio's streams are too slow for a full round."""

    def __init__(self, on_frame: Callable[[bytes], None], on_close: Callable[[], None]) -> None:
        self._on_frame, self._on_close = on_frame, on_close
        self._transport: asyncio.Transport | None = None
        self._received = self._unsent = b""
        self.is_closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        transport.write(self._unsent)
        if self.is_closed:
            transport.close()

    def data_received(self, data: bytes) -> None:
        self._received += data
        while len(self._received) >= (end := 4 + int.from_bytes(self._received[:4], "big")):
            frame, self._received = self._received[4:end], self._received[end:]
            if not self.is_closed:
                self._on_frame(frame)

    def connection_lost(self, error: Exception | None) -> None:
        self.is_closed = True
        self._on_close()

    def send(self, frame: bytes) -> None:
        data = len(frame).to_bytes(4, "big") + frame
        if not self._transport:
            self._unsent += data
        elif not self._transport.is_closing():
            self._transport.write(data)

    def close(self) -> None:
        self.is_closed = True
        if self._transport:
            self._transport.close()


class Connection(Endpoint):
    """A client's socket, which is paired with a socket to the server."""

    def __init__(self, relay: Relay, port: int) -> None:
        super().__init__(self._on_request, self._on_disconnect)
        self.member = ""
        self._relay = relay
        self._loop = asyncio.get_running_loop()
        self.group_request: Header | None = None
        self._pending: dict[bytes, Header] = {}
        self._responses: dict[bytes, bytes] = {}
        """Responses that wait for an earlier one from another server."""
        self._rewrites: dict[bytes, Callable[[Message], None]] = {}
        self._delayed: deque[Callable[[], None]] = deque()
        self._busy_until = 0.0
        self._servers: dict[int, Endpoint] = {}
        self._connecting: list[asyncio.Task[None]] = []
        self._server = self._server_at(port)
        relay.connections.add(self)

    def _server_at(self, port: int) -> Endpoint:
        if port not in self._servers:
            self._servers[port] = Endpoint(self._on_response, self._on_server_closed)
            self._connecting.append(asyncio.create_task(self._connect(port)))
        return self._servers[port]

    def _on_server_closed(self) -> None:
        self._run_in_order(self.close)

    async def _connect(self, port: int) -> None:
        try:
            await self._loop.create_connection(lambda: self._servers[port], "127.0.0.1", port)
        except OSError:
            self.close()

    def _on_disconnect(self) -> None:
        for server in self._servers.values():
            server.close()
        self._relay.connections.remove(self)
        if self.group_request:
            self._relay.observe(self.group_request, "disconnect", b"")

    def _on_request(self, frame: bytes) -> None:
        header, body = split_request(frame)
        self.member = member_of(header.client_id)
        self._pending[frame[4:8]] = header
        if header.key in DECODED:
            self.group_request = header
        if header.key in HEARTBEATS and self.member in self._relay.failing_heartbeats:
            self._relay.failing_heartbeats.remove(self.member)
            self.close()
            return
        if header.key in TRACED:
            self._relay.observe(header, "request", body)
        if header.key == OFFSET_FETCH:
            self._send_read(self._relay.decoder.decode(header, "request", body)[1], frame)
        else:
            self._server.send(frame)

    def _send_read(self, request: Message, frame: bytes) -> None:
        group = groups_in(request)[0]
        fault = self._relay.read_faults.get(group["GroupId"])
        if not (fault and fault.applies_to(group)):
            self._server.send(frame)
            return
        fault.hits += 1
        if fault.rewrite:
            self._rewrites[frame[4:8]] = partial(fault.rewrite, request)
        if fault.cuts:
            self.close()
        else:
            (self._server_at(fault.port) if fault.port else self._server).send(frame)

    def _on_response(self, frame: bytes) -> None:
        correlation_id = frame[:4]
        if rewrite := self._rewrites.pop(correlation_id, None):
            header, decoder = self._pending[correlation_id], self._relay.decoder
            response = deepcopy(decoder.decode(header, "response", frame[4:])[1])
            rewrite(response)
            frame = correlation_id + decoder.encode_response(header, response)
        self._responses[correlation_id] = frame
        while (oldest := next(iter(self._pending), b"")) in self._responses:
            self._delay(self._pending.pop(oldest), self._responses.pop(oldest))

    def _delay(self, header: Header, frame: bytes) -> None:
        arrival = self._loop.time() + self._relay.latencies.get(self.member, 0)
        self._busy_until = max(self._busy_until, arrival) + self._relay.slow_apis.get(header.key, 0)
        self._run_in_order(partial(self._deliver, header, frame))

    def _run_in_order(self, action: Callable[[], None]) -> None:
        if self._delayed or self._busy_until > self._loop.time():
            # Timers with the same deadline can fire in any order.
            self._delayed.append(action)
            self._loop.call_at(self._busy_until, lambda: self._delayed.popleft()())
        else:
            action()

    def _deliver(self, header: Header, frame: bytes) -> None:
        if header.key in TRACED and not self.is_closed:
            self._relay.observe(header, "response", frame[4:])
        self.send(frame)
