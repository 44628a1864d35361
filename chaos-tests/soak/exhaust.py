"""Repeats each operation that adds state, at its largest size, until a node with 1 GiB refuses it.

The node must stay below 1 GiB, also while it serves the state and after a restart. `cargo xtask
soak memory` runs all cases, `python3 exhaust.py NAME ...` the named ones.
"""

import json
import re
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import Node, deadline, reserve_port, wait_until

MEMORY_MIB = 1024
REPETITIONS_MAX = 20_000
PARTITIONS = 100_000
Answer = dict[str, Any]


def call(node: Node, method: str, path: str, body: object = None) -> Answer:
    """Retries while the node is too busy to answer."""
    answer: Answer = {}

    def is_answered() -> bool:
        nonlocal answer
        assert node.process and node.process.poll() is None, "the node has exited"
        answer = json.loads(node.call(path, method, body, 60) or '{"code": "UNAVAILABLE"}')
        return bool(answer.get("code") != "UNAVAILABLE")

    wait_until(f"{method} {path}", is_answered)
    return answer


def join(node: Node, group: str, **fields: object) -> Answer:
    body = {"incarnation": "1" * 32, "member_epoch": 0, "timeout_ms": 30_000, **fields}
    return call(node, "POST", f"/v1/groups/{group}/members/m/heartbeat", body)


def keep_members(node: Node, group: str) -> None:
    settings = {"consumer.session.timeout.ms": 1_800_000}
    answer = call(node, "PATCH", f"/v1/groups/{group}/config", settings)
    assert answer.get("code") in (None, "STATE_BUDGET_EXCEEDED"), answer


def commit(node: Node, n: int, count: int, metadata: int) -> Answer:
    each = {"topic": "large", "offset": 1, "metadata": "x" * metadata}
    offsets = [{"partition": p, **each} for p in range(count)]
    return call(node, "PUT", f"/v1/groups/g{n}/offsets", {"offsets": offsets})


def partitions(node: Node, n: int) -> Answer:
    """A member that gets every partition of a topic, and is described and planned."""
    keep_members(node, f"g{n}")
    answer = join(node, f"g{n}", subscribed_topics=["large"])
    owned = [{"topic": f"t{t}", "partitions": list(range(PARTITIONS))} for t in range(10)]

    def has_all() -> bool:
        nonlocal answer
        known = {name: answer[name] for name in ("member_epoch", "assignment_revision")}
        answer = join(node, f"g{n}", **known)
        return bool(call(node, "GET", f"/v1/groups/g{n}")["state"] == "stable")

    if "code" not in answer:
        wait_until("the member has its partitions", has_all)
        assert "code" not in call(node, "POST", f"/v1/groups/g{n}/plan", {})
        known = {name: answer[name] for name in ("member_epoch", "assignment_revision")}
        assert "code" not in join(node, f"g{n}", **known, owned=owned)
    return answer


def subscriptions(node: Node, n: int) -> Answer:
    keep_members(node, f"g{n}")
    return join(node, f"g{n}", subscribed_topics=[f"{t:0249}" for t in range(32_000)])


def layouts(node: Node, n: int) -> Answer:
    call(node, "PUT", f"/v1/topics/t{n}", {"partitions": PARTITIONS})
    zones = [["eu-west-1a", "eu-west-1b", "eu-west-1c"]] * PARTITIONS
    return call(node, "PUT", f"/v1/topics/t{n}/layout", {"zones": zones})


CASES: dict[str, Callable[[Node, int], Answer]] = {
    "metadata": lambda node, n: commit(node, n, 250, 4_096),
    "offsets": lambda node, n: commit(node, n, 10_000, 0),
    "partitions": partitions,
    "subscriptions": subscriptions,
    "layouts": layouts,
}


def status_mib(node: Node, field: str) -> int:
    assert node.process
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.findall(rf"{field}:\s*(\d+)", status)[0]) // 1024


def peak_mib(node: Node) -> int:
    return status_mib(node, "VmHWM")


def run(name: str, folder: Path) -> bool:
    options = {"http": f"127.0.0.1:{reserve_port()}", "peers": f"1=127.0.0.1:{reserve_port()}"}
    node = Node(1, folder / name, options | {"memory-mib": str(MEMORY_MIB)})
    node.start()
    try:
        wait_until("the node is ready", node.is_ready)
        call(node, "PUT", "/v1/topics/large", {"partitions": PARTITIONS})
        answers = ((n, CASES[name](node, n)) for n in range(REPETITIONS_MAX))
        accepted, refusal = next((n, answer) for n, answer in answers if "code" in answer)
        assert refusal["code"] == "STATE_BUDGET_EXCEEDED", refusal
        peak, state = peak_mib(node), int(node.metric("baton_state_bytes")[0]) >> 20
        node.end(signal.SIGKILL)
        node.start()
        wait_until("the node is ready again", node.is_ready)
        print(
            f"{name}: {accepted} accepted, {state} MiB of state, at most {peak} MiB resident, "
            f"{peak_mib(node)} MiB after a crash",
            flush=True,
        )
        return max(peak, peak_mib(node)) < MEMORY_MIB
    finally:
        node.end(signal.SIGKILL)


def main() -> None:
    folder = Path(tempfile.mkdtemp(prefix="baton-exhaust-"))
    failed = []
    try:
        for name in sys.argv[1:] or CASES:
            with deadline(name, 3_600):
                if not run(name, folder):
                    failed.append(name)
    finally:
        shutil.rmtree(folder)
    if failed:
        sys.exit(f"more than {MEMORY_MIB} MiB: {', '.join(failed)}")


if __name__ == "__main__":
    main()
