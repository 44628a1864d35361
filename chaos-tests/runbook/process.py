"""Drills about the process of a node: its log, and a panic."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from cluster import PATIENCE, wait_until
from page import Operator

DROPPED = "baton_log_dropped_lines_total"


def log_lines_dropped(operator: Operator) -> None:
    cluster = operator.cluster
    node = cluster.nodes[0]
    os.mkfifo(node.log)
    stalled = os.open(node.log, os.O_RDONLY | os.O_NONBLOCK)
    cluster.start()

    def drops_lines() -> bool:
        for _ in range(100):
            # The audit log has the path of each request.
            node.call("/" + "x" * 15_000, "POST")
        return sum(node.metric(DROPPED)) > 0

    wait_until("the alert", drops_lines)
    operator.run("baton health", "healthy: 3 of 3")
    operator.instead_of(
        "systemctl restart systemd-journald", lambda: cluster.start_program("cat", str(node.log))
    )
    operator.take('journalctl -u baton | grep "log lines were dropped"')
    search = 'grep "log lines were dropped" programs.log'
    wait_until("the log has the number", lambda: "lines=" in cluster.run(search))
    cluster.end()
    os.close(stalled)


def panic(operator: Operator) -> None:
    cluster = operator.cluster
    node, trigger = cluster.nodes[0], cluster.folder / "trigger"
    library, source = cluster.folder / "panic.so", Path(__file__).with_name("panic.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    node.environment = {"LD_PRELOAD": str(library), "PANIC_TRIGGER": str(trigger)}
    cluster.start()
    trigger.touch()
    assert node.process is not None
    assert node.process.wait(PATIENCE) == 1
    operator.take("journalctl -u baton | grep panic")
    found = cluster.run(f"grep panic {node.log}")
    assert "baton-raft" in found and "exiting after a panic" in found, found
    operator.instead_of("systemctl start baton", node.start)
    operator.run("baton health", "healthy: 3 of 3")
    cluster.end()


DRILLS: dict[str, tuple[str, Callable[[Operator], None]]] = {
    "BatonLogLinesDropped": ("new", log_lines_dropped),
    "A node exits after a panic": ("new", panic),
}
