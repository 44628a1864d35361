"""Changes of keys, with the handler `keys`."""

from collections.abc import Callable, Iterable

import pytest

from cluster import Server
from processes import Process
from testkit import wait_until

Change = Callable[..., Process]


@pytest.fixture
def change(worker: Callable[..., Process], library: str) -> Change:
    if library == "rust":
        pytest.skip("the Rust worker has no handler `keys`")

    def change(requests: Iterable[str], **environment: object) -> Process:
        return worker("keys", CHANGES=" ".join(requests), **environment)

    return change


def outcomes(process: Process, count: int) -> dict[str, str]:
    return dict(process.wait_for("changed", count))


def patch(server: Server, group: str, **body: object) -> None:
    wait_until(lambda: server.call("PATCH", f"/v1/groups/{group}/keys", body))


def test_a_key_that_returns_is_restored_unless_it_is_to_start_fresh(
    server: Server, change: Change, name: str
) -> None:
    calls = ["add", "replace", "add:fresh", "replace:fresh"]
    groups = {call: f"{name}-{number}" for number, call in enumerate(calls)}
    for group in groups.values():
        patch(server, group, add=[{"key": "acme", "weight": 3}, {"key": "bolt"}])
        patch(server, group, suspend=["acme"])
        offsets = {"offsets": [{"key": "acme", "offset": 7}]}
        assert server.call("PUT", f"/v1/groups/{group}/offsets", offsets)
        patch(server, group, remove=["acme"])
    process = change(f"{group}:{call}" for call, group in groups.items())
    assert set(outcomes(process, len(calls)).values()) == {"ok"}
    for call, group in groups.items():
        key = server.call("GET", f"/v1/groups/{group}/keys")["items"][0]
        expected = (None, 1, False) if "fresh" in call else (7, 3, True)
        assert (key["offset"], key["weight"], "suspended" in key) == expected, call
