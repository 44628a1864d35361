"""Groups that are filled with keys, and their members, for key_changes.py.

The load generator in key_changes_programs/load makes all changes. It also runs the bare members,
etcd's watcher, and the Go members whose grants are timed.

A worker whose CPU time is measured is a process of its own. Each library has a program in
key_changes_programs/, which joins the group that the variable GROUP names. Its handler prints
`+`, waits without waking, and prints `-`.
"""

import ctypes
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from launcher import clean_environment
from testkit import ROOT, WITH_PARENT

from beside_etcd import SETTLE_SECONDS
from beside_etcd_clusters import Baton, Cluster, Etcd, TlsBaton
from beside_etcd_wire import Http
from compare import finish
from compare_libraries import BUILT, Program, build
from processes import Process

PROGRAMS = ROOT / "bench" / "key_changes_programs"
GENERATOR = BUILT / "key-changes-load"
MEMBERS = 3
# A long session, so that no lease expires while a group is filled. The long polls stay the same.
SESSION = {"consumer.session.timeout.ms": 60_000}
WAIT_SECONDS = 300
# Processes are quiet when they use less than a fifth of a core for this long.
QUIET_SECONDS = 0.5
QUIET_LIMIT_SECONDS = 30
GROUP = "documents"


@dataclass
class Shape:
    """What a group consists of. For etcd, one member is a watcher."""

    keys: int
    members: int = MEMBERS
    # Runs each member as a process, instead of inside the load generator.
    worker: Program | None = None
    # Further fields of the load generator's setup.
    options: dict[str, bool] = field(default_factory=dict)
    settings: dict[str, object] = field(default_factory=dict)


@dataclass
class Turn:
    """The load generator's result for one command."""

    changes: int
    granted: int
    seconds: float
    latencies: list[float] = field(default_factory=list)


def build_generator() -> None:
    build(PROGRAMS, "go", "build", "-buildvcs=false", "-o", GENERATOR, "./load")


