"""An HTTP proxy in front of a node, as an ingress is."""

import http.client
import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from relay import Listener, Responder

CLUSTER = "x-baton-cluster"
TICKET = "x-baton-ticket"
# A status and a JSON body.
Answer = tuple[int, dict[str, Any]]


@dataclass
class Request:
    """A request for a node, which a test can deliver at any time, and more than once."""

    node: str
    method: str
    path: str
    headers: dict[str, str]
    body: bytes
    # The port from which the client has sent it.
    port: int = 0

    def exchange(self) -> tuple[http.client.HTTPResponse, bytes]:
        node = http.client.HTTPConnection(self.node, timeout=30)
        headers = {"content-type": "application/json"} | self.headers
        node.request(self.method, self.path, self.body, headers)
        response = node.getresponse()
        content = response.read()
        node.close()
        return response, content

    def deliver(self) -> Answer:
        response, content = self.exchange()
        return response.status, json.loads(content)


class Ingress(Listener):
    """Forwards requests below `prefix`. While `status` is set, it answers with a page instead."""

    def __init__(self, node, prefix="", handler=None, host="127.0.0.1", port=0):
        self.node, self.prefix, self.status = node, prefix, None
        self.forwarded = self.accepted = self.refused = 0
        # The bodies of the forwarded heartbeats.
        self.heartbeats = []
        # The paths of the requests that a node has answered with a whole routing table.
        self.reloads = []
        # By method: the statuses and JSON bodies with which it answers the next requests itself.
        self.pages = {}
        # Whether it refuses the GET request with this path.
        self.refuses_read = lambda _path: False
        # It can answer a request in the node's place.
        self.intercept: Callable[[Request], Answer | None] = lambda _request: None
        self.keeps_connections = False
        super().__init__(handler or Forward, host, port)
        self.url = f"http://localhost:{self.port}{prefix}"


class Forward(Responder):
    def receive(self):
        self.forward(self.read_body())

    do_GET = do_PUT = do_PATCH = do_POST = do_DELETE = receive

    def forward(self, body):
        ingress = self.server
        served = (f"{ingress.prefix}/v1/", f"{ingress.prefix}/healthz")
        is_refused = self.command == "GET" and ingress.refuses_read(self.path)
        if ingress.status or is_refused or not self.path.startswith(served):
            ingress.refused += 1
            self.answer(ingress.status or 404, b"<h1>A page of the ingress</h1>", kind="text/html")
            return
        if pages := ingress.pages.get(self.command):
            status, page = pages.pop()
            self.answer(status, page.encode())
            return
        if self.path.endswith("/heartbeat"):
            ingress.heartbeats.append(json.loads(body))
        path = self.path.removeprefix(ingress.prefix)
        headers = {name: self.headers[name] for name in (CLUSTER, TICKET) if name in self.headers}
        request = Request(ingress.node, self.command, path, headers, body, self.client_address[1])
        if answer := ingress.intercept(request):
            self.answer(answer[0], json.dumps(answer[1]).encode())
            return
        response, content = request.exchange()
        if b'"complete":true' in content and "key=" not in path:
            ingress.reloads.append(path)
        self.pass_on(response, content)

    def pass_on(self, response, content, headers=()):
        if cluster := response.getheader(CLUSTER):
            headers = [*headers, (CLUSTER, cluster)]
        self.answer(response.status, content, headers, response.getheader("content-type", ""))
        self.server.forwarded += 1
        self.server.accepted += response.status == 200

    def answer(self, status, body, headers=(), kind="application/json"):
        closing = [] if self.server.keeps_connections else [("connection", "close")]
        self.respond(status, body, [*headers, *closing], kind)
