"""Changes of keys, with the handler `keys`. A test makes many at once, each in its own group."""

import json
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from cluster import SecureServer, Server
from ingress import TICKET, Answer, Ingress, Request
from libraries import IS_SOAK
from processes import Process
from testkit import wait_until

Change = Callable[..., Process]
METHODS = ["add", "remove", "replace"]


def problem(status: int, code: str) -> Answer:
    body = {"status": status, "code": code, "detail": "a fault", "action": "Do nothing"}
    body |= {"type": f"urn:baton:problem:{code.lower().replace('_', '-')}", "title": "A fault"}
    return status, body | {"retriable": status == 503}


# What the proxy answers in the node's place. The request itself is held back.
ANSWERS = {
    "late": (504, {}),
    "unavailable": problem(503, "UNAVAILABLE"),
    "refused": problem(400, "INVALID_FIELD"),
    "not-found": problem(404, "NOT_FOUND"),
    "forbidden": problem(403, "FORBIDDEN"),
    "null": (200, {"ticket": None}),
    "page": (200, {}),
}


@dataclass
class Call:
    """A change, and what happens to its requests in turn. The last step repeats.

    A step is one of ANSWERS, "pass", "silent", or "twice", which answers with the second response.
    """

    group: str
    method: str
    steps: list[str]
    requests: list[Request] = field(default_factory=list)
    held: list[Request] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.group}:{self.method}"

    def intercept(self, request: Request, end_of_test: threading.Event) -> Answer | None:
        step = self.steps[min(len(self.requests), len(self.steps) - 1)]
        self.requests.append(request)
        if step == "pass":
            return None
        if step == "twice":
            request.deliver()
            return request.deliver()
        self.held.append(request)
        if step == "silent":
            end_of_test.wait()
        return ANSWERS.get(step, ANSWERS["late"])

    def tickets_sent(self) -> list[str | None]:
        return [r.headers.get(TICKET) for r in self.requests if not r.path.endswith("/tickets")]


@pytest.fixture
def change(worker: Callable[..., Process]) -> Change:
    def change(requests: Iterable[str], **environment: object) -> Process:
        return worker("keys", CHANGES=" ".join(requests), **environment)

    return change


def outcomes(process: Process, count: int) -> dict[str, str]:
    return dict(process.wait_for("changed", count))


def test_a_key_reaches_its_pool_with_its_value_and_restarts_with_a_new_one(
    server: Server, worker: Callable[..., Process], change: Change, name: str
) -> None:
    def configure(method: str) -> None:
        assert outcomes(change([f"{name}:{method}"]), 1) == {f"{name}:{method}": "ok"}

    configure("add-spec")
    plain = worker("warm", TOPIC="")
    eu = worker("warm", TOPIC="", POOLS="eu asia")
    assert eu.wait_for("value") == [["acme", "red"]]
    configure("replace-spec")
    assert eu.wait_for("value", 2) == eu.events("next") == [["acme", "red"], ["acme", "blue"]]
    first, second = (int(token) for _, token in eu.events("start"))
    assert first < second and len(eu.events("end")) == 1
    assert [words[3] for words in plain.wait_for("prepare")] == ["bolt"]
    acme = server.get(f"/v1/groups/{name}/keys")["items"][0]
    assert (acme["pool"], acme["weight"]) == ("eu", 2)

    server.change_keys(name, add=[{"key": "acme", "pool": "default"}])
    assert plain.wait_for("value") == plain.events("next") == [["acme", "blue"]]


