"""A real Baton cluster for tests. BATON names the server binary."""

import json
import os
import shutil
import socket
import subprocess
import time
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def skip(what):
    """Skips a test, except where BATON_NO_SKIPS is set, as in CI."""
    import pytest  # The benchmark in bench/ uses this module without it.

    if os.environ.get("BATON_NO_SKIPS"):
        pytest.fail(what)
    pytest.skip(what)


def needed(variable, what):
    """The value of a variable that `cargo xtask languages` sets."""
    return os.environ.get(variable) or skip(
        f"{what} is not tested: set {variable}, or run `cargo xtask languages`"
    )


def wait_until(condition, seconds=60):
    end = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < end, "the condition is not true in time"
        time.sleep(0.05)
    return result


def server_binary():
    built = ROOT / "target" / "debug" / "baton"
    found = os.environ.get("BATON") or (str(built) if built.exists() else shutil.which("baton"))
    return found or skip("workers are not tested, they need a server: `cargo build`, or set BATON")


class Server:
    """`baton dev`. `address` is that of its first node, `addresses` those of all, by host name."""

    wait_until = staticmethod(wait_until)

    def __init__(self, folder, nodes=1, options=()):
        self.folder = Path(folder)
        log = self.folder / "dev.log"
        command = [server_binary(), "dev", "--nodes", str(nodes), "--data", self.folder / "data"]
        # The nodes take consecutive ports, and only the first one is known to be free.
        for _ in range(10):
            port = free_port()
            with log.open("w") as output:
                self.process = subprocess.Popen(
                    [*command, "--http-port", str(port), *options], stdout=output, stderr=output
                )
            wait_until(lambda: "\nready " in log.read_text() or self.process.poll() is not None)
            if self.process.poll() is None:
                break
        assert self.process.poll() is None, log.read_text()
        self.port = port
        self.address = f"127.0.0.1:{port}"
        self.addresses = ",".join(f"localhost:{port + node}" for node in range(nodes))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(30)

    def call(self, method, path, body=None):
        content = None if body is None else json.dumps(body).encode()
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(f"http://{self.address}{path}", content, headers)
        request.method = method
        try:
            with urllib.request.urlopen(request, timeout=5) as response:
                return json.loads(response.read() or b"true")
        except OSError:
            return None

    def declare(self, topic, partitions):
        wait_until(lambda: self.call("PUT", f"/v1/topics/{topic}", {"partitions": partitions}))

    def set_keys(self, group, keys):
        wait_until(lambda: self.call("PUT", f"/v1/groups/{group}/keys", {"keys": keys}))

    def configure(self, group, settings):
        wait_until(lambda: self.call("PATCH", f"/v1/groups/{group}/config", settings))

    def set_session(self, group, ms):
        self.configure(group, {"consumer.session.timeout.ms": ms})

    def describe(self, group):
        return wait_until(lambda: self.call("GET", f"/v1/groups/{group}"))

    def history(self, group, kind):
        records = wait_until(lambda: self.call("GET", f"/v1/groups/{group}/history"))["records"]
        return [record for record in records if record["kind"] == kind]

    def shorten_sessions(self, group):
        """A member that is silent loses its partitions after 3 s."""
        self.set_session(group, 3_000)

    def owners(self, group):
        """The owner of each partition that has one."""
        found = self.call("GET", f"/v1/groups/{group}/assignment") or {"partitions": []}
        return {p["partition"]: p["owner"] for p in found["partitions"] if p["owner"]}

    def offsets(self, group):
        found = self.call("GET", f"/v1/groups/{group}/offsets") or {"offsets": []}
        return {p["partition"]: p["offset"] for p in found["offsets"]}
