"""Quick takeover: a worker that crashes is removed early, and a live one is not."""

import os
import re
import signal
import time
import urllib.request
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cluster import Server
from libraries import LIBRARIES, for_soak
from processes import Process
from proxies import Proxy
from testkit import wait_until

TAKEOVER_MS = 250
# One worker for each implementation of the protocol.
MIXED = ["python", "node", "rust"]


class Group:
    """A group with quick takeover, and its workers by member id."""

    def __init__(self, server: Server, start: Callable[..., Process], name: str) -> None:
        self.server, self.start, self.name = server, start, name
        self.path = f"/v1/groups/{name}"
        self.workers: dict[str, Process] = {}
        self.joined: set[str] = set()
        self.set_takeover(TAKEOVER_MS)

    def set_takeover(self, ms: int) -> None:
        setting = {"consumer.takeover.timeout.ms": ms}
        wait_until(lambda: self.server.call("PATCH", f"{self.path}/config", setting))

    def get(self, rest: str = "") -> Any:
        return wait_until(lambda: self.server.call("GET", self.path + rest))

    def members(self) -> dict[str, Any]:
        return {member["member_id"]: member for member in self.get()["members"]}

    def removals(self) -> dict[str, str]:
        """The kind of each removal that the member has not asked for, by member id."""
        records = self.get("/history")["records"]
        return {r["member_id"]: r["kind"] for r in records if r["kind"] in ("takeover", "expired")}

    def nodes(self) -> tuple[str, str]:
        """The addresses of the group's leader and of a follower."""
        with urllib.request.urlopen(f"http://{self.server.address}{self.path}/config") as response:
            leader = response.headers["x-baton-leader"]
        nodes = self.server.nodes
        assert leader in nodes
        return leader, next(node for node in nodes if node != leader)

    def add(self, library: str, servers: str = "", handler: str = "loop", **more: str) -> str:
        """Starts a worker. Returns its member id."""
        chosen = LIBRARIES[library]
        more |= {"GROUP": self.name, "TOPIC": self.name}
        more["BATON_SERVERS"] = servers or self.server.addresses
        worker = self.start(chosen.package, chosen.worker, handler, **more)
        (member,) = wait_until(lambda: self.members().keys() - self.joined)
        self.joined.add(member)
        self.workers[member] = worker
        return member

    def wait_for_long_poll(self, member: str) -> None:
        """Until the member is in the first part of a long poll that has followed another one."""

        def is_heard(least_ms: int, most_ms: int) -> bool:
            group = self.get()
            (found,) = (m for m in group["members"] if m["member_id"] == member)
            return group["state"] == "stable" and least_ms < found["since_heartbeat_ms"] < most_ms

        wait_until(lambda: is_heard(1_000, 3_000))
        wait_until(lambda: is_heard(100, 800))

    def crash(self, member: str) -> str:
        """Kills a worker. Returns the kind of its removal."""
        self.wait_for_long_poll(member)
        self.workers.pop(member).signal(signal.SIGKILL)
        return wait_until(lambda: self.removals().get(member))

    def is_taken_over(self, add: Callable[[], str]) -> bool:
        """A crash between two long polls costs a session, so further workers may have to crash."""
        return any(self.crash(add()) == "takeover" for _ in range(3))

    def assert_nobody_is_removed(self) -> None:
        """Waits until each worker has sent a heartbeat after any takeover would have been due."""
        due = time.monotonic() + 4 * TAKEOVER_MS / 1_000

        def is_heard() -> bool:
            since_ms = (time.monotonic() - due) * 1_000
            return all(m["since_heartbeat_ms"] < since_ms for m in self.members().values())

        wait_until(is_heard)
        assert self.removals() == {}
        assert self.members().keys() == self.workers.keys()


@pytest.fixture
def group(server: Server, start: Callable[..., Process], name: str) -> Group:
    server.declare(name, 12)
    return Group(server, start, name)


@pytest.fixture
def own_group(start: Callable[..., Process], name: str, tmp_path: Path) -> Iterator[Group]:
    """A group on three nodes that the test may disturb. No session expires."""
    with Server(tmp_path, nodes=3) as server:
        server.declare(name, 12)
        server.set_session(name, 60_000)
        yield Group(server, start, name)


def pid_of(server: Server, address: str) -> int:
    """The process of a node. `baton dev` restarts a node that has exited."""
    node = server.nodes.index(address) + 1
    return int(
        re.findall(rf"node {node} .*?pid (\d+)", (server.folder / "dev.log").read_text())[-1]
    )


@pytest.mark.packages("python", "node")
def test_the_partitions_of_a_killed_worker_are_taken_over(group: Group) -> None:
    survivor = group.workers[group.add("python")]
    assert group.is_taken_over(partial(group.add, "node"))
    wait_until(lambda: len(survivor.working()) == 12)


@for_soak
@pytest.mark.parametrize("node", ["leader", "follower"])
def test_each_library_is_taken_over_through_each_node(
    group: Group, library: str, node: str
) -> None:
    survivor = group.workers[group.add(library)]
    assert group.is_taken_over(partial(group.add, library, group.nodes()[node == "follower"]))
    wait_until(lambda: len(survivor.working()) == 12)


@for_soak
@pytest.mark.parametrize("why", ["off", "static"])
@pytest.mark.packages("python")
def test_the_session_decides_without_the_setting_and_for_a_static_member(
    group: Group, why: str
) -> None:
    group.set_takeover(0 if why == "off" else TAKEOVER_MS)
    group.add("python")
    member = group.add("python", **({"INSTANCE_ID": "pod-0"} if why == "static" else {}))
    assert group.crash(member) == "expired"


