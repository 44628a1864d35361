"""Runs every command through one address of deploy/nginx.conf and deploy/haproxy.cfg, with each way
of terminating TLS. The nodes advertise addresses that clients cannot reach.

`python3 balancers.py nginx-both` runs one case.
"""

import json
import re
import shlex
import signal
import subprocess
import time
from functools import partial
from pathlib import Path

from cluster import (
    BATON,
    ROOT,
    Cluster,
    Node,
    accepts,
    program,
    reserve_port,
    run_cases,
    wait_until,
)

# Whether the balancer and the nodes terminate TLS.
MODES = {
    "none": (False, False),
    "balancer": (True, False),
    "both": (True, True),
    "nodes": (False, True),
}
# In an order in which they succeed. The group billing has the member MEMBER.
COMMANDS = """health
health --local
cluster
status
node list
topic list
topic describe orders
group list
group describe billing
group why billing
group history billing
group config billing --set offsets.retention.minutes=60
group plan billing
group rebalance billing
group pause billing --for 1m
group resume billing
member drain billing MEMBER
member drain billing MEMBER --cancel
keys set large names
keys add named a/b ../c 'd %2F?'
keys list named
keys describe named a/b
keys suspend named a/b ../c 'd %2F?' --wait
offsets reset named --key a/b --to 1 --yes
keys resume named a/b
keys remove named ../c
offsets reset idle --topic orders --to 1 --yes
offsets list idle
offsets delete idle --topic orders
group delete idle --yes
backup saved
upgrade finish""".splitlines()


def configure(name: str, mode: str) -> str:
    """The shipped file, with the changes that docs/operations/deploy.md lists for a mode."""
    text = next((ROOT / "deploy").glob(f"{name}.*")).read_text()
    at_balancer, at_nodes = MODES[mode]
    if not at_balancer:
        text = re.sub(r"(?m) ssl(?=;)|^ +ssl_.*| ssl crt .*", "", text)
    if not at_nodes:
        text = re.sub(r"proxy_ssl_.*|default-server ssl .*", "", text).replace("https:", "http:")
    if mode == "nodes":
        text = text.replace("mode http", "mode tcp").replace("server ssl", "server check-ssl")
    return text


class Balanced:
    """A cluster behind a balancer, and the commands that have not been tried yet."""

    def __init__(self, name: str, mode: str, folder: Path) -> None:
        program(name)
        self.cluster = cluster = Cluster(folder, {"principals": str(folder / "principals")})
        cluster.run("""baton manual man; baton certificate ca
            baton certificate node node baton.example.com 127.0.0.1
            baton certificate node balancer 127.0.0.1
            cat balancer.pem balancer.key > haproxy.pem
            baton token create ann --role admin --file principals > token""")
        files = {"tls-cert": "node.pem", "tls-key": "node.key", "tls-ca": "ca.pem"}
        for node in cluster.nodes:
            node.options |= {"advertise": f"127.0.0.1:{reserve_port()}", "stop-delay-ms": "3000"}
            node.options |= {k: str(folder / file) for k, file in files.items() if MODES[mode][1]}
        cluster.start()
        port = self.start_balancer(name, configure(name, mode))
        self.url = f"{'http' if mode == 'none' else 'https'}://127.0.0.1:{port}"
        cluster.variables = {"BATON_SERVERS": self.url, "BATON_TOKEN_FILE": str(folder / "token")}
        if mode != "none":
            cluster.variables["BATON_CA"] = str(folder / "ca.pem")
        pages = {page.stem: page.read_text() for page in (folder / "man").iterdir()}
        self.left = {
            page.removeprefix("baton-").replace("-", " ")
            for page, text in pages.items()
            if r"\-\-servers" in text and "SUBCOMMANDS" not in text
        }
        self.failures: list[str] = []

    def start_balancer(self, name: str, text: str) -> int:
        folder, port = self.cluster.folder, reserve_port()
        text = text.replace("10.0.0.10:7600", f"127.0.0.1:{port}")
        text = re.sub(
            r"10\.0\.0\.(\d):7600", lambda n: self.cluster.nodes[int(n[1]) - 1].http, text
        )
        text = re.sub(r"(user|group) haproxy", "", text.replace("/etc/baton", str(folder)))
        options = ["-db", "-f"]
        if name == "nginx":
            kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            text += "access_log off;" + "".join(f"{kind}_temp_path {kind};" for kind in kinds)
            text = f"daemon off; master_process off; pid pid; events {{}} http {{ {text} }}"
            options = ["-e", "stderr", "-p", str(folder), "-c"]
        (folder / "config").write_text(text)
        self.cluster.start_program(program(name), *options, str(folder / "config"))
        wait_until(f"{name} listens", lambda: accepts(port))
        return port

    def run(self, line: str, code: int = 0, expected: str = "") -> str:
        self.left = {name for name in self.left if not line.startswith(name)}
        printed, _, status = self.cluster.run(f"baton {line}; echo -n :$?").rpartition(":")
        if int(status) != code or expected not in printed:
            self.failures.append(f"baton {line} exits with {status}: {printed}")
        return printed

    def start(self, line: str, expected: str) -> subprocess.Popen[bytes]:
        self.left = {name for name in self.left if not line.startswith(name)}
        before = len(self.log())
        variables = map("=".join, self.cluster.variables.items())
        process = self.cluster.start_program("env", *variables, BATON, *shlex.split(line))
        wait_until(f"{line} prints {expected}", lambda: expected in self.log()[before:])
        return process

    def log(self) -> str:
        return (self.cluster.folder / "programs.log").read_text()

    def wait_for(self, line: str, expected: str) -> None:
        wait_until(f"{line}: {expected}", lambda: expected in self.cluster.run(f"baton {line}"))

    def add_node(self, line: str, number: int) -> None:
        command = self.start(f"{line} 127.0.0.1:{reserve_port()}", "--secret-file")
        options = {name: f"127.0.0.1:{reserve_port()}" for name in ("http", "advertise")}
        options |= {"peers": re.findall(r"--peers (\S+)", self.log())[-1], "join": ""}
        node = Node(
            number, self.cluster.folder / str(number), self.cluster.nodes[0].options | options
        )
        self.cluster.nodes.append(node)
        node.start()
        assert command.wait() == 0, self.log()


