"""An HTTP proxy in front of a node, as an ingress is."""

import http.client
import http.server
import json
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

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
        node = http.client.HTTPConnection(self.node, timeout=20)
        headers = {"content-type": "application/json"} | self.headers
        node.request(self.method, self.path, self.body, headers)
        response = node.getresponse()
        content = response.read()
        node.close()
        return response, content

    def deliver(self) -> Answer:
        response, content = self.exchange()
        return response.status, json.loads(content)


class Ingress(http.server.ThreadingHTTPServer):
    """Forwards requests below `prefix`. While `status` is set, it answers with a page instead."""

    request_queue_size = 128

    def __init__(self, node, prefix=""):
        super().__init__(("127.0.0.1", 0), Forward)
        self.node, self.prefix, self.status = node, prefix, None
        self.url = f"http://localhost:{self.server_port}{prefix}"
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
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Workers close the connection of a long poll that they replace."""


class Forward(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self):
        ingress = self.server
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        served = (f"{ingress.prefix}/v1/", f"{ingress.prefix}/healthz")
        is_refused = self.command == "GET" and ingress.refuses_read(self.path)
        if ingress.status or is_refused or not self.path.startswith(served):
            ingress.refused += 1
            self.answer(ingress.status or 404, "text/html", b"<h1>A page of the ingress</h1>")
            return
        if pages := ingress.pages.get(self.command):
            status, page = pages.pop()
            self.answer(status, "application/json", page.encode())
            return
        if self.path.endswith("/heartbeat"):
            ingress.heartbeats.append(json.loads(body))
        path = self.path.removeprefix(ingress.prefix)
        headers = {name: self.headers[name] for name in (CLUSTER, TICKET) if name in self.headers}
        request = Request(ingress.node, self.command, path, headers, body, self.client_address[1])
        if answer := ingress.intercept(request):
            self.answer(answer[0], "application/json", json.dumps(answer[1]).encode())
            return
        response, content = request.exchange()
        kind, cluster = response.getheader("content-type", ""), response.getheader(CLUSTER)
        if b'"complete":true' in content and "key=" not in path:
            ingress.reloads.append(path)
        self.answer(response.status, kind, content, cluster)
        ingress.forwarded += 1
        ingress.accepted += response.status == 200

    do_GET = do_PUT = do_PATCH = do_POST = do_DELETE = forward

    def answer(self, status, kind, body, cluster=None):
        self.send_response(status)
        if cluster:
            self.send_header(CLUSTER, cluster)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body)))
        if not self.server.keeps_connections:
            self.send_header("connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