def test_a_key_that_returns_is_restored_unless_it_is_to_start_fresh(
    server: Server, change: Change, name: str
) -> None:
    calls = ["add", "replace", "add:fresh", "replace:fresh"]
    groups = {call: f"{name}-{number}" for number, call in enumerate(calls)}
    for group in groups.values():
        server.change_keys(group, add=[{"key": "acme", "weight": 3}, {"key": "bolt"}])
        server.change_keys(group, suspend=["acme"])
        offsets = {"offsets": [{"key": "acme", "offset": 7}]}
        assert server.call("PUT", f"/v1/groups/{group}/offsets", offsets)
        server.change_keys(group, remove=["acme"])
    process = change(f"{group}:{call}" for call, group in groups.items())
    assert set(outcomes(process, len(calls)).values()) == {"ok"}
    for call, group in groups.items():
        key = server.get(f"/v1/groups/{group}/keys")["items"][0]
        expected = (None, 1, False) if "fresh" in call else (7, 3, True)
        assert (key["offset"], key["weight"], "suspended" in key) == expected, call
    for request, *restored in process.wait_for("restored", len(calls)):
        assert restored == (["0"] if request.endswith(":fresh") else ["1", "acme"])


def join_and_commit(server: Server, group: str) -> Callable[[], object]:
    """A member without heartbeats owns acme at the offset 7. Returns a function that leaves."""
    path, incarnation = f"/v1/groups/{group}", "1" * 32
    assert server.call("PATCH", f"{path}/config", {"consumer.session.timeout.ms": 600_000})
    server.change_keys(group, add=[{"key": "acme"}, {"key": "bolt"}])
    assert server.call("PUT", f"{path}/offsets", {"offsets": [{"key": "acme", "offset": 7}]})
    join = {"incarnation": incarnation, "member_epoch": 0, "keys": True}
    revision = server.call("POST", f"{path}/members/m/heartbeat", join)["assignment_revision"]
    query = f"incarnation={incarnation}&assignment_revision={revision}"
    return lambda: server.call("DELETE", f"{path}/members/m?{query}")


def test_a_fresh_start_waits_for_the_release_and_spares_a_key_that_was_not_removed(
    server: Server, change: Change, name: str
) -> None:
    calls = ["add", "replace", "add:fresh", "replace:fresh"]
    groups = {
        f"{name}-{state}-{number}": call
        for state in ("running", "stopping")
        for number, call in enumerate(calls)
    }
    leaves = [join_and_commit(server, group) for group in groups]
    for group in groups:
        if "-stopping-" in group:
            server.change_keys(group, remove=["acme"])
    waiting = {group for group, call in groups.items() if "-stopping-" in group and "fresh" in call}
    attempts = dict.fromkeys(groups, 0)

    def count_attempt(request: Request) -> None:
        if "/keys" in request.path:
            attempts[request.path.split("/")[3]] += 1

    with Ingress(server.address) as ingress:
        ingress.intercept = count_attempt
        process = change((f"{g}:{call}" for g, call in groups.items()), BATON_SERVERS=ingress.url)
        outcomes(process, len(groups) - len(waiting))
        wait_until(lambda: all(attempts[group] > 1 for group in waiting))
        assert not any(has_acme(server, group) for group in waiting)
        for leave in leaves:
            leave()
        assert set(outcomes(process, len(groups)).values()) == {"ok"}
    for group in groups:
        key = server.get(f"/v1/groups/{group}/keys")["items"][0]
        assert (key["key"], key["offset"]) == ("acme", None if group in waiting else 7), group


def has_acme(server: Server, group: str) -> bool:
    items = server.get(f"/v1/groups/{group}/keys")["items"]
    return any(item["key"] == "acme" for item in items)


def undo(server: Server, call: Call) -> None:
    if call.method == "remove":
        server.change_keys(call.group, add=[{"key": "acme"}])
    else:
        server.change_keys(call.group, remove=["acme"])


def is_done(server: Server, call: Call) -> bool:
    return has_acme(server, call.group) != (call.method == "remove")


@contextmanager
def each_change(server: Server, name: str, scripts: list[str]) -> Iterator[tuple[list[Call], str]]:
    """Yields a call for each method and script of steps, and the address of their proxy."""
    calls: dict[str, Call] = {}
    for script in scripts:
        for method in METHODS:
            call = Call(f"{name}-{len(calls)}", method, script.split())
            calls[call.group] = call
            server.set_keys(call.group, ["acme", "bolt"] if method == "remove" else ["bolt"])
    end_of_test = threading.Event()
    with Ingress(server.address) as ingress:
        ingress.intercept = lambda r: calls[r.path.split("/")[3]].intercept(r, end_of_test)
        try:
            yield list(calls.values()), ingress.url
        finally:
            end_of_test.set()


