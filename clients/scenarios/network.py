"""What can go wrong between a library and its cluster: nodes, load balancers and host names."""

import json
import subprocess
import time
from contextlib import ExitStack, contextmanager

from cluster import skip
from ingress import CLUSTER, Forward, Ingress
from relay import Relay
from testkit import WITH_PARENT, reserve_port

NAME = "baton.test"
PROBLEMS = {
    "isolated": (503, "UNAVAILABLE"),
    "no-token": (401, "UNAUTHENTICATED"),
    "replaced": (409, "FENCED_INCARNATION"),
}


class Node(Ingress):
    """Stands for one node. `fault` is "silent", "down" or one of PROBLEMS."""

    def __init__(self, upstream, host, port):
        self.fault, self.leader = None, ""
        # The cluster that its problem documents name.
        self.cluster = None
        self.asked_at = [0]
        super().__init__(upstream, handler=NodeHandler, host=host, port=port)
        self.keeps_connections = True


class NodeHandler(Forward):
    def forward(self, body):
        if self.path != "/healthz":
            self.server.asked_at.append(time.monotonic())
        if fault := self.server.fault:
            self.fail(fault)
        else:
            super().forward(body)

    def pass_on(self, response, content):
        if fault := self.server.fault:
            self.fail(fault)
        else:
            super().pass_on(response, content, [("x-baton-leader", self.server.leader)])

    def fail(self, fault):
        node = self.server
        if fault in PROBLEMS:
            status, code = PROBLEMS[fault]
            problem = dict.fromkeys(["type", "title", "detail", "action"], fault)
            problem |= {"status": status, "code": code, "retriable": status == 503}
            headers = [("x-baton-leader", node.leader)] * (status == 401)
            headers += [(CLUSTER, node.cluster)] * bool(node.cluster)
            self.respond(status, json.dumps(problem).encode(), headers)
        else:
            self.close_connection = True
            if fault == "silent":
                self.rfile.read()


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
            balancer = Relay(addresses, lambda a: nodes[addresses.index(a)].fault != "silent")
            yield nodes, {"BATON_SERVERS": stack.enter_context(balancer).address}
        else:
            yield nodes, {"BATON_SERVERS": ",".join(addresses)}


def fail_current(nodes, fault):
    """Gives the fault to the node that was asked last. Returns that node, and the healthy one."""
    healthy, faulty = sorted(nodes, key=lambda node: node.asked_at[-1])
    healthy.fault, faulty.fault = None, fault
    return faulty, healthy
