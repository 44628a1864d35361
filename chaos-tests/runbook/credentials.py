"""Drills that change secrets and API tokens while the cluster runs."""

import contextlib
import http.client
import signal
import time
import urllib.request
from collections.abc import Callable

from cluster import Cluster, Node, wait_until
from page import Operator

IN_USE = "reloaded changed files"


def reload(cluster: Cluster) -> None:
    for node in cluster.nodes:
        assert node.process is not None
        node.process.send_signal(signal.SIGHUP)


def start_with_secret(cluster: Cluster) -> None:
    """The nodes share one file. Its secret has any bytes, as the oldest setups may."""
    (cluster.folder / "secret").write_bytes(b"\xff\x00 a secret\nof two lines\n")
    for node in cluster.nodes:
        node.options["secret-file"] = str(cluster.folder / "secret")
    cluster.start()


def has_read(node: Node, changes: int) -> Callable[[], bool]:
    return lambda: node.log.read_text().count(IN_USE) >= changes


def rotate_secret(operator: Operator) -> None:
    cluster = operator.cluster
    start_with_secret(cluster)
    cluster.run("baton topic declare orders --partitions 12; cp secret leaked")
    cluster.worker("works")
    cluster.wait_for_members(1)
    operator.run("(umask 077; head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \\n' > new)", "")
    operator.run('(umask 077; echo "base64:$(base64 -w0 secret)" | cat - new > both)', "")
    for step, name in enumerate(["both", "new"], 1):
        cluster.run(f"cp {name} secret")
        # The nodes read the file at different times.
        for node in cluster.nodes:
            wait_until(f"node {node.number} uses the file", has_read(node, step))
        operator.take(f'journalctl -u baton | grep "{IN_USE}"')
        operator.run("baton health", "healthy: 3 of 3")
    printed = (cluster.folder / "programs.log").read_text()
    assert "lost" not in printed and "revoked" not in printed, printed

    late = cluster.nodes[2]
    late.end()
    late.options["secret-file"] = str(cluster.folder / "leaked")
    late.start()
    operator.run("baton health", "connections to other nodes are refused")
    cluster.end()


def file_refused(operator: Operator) -> None:
    cluster = operator.cluster
    start_with_secret(cluster)
    node = cluster.nodes[0]
    cluster.run("cp secret right; echo a secret that no other node has > secret")
    wait_until("the alert", lambda: node.metric("baton_file_refused", "secret") == [1])
    assert node.is_ready()
    operator.take('journalctl -u baton | grep "cannot reload a changed file"')
    assert "none of the secrets" in cluster.run(f'grep "cannot reload a changed file" {node.log}')
    cluster.run("cp right secret")
    operator.instead_of("systemctl reload baton", lambda: reload(cluster))
    wait_until("the alert ends", lambda: not node.metric("baton_file_refused"))
    cluster.end()


def revoke_token(operator: Operator) -> None:
    cluster = operator.cluster
    for name in ("ann", "bob"):
        cluster.run(f"baton token create {name} --role read --file principals > {name}")
    for node in cluster.nodes:
        node.options["principals"] = str(cluster.folder / "principals")
    cluster.start()
    header = {"authorization": f"Bearer {(cluster.folder / 'bob').read_text().strip()}"}
    request = urllib.request.Request(f"http://{cluster.nodes[0].http}/v1/events", headers=header)
    with urllib.request.urlopen(request, timeout=60) as events:
        command = "sed -i '/^NAME /d' PRINCIPALS"
        operator.run(command, "", NAME="bob", PRINCIPALS="principals")
        operator.instead_of("systemctl reload baton", lambda: reload(cluster))
        operator.run("baton cluster --token-file TOKEN", "the token is not valid", TOKEN="bob")
        end = time.monotonic() + 30
        with contextlib.suppress(http.client.IncompleteRead, ConnectionError):
            while events.read1():
                assert time.monotonic() < end, "the event stream stays open"
    assert "can fail" in cluster.run("baton cluster --token-file ann")
    cluster.end()


def principals_differ(operator: Operator) -> None:
    cluster = operator.cluster
    cluster.run("baton token create ann --role read --file new > ann; cp new old")
    cluster.run("baton token create bob --role read --file new")
    for node, file in zip(cluster.nodes, ["new", "new", "old"], strict=True):
        node.options["principals"] = str(cluster.folder / file)
    cluster.start().variables["BATON_TOKEN_FILE"] = "ann"
    operator.run("baton health", "principals of node 3 differ")
    cluster.run("cp new old")
    operator.instead_of("systemctl reload baton", lambda: reload(cluster))
    wait_until("the nodes agree", lambda: cluster.run("baton health").startswith("healthy"))
    cluster.end()


DRILLS: dict[str, tuple[str, Callable[[Operator], None]]] = {
    "BatonFileRefused": ("new", file_refused),
    "Nodes have different principals": ("new", principals_differ),
    "Revoke an API token": ("new", revoke_token),
    "Rotate the cluster secret": ("new", rotate_secret),
}