def read_cpu_seconds(pid: int) -> float:
    """An idle worker uses too little for the clock ticks in /proc."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise RuntimeError(f"process {pid} has exited")
    return time.clock_gettime(clock.value)


class Group:
    """A group of Baton or a prefix of etcd, with its load generator."""

    def __init__(self, cluster: Cluster[Any], shape: Shape, stack: ExitStack) -> None:
        self.cluster, self.shape = cluster, shape
        self._folder = Path(stack.enter_context(TemporaryDirectory(prefix="key-changes-")))
        self._workers: list[Process] = []
        if isinstance(cluster, Baton):
            self._create()
        self._start_generator(stack)
        if shape.worker:
            self._start_workers(shape.worker, stack)
        if isinstance(cluster, Baton):
            self._wait_until(self._have_members_joined, "all members have joined")
        self.run(do="fill", keys=shape.keys)
        self.wait_until_quiet()
        self.leader = self.find_leader()

    def run(self, **command: object) -> Turn:
        """Returns when the members have followed all changes."""
        assert self._generator.stdin and self._generator.stdout
        print(json.dumps(command), file=self._generator.stdin, flush=True)
        if not (line := self._generator.stdout.readline()):
            raise RuntimeError(f"the load generator has failed:\n{self._read_log()}")
        if self._workers:
            self._wait_until(self._have_workers_followed, "the workers hold all keys")
        return Turn(**json.loads(line))

    def read_cpu(self) -> dict[str, float]:
        """The CPU time so far, in seconds. For the followers and the workers, it is their sum."""
        nodes = {number: read_cpu_seconds(node.pid) for number, node in self.cluster.nodes.items()}
        return {
            "leader": nodes.pop(self.leader),
            "followers": sum(nodes.values()),
            "workers": sum(read_cpu_seconds(worker.process.pid) for worker in self._workers),
            "generator": read_cpu_seconds(self._generator.pid),
        }

    def find_leader(self) -> int:
        if isinstance(self.cluster, Etcd):
            return finish(self.cluster.find_leader())

        async def ask_node(connection: Http) -> int:
            await connection.call("GET", f"/v1/groups/{GROUP}/config", {})
            return self.cluster.ports.index(connection.leader_port)

        return finish(self.cluster.retry_request(self.cluster.ports[0], ask_node))

    def wait_until_quiet(self) -> None:
        """Waits for checkpoints, preparations and the like, for a limited time."""
        pids = [node.pid for node in self.cluster.nodes.values()] + [self._generator.pid]
        pids += [worker.process.pid for worker in self._workers]
        for _ in range(round(QUIET_LIMIT_SECONDS / QUIET_SECONDS)):
            before = sum(map(read_cpu_seconds, pids))
            time.sleep(QUIET_SECONDS)
            if sum(map(read_cpu_seconds, pids)) - before < QUIET_SECONDS / 5:
                return

    def _start_generator(self, stack: ExitStack) -> None:
        cluster, shape = self.cluster, self.shape
        is_etcd = isinstance(cluster, Etcd)
        ports = [cluster.ports[self.find_leader()]] if is_etcd else cluster.ports
        setup = shape.options | {
            "system": "etcd" if is_etcd else "baton",
            "group": GROUP,
            "servers": [f"127.0.0.1:{port}" for port in ports],
            "ca": str(cluster.ca_file) if isinstance(cluster, TlsBaton) else "",
            "members": 0 if shape.worker else shape.members,
        }
        with (self._folder / "log").open("w") as log:
            self._generator = subprocess.Popen(
                [*WITH_PARENT, GENERATOR, json.dumps(setup)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env=clean_environment(),
                text=True,
            )
        stack.enter_context(self._generator)
        stack.callback(self._generator.kill)

    def _start_workers(self, program: Program, stack: ExitStack) -> None:
        servers = ",".join(f"127.0.0.1:{port}" for port in self.cluster.ports)
        settings = program.environment | {"BATON_SERVERS": servers, "GROUP": GROUP}
        for number in range(self.shape.members):
            self._workers.append(Process(program.command, self._folder / str(number), settings))
            stack.callback(self._workers[-1].kill)

    def _call(self, method: str, path: str, body: object) -> dict[str, Any]:
        path = f"/v1/groups/{GROUP}{path}"
        port = self.cluster.ports[0]
        return dict(finish(self.cluster.retry_request(port, lambda c: c.call(method, path, body))))

    def _create(self) -> None:
        self._call("PATCH", "/keys", {"add": [{"key": "first"}]})
        self._call("PATCH", "/config", SESSION | self.shape.settings)
        self._call("PATCH", "/keys", {"remove": ["first"]})

    def _have_members_joined(self) -> bool:
        return len(self._call("GET", "", {})["members"]) == self.shape.members

    def _have_workers_followed(self) -> bool:
        # The count is also right while the workers lag by as many additions as removals.
        before = [worker.output for worker in self._workers]
        time.sleep(QUIET_SECONDS)
        after = [worker.output for worker in self._workers]
        held = sum(output.count("+") - output.count("-") for output in after)
        return after == before and held == self.shape.keys

    def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        end = time.monotonic() + WAIT_SECONDS
        while not condition():
            for worker in self._workers:
                if worker.process.poll() is not None:
                    raise RuntimeError(f"a worker has exited:\n{worker.log[-2_000:]}")
            if self._generator.poll() is not None or time.monotonic() > end:
                raise RuntimeError(f"gave up waiting until {what}\n{self._read_log()}")
            time.sleep(0.1)

    def _read_log(self) -> str:
        return (self._folder / "log").read_text()[-2_000:]


@contextmanager
def fill_groups(*cases: tuple[Cluster[Any], Shape]) -> Iterator[list[Group]]:
    """Runs each cluster with one group in it."""
    with ExitStack() as stack:
        for cluster, _ in cases:
            stack.enter_context(cluster.run_nodes())
            finish(cluster.wait_until_ready())
        # Baton rebalances its leaders after a node starts.
        time.sleep(SETTLE_SECONDS)
        yield [Group(cluster, shape, stack) for cluster, shape in cases]
