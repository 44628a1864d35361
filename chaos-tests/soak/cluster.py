"""Nodes of Baton on this machine, which the drills stop, kill and damage."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, ClassVar

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "clients" / "scenarios"))

import launcher  # noqa: E402
import testkit  # noqa: E402

BATON = str(testkit.baton_path())
PROGRAMS = testkit.baton_path().parent
# Long enough for a busy machine.
PATIENCE = 240.0
GATEWAY_PORTS = 101
accepts, reserve_port, reserve_ports = testkit.accepts, testkit.reserve_port, testkit.reserve_ports
clean_environment, send = launcher.clean_environment, launcher.send


class Skipped(Exception):
    """A drill needs something that this machine does not have."""


def program(name: str) -> str:
    if path := shutil.which(name) or shutil.which(name, path="/usr/sbin"):
        return path
    raise Skipped(f"{name} is not installed")


def wait_until(what: str, is_true: Callable[[], object]) -> None:
    testkit.wait_until(is_true, PATIENCE, what, interval=0.3)


@contextmanager
def deadline(name: str, seconds: int) -> Iterator[None]:
    def fail(*_: object) -> None:
        raise AssertionError(f"timed out after {seconds} s: {name}")

    signal.signal(signal.SIGALRM, fail)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)


class Node(launcher.Launcher):
    """One node. Its process can end and start again with other options."""

    def __init__(self, number: int, data: Path, options: dict[str, str]) -> None:
        super().__init__(BATON, data.with_suffix(".log"))
        self.number = number
        self.data = data
        self.options = options

    @property
    def http(self) -> str:
        return self.options["http"]

    def start(self) -> None:
        """Starts the process. An option without a value is a switch."""
        settings = {"node-id": str(self.number), "data": str(self.data), **self.options}
        words = [f"--{name}={value}" if value else f"--{name}" for name, value in settings.items()]
        self.launch(["serve", *words])

    def call(self, path: str, method: str = "GET", body: object = None, timeout: int = 5) -> str:
        """What the node answers, also with an error. Nothing if it does not answer."""
        ca = self.options.get("tls-ca")
        url = f"http{'s' if ca else ''}://{self.http}{path}"
        return launcher.send(url, method, body, timeout, ca)[1]

    def is_ready(self) -> bool:
        return self.call("/readyz") == "ready\n"

    def metric(self, name: str, label: str = "") -> list[float]:
        """The values of a metric whose labels contain a text."""
        lines = [line.rsplit(" ", 1) for line in self.call("/metrics").splitlines()]
        return [
            float(line[1]) for line in lines if line[0].split("{")[0] == name and label in line[0]
        ]


class Cluster:
    """Three nodes with their data in one folder, and the programs that use them."""

    all: ClassVar[list[Cluster]] = []

    def __init__(self, folder: Path, options: dict[str, str] | None = None) -> None:
        folder.mkdir(parents=True)
        Cluster.all.append(self)
        self.folder = folder
        self.variables: dict[str, str] = {}
        self.programs: list[subprocess.Popen[bytes]] = []
        peers = {n: f"127.0.0.1:{reserve_port()}" for n in (1, 2, 3)}
        shared = {
            "peers": ",".join(f"{n}={address}" for n, address in peers.items()),
            "wal-segment-mib": "1",
            **(options or {}),
        }
        self.nodes = [
            Node(n, folder / f"node-{n}", {"http": f"127.0.0.1:{reserve_port()}", **shared})
            for n in peers
        ]

    @property
    def servers(self) -> str:
        scheme = "https://" if "tls-ca" in self.nodes[0].options else ""
        return ",".join(scheme + node.http for node in self.nodes)

    def start(self) -> Cluster:
        for node in self.nodes:
            node.start()
        self.wait_until_ready()
        return self

    def wait_until_ready(self) -> None:
        for node in self.nodes:
            wait_until(f"node {node.number} is ready", node.is_ready)

    def run(self, command: str) -> str:
        """Runs a command as an operator of this cluster, and returns what it prints."""
        path = f"{PROGRAMS}:{os.environ['PATH']}"
        done = subprocess.run(
            ["bash", "-c", command],
            cwd=self.folder,
            env=clean_environment()
            | {"BATON_SERVERS": self.servers, "PATH": path}
            | self.variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=PATIENCE,
        )
        return done.stdout

    def start_program(self, *words: str) -> subprocess.Popen[bytes]:
        """A program that ends with the cluster."""
        with (self.folder / "programs.log").open("ab") as log:
            program = subprocess.Popen(words, stdout=log, stderr=log, env=clean_environment())
        self.programs.append(program)
        return program

    def worker(self, name: str, topic: str = "orders") -> subprocess.Popen[bytes]:
        """A member of the group `billing`."""
        options = [f"--servers={self.servers}", "--group=billing", f"--topic={topic}"]
        return self.start_program(BATON, "worker", f"--name={name}", *options)

    def group(self) -> dict[str, Any]:
        """The group `billing`, from the first node that knows it."""
        for node in self.nodes:
            answer = json.loads(node.call("/v1/groups/billing") or "{}")
            if "members" in answer:
                return dict(answer)
        return {"members": []}

    def wait_for_members(self, count: int) -> None:
        """Waits until the group has its members and each partition an owner."""

        def is_settled() -> bool:
            group = self.group()
            return len(group["members"]) == count and group["state"] == "stable"

        wait_until(f"the group has {count} members and is stable", is_settled)

    def end(self) -> None:
        for program in self.programs:
            program.kill()
            program.wait()
        for node in self.nodes:
            node.end(signal.SIGKILL)


def run_cases(cases: dict[str, Callable[[Path], None]]) -> None:
    """Runs the cases that the command line names, or all. Each gets the path for its cluster."""
    folder, failed = Path(tempfile.mkdtemp(prefix="baton-operations-")), []
    for name in sys.argv[1:] or cases:
        print(f"=== {name}", flush=True)
        try:
            with deadline(name, 900):
                cases[name](folder / name)
        except Skipped as reason:
            print(f"SKIPPED: {reason}")
            if os.environ.get("BATON_NO_SKIPS"):
                failed.append(name)
        except (AssertionError, subprocess.SubprocessError, OSError) as error:
            print(f"FAILED: {error}")
            failed.append(name)
        finally:
            for cluster in Cluster.all:
                cluster.end()
    if failed:
        sys.exit(f"failed: {', '.join(failed)}; the logs are in {folder}")
    shutil.rmtree(folder)
