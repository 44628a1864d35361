"""The processes of run_faults.py."""

import itertools
import os
import signal
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit import baton_path, reserve_ports, wait_until

from cluster import Server
from processes import Process

# Each line stands for a side effect. In C, so that its start adds nothing to the measured times.
TICK = r"""
#include <stdio.h>
#include <time.h>
#include <unistd.h>
int main(void) {
    struct timespec t;
    for (alarm(300);; usleep(20000)) {
        clock_gettime(CLOCK_MONOTONIC, &t);
        dprintf(1, "tick %ld.%09ld\n", t.tv_sec, t.tv_nsec);
    }
}
"""


class Lab(ExitStack):
    """A cluster in a temporary directory. Closing it kills everything that it started."""

    stop_scope = "command"

    def __init__(self, nodes: int = 1) -> None:
        super().__init__()
        self.folder = Path(self.enter_context(TemporaryDirectory(prefix="baton-run-")))
        compiler = ["cc", "-xc", "-", "-o", str(self.folder / "tick")]
        subprocess.run(compiler, input=TICK, text=True, check=True)
        self.server = self.enter_context(Server(self.folder, nodes))
        self.numbers = itertools.count()

    def start(self, command: Sequence[str | Path]) -> Process:
        process = Process(command, self.folder / str(next(self.numbers)), {})
        self.callback(self.kill, process)
        return process

    def baton_run(self, mode: str, group: str, script: str, address: str = "") -> list[str]:
        servers = address or ",".join(self.server.nodes)
        options = [mode, group, "--servers", servers, "--stop-scope", self.stop_scope]
        return [str(baton_path()), "run", *options, "--", "sh", "-c", script]

    def start_etcd(self, directory: Path) -> str:
        client, peer = (f"http://127.0.0.1:{port}" for port in reserve_ports(2))
        self.start(
            [
                *(directory / "etcd", "--initial-cluster", f"default={peer}"),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            ]
        )
        health = [str(directory / "etcdctl"), "--endpoints", client, "endpoint", "health"]
        wait_until(lambda: subprocess.run(health, capture_output=True).returncode == 0)
        return client.removeprefix("http://")

    def open_tree(self, pid: int) -> list[int]:
        """Handles of a process and its descendants, parents first. Closing the lab kills them."""
        try:
            handle = os.pidfd_open(pid)
        except OSError:
            return []
        self.callback(os.close, handle)
        self.callback(send, [handle], signal.SIGKILL)
        return [handle, *(h for child in list_children(pid) for h in self.open_tree(child))]

    def kill(self, process: Process) -> None:
        if process.process.poll() is None:
            send(self.open_tree(process.process.pid), signal.SIGKILL)
            process.process.wait()

    def wait_for_members(self, group: str, count: int) -> None:
        wait_until(lambda: len(self.server.describe(group)["members"]) == count)


def list_children(pid: int) -> list[int]:
    children: list[int] = []
    with suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            children += map(int, Path(f"/proc/{pid}/task/{task}/children").read_text().split())
    return children


def send(handles: Iterable[int], number: int) -> None:
    for handle in handles:
        with suppress(ProcessLookupError):
            signal.pidfd_send_signal(handle, number)


def read_ticks(process: Process) -> list[float]:
    return [float(words[0]) for words in process.events("tick")]


def hide_leader(data: bytes) -> bytes:
    """The leader's address would lead the worker around a relay."""
    return data.replace(b"x-baton-leader:", b"x-baton-hidden:")
