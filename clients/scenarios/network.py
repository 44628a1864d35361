"""What can go wrong between a library and its cluster: nodes, load balancers and host names."""

import http.client
import http.server
import itertools
import json
import select
import socket
import socketserver
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager, suppress

from cluster import skip
from ingress import CLUSTER
from testkit import WITH_PARENT, reserve_port

NAME = "baton.test"
PROBLEMS = {
    "isolated": (503, "UNAVAILABLE"),
    "no-token": (401, "UNAUTHENTICATED"),
    "replaced": (409, "FENCED_INCARNATION"),
}


class Listener(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True

    def __init__(self, handler, host="127.0.0.1", port=0):
        super().__init__((host, port), handler)
        self.port = self.server_address[1]
        self.address = f"{host}:{self.port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients close connections at any time."""


class Responder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def read_body(self):
        return self.rfile.read(int(self.headers.get("content-length", 0)))

    def respond(self, status, body, headers=()):
        self.send_response(status)
        for name, value in [*headers, ("content-length", len(body))]:
            self.send_header(name, value)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Node(Listener):
    """Stands for one node. `fault` is "silent", "down" or one of PROBLEMS."""

    def __init__(self, upstream, host, port):
        self.upstream, self.fault, self.leader = upstream, None, ""
        # The cluster that its problem documents name.
        self.cluster = None
        self.asked_at, self.accepted = [0], 0
        super().__init__(NodeHandler, host, port)


class NodeHandler(Responder):
    def forward(self):
        node, body = self.server, self.read_body()
        if self.path != "/healthz":
            node.asked_at.append(time.monotonic())
        if not (fault := node.fault):
            upstream = http.client.HTTPConnection(node.upstream, timeout=30)
            upstream.request(self.command, self.path, body, {"content-type": "application/json"})
            response = upstream.getresponse()
            body = response.read()
            upstream.close()
        fault, leader = fault or node.fault, ("x-baton-leader", node.leader)
        if fault in PROBLEMS:
            status, code = PROBLEMS[fault]
            problem = dict.fromkeys(["type", "title", "detail", "action"], fault)
            problem |= {"status": status, "code": code, "retriable": status == 503}
            headers = [leader] * (status == 401) + [(CLUSTER, node.cluster)] * bool(node.cluster)
            self.respond(status, json.dumps(problem).encode(), headers)
        elif fault:
            self.close_connection = True
            if fault == "silent":
                self.rfile.read()
        else:
            self.respond(response.status, body, [leader, (CLUSTER, response.getheader(CLUSTER))])
            node.accepted += response.status == 200

    do_GET = do_PUT = do_POST = do_DELETE = forward


class Balancer(Listener):
    """Passes each connection to the next node that `is_ready`."""

    def __init__(self, addresses, is_ready=bool):
        self.turns, self.connections = filter(is_ready, itertools.cycle(addresses)), []
        super().__init__(Relay)

    def redirect(self, *addresses: str) -> None:
        self.turns = itertools.cycle(addresses)
        self.cut()

    def cut(self):
        for connection in self.connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Relay(socketserver.BaseRequestHandler):
    def handle(self):
        self.server.connections.append(self.request)
        with socket.create_connection(tuple(next(self.server.turns).split(":"))) as node:
            other = {node: self.request, self.request: node}
            while data := (source := select.select(other, [], [])[0][0]).recv(65_536):
                other[source].sendall(data)


def own_hosts(folder, *addresses):
    """Arguments for `start`, with which a program resolves names only through `folder`/hosts."""
    if subprocess.run("unshare -rm true", shell=True, capture_output=True).returncode:
        skip("host names are not tested: they need user and mount namespaces")
    (folder / "hosts").write_text("".join(f"{address} {NAME}\n" for address in addresses))
    (folder / "nsswitch.conf").write_text("hosts: files\n")
    script = 'for f in hosts nsswitch.conf; do mount --bind "$0/$f" /etc/$f; done; exec "$@"'
    return {
        "wrapper": ["unshare", "-rm", "sh", "-ec", script, folder, *WITH_PARENT],
        "JAVA_TOOL_OPTIONS": "-Dsun.net.inetaddr.ttl=0 -Dsun.net.inetaddr.negative.ttl=0",
        "RESOLV_MULTI": "on",
    }


@contextmanager
def two_nodes(server, topology, folder):
    """Yields the nodes, and the arguments for `start` that lead a program to them."""
    with ExitStack() as stack:
        hosts, port = ["127.0.0.2", "127.0.0.3"], reserve_port()
        nodes = [stack.enter_context(Node(server.address, host, port)) for host in hosts]
        addresses = [node.address for node in nodes]
        if topology == "name":
            yield nodes, {"BATON_SERVERS": f"{NAME}:{port}", **own_hosts(folder, *hosts)}
        elif topology == "balancer":
            balancer = Balancer(addresses, lambda a: nodes[addresses.index(a)].fault != "silent")
            yield nodes, {"BATON_SERVERS": stack.enter_context(balancer).address}
        else:
            yield nodes, {"BATON_SERVERS": ",".join(addresses)}


def fail_current(nodes, fault):
    """Gives the fault to the node that was asked last. Returns that node, and the healthy one."""
    healthy, faulty = sorted(nodes, key=lambda node: node.asked_at[-1])
    healthy.fault, faulty.fault = None, fault
    return faulty, healthy
