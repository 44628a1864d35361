"""Servers of the example `counters`, and requests that bypass the router."""

import json
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any, NamedTuple
from urllib.parse import urlencode

from cluster import Server
from processes import Process
from testkit import reserve_port, wait_until

Body = dict[str, Any]
Counters = Callable[..., Process]


class Response(NamedTuple):
    """The status is None after a connection error. The body is empty unless the status is 200."""

    status: int | None
    body: Body


def post(
    port: int, key: str, delay_ms: int = 0, after_send: Callable[[], object] = lambda: None
) -> Response:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        try:
            connection.request("POST", f"/count?{urlencode({'key': key, 'delay_ms': delay_ms})}")
            after_send()
            response = connection.getresponse()
            return Response(response.status, json.load(response) if response.status == 200 else {})
        except OSError, HTTPException, ValueError:
            return Response(None, {})


def wait_for_count(port: int, key: str) -> Body:
    return wait_until(lambda: post(port, key).body, what=f"a count for {key}")


def printed_by(caller: Process) -> list[Body]:
    """The responses so far of a `counters call` that must still be running."""
    assert caller.process.poll() is None, caller.log
    return [json.loads(line) for line in caller.output.splitlines()]


class Service:
    """The servers of one group."""

    def __init__(self, server: Server, counters: Counters, group: str, **settings: str) -> None:
        self.server = server
        self.counters = counters
        self.group = group
        self.settings = {"GROUP": group} | settings
        self.processes: dict[int, Process] = {}

    def add_server(self) -> int:
        """Returns the new server's port."""
        port = reserve_port()
        self.processes[port] = self.counters("serve", str(port), **self.settings)
        return port

    def stop_server(self, port: int) -> None:
        self.processes[port].stop()
        del self.processes[port]

    def start_caller(self, keys: list[str], delay_ms: int = 0) -> Process:
        # On a busy machine, the first grant can take longer than the default timeout.
        return self.counters("call", *keys, DELAY_MS=delay_ms, TIMEOUT_MS=100_000, **self.settings)

    def settled_grants(self) -> set[tuple[str, int]]:
        """Each key with its token, or nothing until the servers share the keys evenly."""
        keys = (self.server.call("GET", f"/v1/groups/{self.group}/keys") or {"items": []})["items"]
        owners = [key["address"] for key in keys if key["state"] == "assigned"]
        shares = [owners.count(f"127.0.0.1:{port}") for port in self.processes]
        if sum(shares) < len(keys) or max(shares) - min(shares) > 1:
            return set()
        return {(key["key"], key["token"]) for key in keys}

    def has_served_all(self, bodies: list[Body]) -> bool:
        """Whether the group is settled, and there is a response for each current token."""
        grants = self.settled_grants()
        return bool(grants) and grants <= {(body["key"], body["token"]) for body in bodies}