def reverse_and_deliver(server: Server, process: Process, calls: list[Call]) -> dict[str, str]:
    """Reverses each call as soon as it ends, before its tickets would expire anyway."""
    by_name = {str(call): call for call in calls}
    for number in range(len(calls)):
        request, outcome = process.wait_for("changed", number + 1)[number]
        call = by_name[request]
        assert outcome != "ok" or is_done(server, call), call.steps
        undo(server, call)
        for held in call.held:
            status, _ = held.deliver()
            assert status == (200 if held.path.endswith("/tickets") else 428), call.steps
        assert not is_done(server, call), call.steps
        tickets = call.tickets_sent()
        assert None not in tickets and len(set(tickets)) == len(tickets), call.steps
    return outcomes(process, len(calls))


def test_no_request_of_a_change_undoes_its_reversal(
    server: Server, change: Change, name: str
) -> None:
    # An attempt is two requests: one for a ticket, and the change.
    expected = {
        "late pass": "ok",
        "silent pass": "ok",
        "pass late pass": "ok",
        "pass silent pass": "ok",
        "pass unavailable late pass late pass": "ok",
        "twice twice pass": "ok",
        "page pass": "ok",
        # A call that has had a ticket does not continue without one.
        "pass late not-found null pass": "ok",
        # The call cannot replace its ticket, so it fails only when the ticket has expired.
        "pass late refused": "INVALID_FIELD",
        "pass unavailable refused": "INVALID_FIELD",
    }
    with each_change(server, name, list(expected)) as (calls, address):
        found = reverse_and_deliver(server, change(map(str, calls), BATON_SERVERS=address), calls)
    assert found == {str(call): expected[" ".join(call.steps)] for call in calls}


def test_no_request_of_a_change_that_timed_out_undoes_its_reversal(
    server: Server, change: Change, name: str, library: str
) -> None:
    if library.startswith(("node", "java", "rust")) and not IS_SOAK:
        pytest.skip("a part of the soak, because this library always retries for 30 s")
    scripts = ["silent", "pass silent", "pass late", "pass late not-found"]
    with each_change(server, name, scripts) as (calls, address):
        process = change(map(str, calls), BATON_SERVERS=address, TIMEOUT_MS=2_000)
        assert set(reverse_and_deliver(server, process, calls).values()) == {"NO_ANSWER"}
    # The time limit of one attempt.
    limit = {"node": 5_000, "java": 5_000, "rust": 10_000}.get(library.split("-")[0], 2_000)
    for call in calls:
        for request in call.requests[:1]:
            assert 0 < json.loads(request.body)["valid_for_ms"] <= 0.9 * (limit + 1)


def test_a_change_goes_without_a_ticket_if_the_cluster_issues_none(
    server: Server, change: Change, name: str
) -> None:
    # A mock server, and 0.9 during its upgrade. Any other refusal of a ticket ends the call.
    expected = {
        "not-found pass": "ok",
        "forbidden pass": "FORBIDDEN",
        "null pass": "ok",
        "not-found late not-found pass": "ok",
    }
    with each_change(server, name, list(expected)) as (calls, address):
        found = outcomes(change(map(str, calls), BATON_SERVERS=address), len(calls))
    for call in calls:
        assert found[str(call)] == expected[" ".join(call.steps)]
        is_ok = found[str(call)] == "ok"
        assert is_done(server, call) == is_ok
        assert set(call.tickets_sent()) == ({None} if is_ok else set())


def test_the_token_of_a_member_changes_keys(change: Change, tmp_path: Path) -> None:
    with SecureServer(tmp_path) as secure:
        token = secure.files / "member.token"
        process = change([f"{m}:{m}" for m in METHODS], BATON_TOKEN_FILE=token, **secure.settings)
        assert set(outcomes(process, len(METHODS)).values()) == {"ok"}