def check_browser(b: Balanced) -> None:
    curl = f'curl -sSN -m 60 --cacert ca.pem -H "authorization: Bearer $(cat token)" {b.url}'
    assert "event: cluster" in b.cluster.run(f"head -n 4 <(exec {curl}/v1/events); kill $!")
    post = f"{curl}/v1/groups/billing/resume -X POST -H 'origin: {b.url}' -w '%{{http_code}}'"
    assert re.search(r"20\d$", printed := b.cluster.run(post)), printed


def check(name: str, mode: str, folder: Path) -> None:
    b = Balanced(name, mode, folder)
    # Above nginx's default limit of 1 MiB.
    (folder / "names").write_text("".join(f"{n:0200}\n" for n in range(6_000)))
    b.run("topic declare orders --partitions 4")
    worker = b.start("worker --group billing --topic orders", "orders")
    b.wait_for("group describe billing", "4 of 4")
    member = json.loads(b.run("group describe billing -o json"))["members"][0]["member_id"]
    b.start("group watch billing", "stable").kill()
    for line in COMMANDS:
        b.run(line.replace("MEMBER", member))
    b.run("node drain 3")
    b.wait_for("health", "draining")
    b.run("node drain 3 --cancel")
    b.run("group repair billing", 1, "quarantine")
    b.run("group drain billing --rack none", 1, "rack")
    b.start("run --singleton job -- sh -c 'echo is-running; sleep 60'", "is-running").terminate()
    b.run(f"stress --servers {b.url} --duration 10s --workers 2 --dir .", expected="passed")
    check_browser(b)

    for node, how in zip(b.cluster.nodes, [signal.SIGTERM, signal.SIGKILL], strict=False):
        node.end(how)
        b.wait_for("health", "NOT healthy: 2 of 3")
        b.run(f"keys add named after-{node.number}")
        node.start()
        b.cluster.wait_until_ready()
    frozen = b.cluster.nodes[2].process
    assert frozen is not None
    frozen.send_signal(signal.SIGSTOP)
    # Longer than the worker's lease, which must survive.
    time.sleep(17)
    b.run("topic describe orders")
    frozen.send_signal(signal.SIGCONT)
    b.cluster.wait_until_ready()
    b.wait_for("cluster", "can fail: yes")
    assert "lost orders" not in b.log(), b.log()
    b.run(f"member remove billing {member}")
    worker.kill()
    b.run("topic delete orders --yes")
    b.add_node("node add", 4)
    b.add_node("node replace 4", 5)
    b.run("node remove 5")
    for node in b.cluster.nodes:
        node.end(signal.SIGKILL)
    b.run("topic list", 5)
    assert not b.failures, "\n".join(b.failures)
    assert not b.left, f"add these commands to the test: {b.left}"


def check_envoy_handshake(folder: Path) -> None:
    """Offers a node what Envoy offers to upstreams by default."""
    cluster = Cluster(folder, {"tls-cert": f"{folder}/n.pem", "tls-key": f"{folder}/n.key"})
    cluster.run("baton certificate ca; baton certificate node n 127.0.0.1")
    node = cluster.nodes[0]
    node.start()
    wait_until("the node listens", lambda: accepts(int(node.http.split(":")[1])))
    options = "-CAfile ca.pem -verify_return_error -tls1_2 -groups X25519:P-256 -brief"
    printed = cluster.run(
        f"{program('openssl')} s_client -connect {node.http} {options} </dev/null"
    )
    assert "CONNECTION ESTABLISHED" in printed, printed


if __name__ == "__main__":
    cases = {f"{n}-{mode}": partial(check, n, mode) for n in ("nginx", "haproxy") for mode in MODES}
    # nginx passes TLS through only with another module.
    del cases["nginx-nodes"]
    run_cases({**cases, "envoy-handshake": check_envoy_handshake})