@for_soak
@pytest.mark.parametrize("node", ["leader", "follower"])
@pytest.mark.parametrize("fault", ["SIGKILL", "SIGTERM", "frozen-1", "frozen-6"])
@pytest.mark.packages(*MIXED)
def test_a_fault_of_a_node_removes_nobody(own_group: Group, fault: str, node: str) -> None:
    group, nodes = own_group, own_group.nodes()
    # Only half of the workers use the follower, so the rule for a common cause does not save them.
    for library in MIXED:
        group.add(library, nodes[0] + "," + group.server.addresses)
        member = group.add(library, nodes[1])
    group.wait_for_long_poll(member)
    address = nodes[node == "follower"]
    pid = pid_of(group.server, address)
    if fault.startswith("SIG"):
        os.kill(pid, signal.Signals[fault])
        wait_until(lambda: pid_of(group.server, address) != pid)
    else:
        os.kill(pid, signal.SIGSTOP)
        time.sleep(int(fault.removeprefix("frozen-")))
        os.kill(pid, signal.SIGCONT)
    group.assert_nobody_is_removed()


@for_soak
def test_a_frozen_worker_is_not_removed(group: Group, library: str) -> None:
    group.server.set_session(group.name, 60_000)
    group.add(library)
    member = group.add(library)
    # The second time is longer than a long poll and the worker's own timeout.
    for seconds in (1, 5):
        group.wait_for_long_poll(member)
        group.workers[member].signal(signal.SIGSTOP)
        time.sleep(seconds)
        group.workers[member].signal(signal.SIGCONT)
        group.assert_nobody_is_removed()


@for_soak
@pytest.mark.packages(*(library.package for library in LIBRARIES.values()))
def test_rebalances_remove_nobody(group: Group) -> None:
    # Enough for two workers of each library, and one more.
    group.server.declare(group.name, 3 * len(LIBRARIES))
    group.server.set_session(group.name, 60_000)
    nodes = group.nodes()
    for library in LIBRARIES:
        for node in nodes:
            group.add(library, node)
    for turn, library in enumerate([*LIBRARIES] * 3):
        member = group.add(library, nodes[turn % 2])
        group.workers[member].wait_for("use")
        group.workers.pop(member).stop()
    group.assert_nobody_is_removed()


@for_soak
@pytest.mark.parametrize(
    ("program", "option", "is_noticed"),
    [
        ("nginx", "", True),
        ("nginx", "proxy_ignore_client_abort on;", False),
        ("haproxy", "", False),
        ("haproxy", "option abortonclose", True),
    ],
)
@pytest.mark.packages("python")
def test_a_crash_is_noticed_if_the_proxy_passes_it_on(
    group: Group, tmp_path: Path, program: str, option: str, is_noticed: bool
) -> None:
    with Proxy(program, option, group.server.address, tmp_path) as proxy:
        group.add("python", proxy.address)
        assert group.is_taken_over(partial(group.add, "python", proxy.address)) == is_noticed


@for_soak
@pytest.mark.parametrize(("program", "option"), [("nginx", ""), ("haproxy", "option abortonclose")])
@pytest.mark.parametrize("node", ["leader", "follower"])
@pytest.mark.packages(*MIXED)
def test_a_restart_of_the_proxy_of_all_workers_removes_nobody(
    group: Group, tmp_path: Path, program: str, option: str, node: str
) -> None:
    group.server.set_session(group.name, 60_000)
    with Proxy(program, option, group.nodes()[node == "follower"], tmp_path) as proxy:
        members = [group.add(library, proxy.address) for library in MIXED]
        for seconds in (0, 2):
            group.wait_for_long_poll(members[-1])
            proxy.stop()
            time.sleep(seconds)
            proxy.start()
            group.assert_nobody_is_removed()


@for_soak
def test_a_worker_that_is_cut_off_works_on_and_the_fence_loses_no_update(
    server: Server,
    start: Callable[..., Process],
    name: str,
    database: Any,
    tmp_path: Path,
    library: str,
    driver: str,
) -> None:
    def write(worker: Process) -> bool:
        """Whether the worker reports that its write is committed."""
        done, errors = len(worker.events("done")), len(worker.events("error"))
        worker.create("action", "write")
        wait_until(lambda: len(worker.events("done") + worker.events("error")) > done + errors)
        return len(worker.events("done")) > done

    database.execute("create table baton_fence (resource text primary key, token bigint not null)")
    database.execute("create table ledger (token bigint, position serial)")
    server.declare(name, 1)
    server.set_session(name, 60_000)
    group = Group(server, start, name)
    add = partial(group.add, library, handler="fence", DATABASE_URL=database.url, DRIVER=driver)
    with Proxy("nginx", "", server.address, tmp_path) as proxy:
        member = add(proxy.address)
        old = group.workers[member]
        old.wait_for("registered")
        new = group.workers[add()]
        assert write(old)
        group.wait_for_long_poll(member)
        proxy.stop()
        wait_until(lambda: not write(old))
    assert group.removals() == {member: "takeover"}
    # The fence has refused the write, while the worker still trusts its lease.
    assert old.events("error") == [["0", "LOST"]]
    assert "lease" not in old.log
    new.wait_for("registered")
    assert write(new) and not write(old) and write(new)
    rows = database.execute("select token from ledger order by position").fetchall()
    assert rows == [(int(w.events("start")[0][1]),) for w in (old, new) for _ in w.events("done")]
