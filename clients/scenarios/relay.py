"""A TCP relay, and the listener that it shares with the tests' HTTP servers."""

import http.server
import itertools
import select
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any


class Listener(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, handler: Any, host: str = "127.0.0.1", port: int = 0) -> None:
        super().__init__((host, port), handler)
        self.port = self.server_address[1]
        self.address = f"{host}:{self.port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def handle_error(self, *_: object) -> None:
        """Clients close connections at any time."""


class Responder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def read_body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("content-length", 0)))

    def respond(
        self,
        status: int,
        body: bytes,
        headers: Iterable[tuple[str, object]] = (),
        kind: str = "application/json",
    ) -> None:
        self.send_response(status)
        for name, value in [*headers, ("content-length", len(body)), ("content-type", kind)]:
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *_: object) -> None:
        pass


class Relay(Listener):
    """Passes each connection to the next address that `is_ready`, as a load balancer does."""

    def __init__(self, addresses: list[str], is_ready: Callable[[str], bool] = bool) -> None:
        self.turns: Iterator[str] = filter(is_ready, itertools.cycle(addresses))
        self.connections: list[socket.socket] = []
        # A silent relay passes nothing and closes nothing, like a lost network.
        self.is_silent = False
        self.rewrite: Callable[[bytes], bytes] = bytes
        super().__init__(Connection)

    def redirect(self, *addresses: str) -> None:
        self.turns = itertools.cycle(addresses)
        self.cut()

    def cut(self) -> None:
        for connection in self.connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Connection(socketserver.BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        relay = self.server
        relay.connections.append(self.request)
        host, _, port = next(relay.turns).rpartition(":")
        with socket.create_connection((host, int(port))) as upstream:
            other = {upstream: self.request, self.request: upstream}
            while data := (source := select.select(other, [], [])[0][0]).recv(65_536):
                if relay.is_silent:
                    time.sleep(60)
                    return
                other[source].sendall(relay.rewrite(data))
