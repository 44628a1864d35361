"""A real Baton cluster for tests. BATON names the server binary."""

import json
import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from launcher import Launcher, send
from testkit import WITH_PARENT, baton_path, wait_until

READY = re.compile(r"^ready http=(\S+)(?: kafka=(\S+))?\n", re.M)


def skip(what):
    """Skips a test, except where BATON_NO_SKIPS is set, as in CI."""
    import pytest  # The benchmark in bench/ uses this module without it.

    if os.environ.get("BATON_NO_SKIPS"):
        pytest.fail(what)
    # `cargo xtask` looks for this word.
    pytest.skip(f"SKIPPED: {what}")


def needed(variable, what):
    """The value of a variable that `cargo xtask test clients` sets."""
    return os.environ.get(variable) or skip(
        f"{what} is not tested: set {variable}, or run `cargo xtask test clients`"
    )


@contextmanager
def new_database(name):
    """The URL of a temporary database in the PostgreSQL at BATON_POSTGRES."""
    url = needed("BATON_POSTGRES", "the fence")
    import psycopg

    with psycopg.connect(url, autocommit=True) as admin:
        admin.execute(f"create database {name}")
        yield f"{url.rpartition('/')[0]}/{name}"
        admin.execute(f"drop database {name} with (force)")


def server_binary():
    if not os.environ.get("BATON") and not baton_path().exists():
        skip("workers are not tested, they need a server: `cargo build`, or set BATON")
    return str(baton_path())


class Server(Launcher):
    """`baton dev`. `address` is that of its first node, `addresses` those of all, by host name."""

    def __init__(self, folder, nodes=1, options=(), port=0):
        self.folder = Path(folder)
        super().__init__(server_binary(), self.folder / "dev.log")
        self.prefix = WITH_PARENT
        self.log.unlink(missing_ok=True)
        where = ["--data", str(self.folder / "data"), "--http-port", str(port)]
        self.launch(["dev", "--nodes", str(nodes), *where, *options])
        try:
            wait_until(lambda: READY.search(self.log.read_text()) or self.has_exited())
            assert not self.has_exited(), "`baton dev` has exited"
        except BaseException:
            self.end()
            print(self.log.read_text())
            raise
        http, self.kafka = READY.search(self.log.read_text()).groups()
        self.nodes = http.split(",")
        self.address = self.nodes[0]
        self.port = int(self.address.rpartition(":")[2])
        self.addresses = http.replace("127.0.0.1", "localhost")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()

    def call(self, method, path, body=None):
        status, text = send(f"http://{self.address}{path}", method, body)
        return json.loads(text or "true") if 200 <= status < 300 else None

    def get(self, path: str) -> Any:
        """A read that must succeed at once."""
        found = self.call("GET", path)
        assert found is not None, f"GET {path} has failed"
        return found

    def declare(self, topic, partitions):
        wait_until(lambda: self.call("PUT", f"/v1/topics/{topic}", {"partitions": partitions}))

    def set_keys(self, group, keys):
        wait_until(lambda: self.call("PUT", f"/v1/groups/{group}/keys", {"keys": keys}))

    def change_keys(self, group, **body):
        wait_until(lambda: self.call("PATCH", f"/v1/groups/{group}/keys", body))

    def configure(self, group, settings):
        wait_until(lambda: self.call("PATCH", f"/v1/groups/{group}/config", settings))

    def set_session(self, group, ms):
        self.configure(group, {"consumer.session.timeout.ms": ms})

    def describe(self, group):
        return wait_until(lambda: self.call("GET", f"/v1/groups/{group}"))

    def health(self, group):
        """How many partitions are failing, and how many are loading."""
        health = self.describe(group).get("health", {})
        return health.get("failing", 0), health.get("loading", 0)

    def history(self, group, kind):
        records = self.get(f"/v1/groups/{group}/history")["records"]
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


class SecureServer(Server):
    """A node with TLS and API tokens."""

    def __init__(self, folder):
        super().__init__(folder, options=["--secure"])
        self.files = self.folder / "data" / "secure"
        self.settings = {
            "BATON_SERVERS": f"https://localhost:{self.port}",
            "BATON_CA": str(self.files / "ca.pem"),
        }

    def succeeds(self, token, *arguments):
        environment = os.environ | self.settings | {"BATON_TOKEN": token}
        command = [server_binary(), *arguments]
        return not subprocess.run(command, env=environment, capture_output=True).returncode

    def declare(self, topic, partitions):
        token = (self.files / "admin.token").read_text()
        command = ["topic", "declare", topic, "--partitions", str(partitions)]
        wait_until(lambda: self.succeeds(token, *command))
