"""The example `counters` of each library: a service with state in memory behind the router."""

import json
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import groupby, pairwise
from operator import itemgetter
from typing import Any

import pytest

from cluster import Server
from counter_service import Body, Counters, Response, Service, post, printed_by, wait_for_count
from libraries import for_soak
from testkit import wait_until

KEYS = ["acme", "a/b c", "100%+&=", "..", "__proto__", "🦀"]
SERVERS = 2
DELAY_MS = 500


def responses(caller):
    """What a caller has printed, each with the position of its end in the output."""
    found, end = [], 0
    for line in caller.output.encode().splitlines():
        end += len(line) + 1
        found.append((end, json.loads(line)))
    return found


class Observer(threading.Thread):
    """Records what the callers have printed when, and sends requests past the router.

    A router leaves a former owner within milliseconds, so its callers alone would rarely notice
    one that keeps serving.
    """

    def __init__(self, callers, ports):
        super().__init__(daemon=True)
        self.callers, self.ports = callers, ports
        # For each round: the sizes of the callers' outputs, then the responses to its own requests.
        self.rounds = []
        self.is_stopped = False

    def run(self):
        while not self.is_stopped:
            sizes = [(caller.folder / "out").stat().st_size for caller in self.callers]
            key = KEYS[len(self.rounds) % len(KEYS)]
            served = [found for port in list(self.ports) if (found := post(port, key).body)]
            self.rounds.append((sizes, served))
            time.sleep(0.005)


def check_tokens(outputs, rounds):
    """No response has an older token than one that had arrived before its request was sent."""
    newest, counted = Counter(), [0] * len(outputs)
    # For each caller and response: the newest tokens when the request was not sent yet.
    floors = [{} for _ in outputs]
    for sizes, served in rounds:
        before = newest.copy()
        for caller, output in enumerate(outputs):
            while counted[caller] < len(output) and output[counted[caller]][0] <= sizes[caller]:
                body = output[counted[caller]][1]
                newest[body["key"]] = max(newest[body["key"]], body["token"])
                counted[caller] += 1
            # The next request may be on its way. The one after it follows all earlier rounds.
            floors[caller][counted[caller] + 1] = before
        for body in served:
            assert body["token"] >= newest[body["key"]], f"a former owner has served {body}"
            newest[body["key"]] = body["token"]
    for output, floor in zip(outputs, floors, strict=True):
        seen = Counter()
        for number, (_, body) in enumerate(output):
            seen |= floor.get(number, Counter())
            assert body["token"] >= seen[body["key"]], f"a former owner has served {body}"
            seen[body["key"]] = body["token"]


def test_the_check_finds_a_token_that_goes_back_between_two_callers():
    def output(*tokens):
        return [(end, {"key": "acme", "token": token}) for end, token in enumerate(tokens, 1)]

    rounds = [([1, 0], []), ([1, 0], [])]
    check_tokens([output(2), output(1, 2)], rounds)
    with pytest.raises(AssertionError, match="former owner"):
        check_tokens([output(2), output(1, 1)], rounds)


def test_no_call_fails_or_reaches_a_former_owner_while_all_servers_restart(server, counters, name):
    def is_settled():
        return all(service.has_served_all(printed_by(caller)) for caller in callers)

    server.set_session(name, 60_000)
    server.set_keys(name, KEYS)
    service = Service(server, counters, name)
    old_ports = [service.add_server() for _ in range(SERVERS)]
    wait_until(service.settled_grants)
    callers = [service.start_caller(keys) for keys in (KEYS, KEYS[::-1])]
    observer = Observer(callers, service.processes.keys())
    observer.start()
    try:
        wait_until(is_settled, interval=0.2)
        for port in old_ports:
            service.stop_server(port)
            wait_until(is_settled, interval=0.2)
            service.add_server()
            wait_until(is_settled, interval=0.2)
    finally:
        observer.is_stopped = True
        observer.join()
    for process in [*callers, *service.processes.values()]:
        process.stop()

    outputs = [responses(caller) for caller in callers]
    check_tokens(outputs, observer.rounds)
    bodies = [body for output in outputs for _, body in output]
    bodies += (body for _, served in observer.rounds for body in served)
    counts = {(body["key"], body["token"], body["count"]) for body in bodies}
    assert len(counts) == len(bodies), "two requests got the same count"
    assert all(len({token for k, token, _ in counts if k == key}) > 1 for key in KEYS)


class SlowClient:
    """Keeps a slow request running for one key, without a router, which would hide failures.

    A 421 or a closed connection does not say whether the request had been admitted. So quick
    requests surround each slow one. If the server accepts those, it has admitted the slow one too.
    """

    def __init__(self, service: Service, key: str) -> None:
        self.service = service
        self.key = key
        self.bodies: list[Body] = []

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(0.2):
            for port in list(self.service.processes):
                while not stop.is_set() and (before := self.record(post(port, self.key))):
                    self.send_slow_request(port, before["token"])

    def record(self, response: Response) -> Body:
        assert response.status in (200, 421, None), f"a request for {self.key} has failed"
        if response.body:
            self.bodies.append(response.body)
        return response.body

    def send_slow_request(self, port: int, token: int) -> None:
        def send_quick_requests() -> None:
            # Two of them, because one could overtake the slow request.
            for _ in range(2):
                time.sleep(0.05)
                later.append(self.record(post(port, self.key)).get("token"))

        later: list[int | None] = []
        began = time.monotonic()
        response = post(port, self.key, DELAY_MS, send_quick_requests)
        is_quick_refusal = response.status == 421 and time.monotonic() - began < DELAY_MS / 1_000
        if not self.record(response) and not is_quick_refusal:
            assert later != [token, token], f"an admitted request for {self.key} got {response}"


def deploy_under_slow_requests(service: Service) -> list[Body]:
    """Replaces every server, and returns all responses."""

    def direct_responses() -> list[Body]:
        return [body for client in clients for body in client.bodies]

    def is_settled() -> bool:
        for future in futures:
            assert not future.done(), future.exception()
        slow = [body for body in direct_responses() if is_slow(body)]
        return bool(printed_by(caller)) and service.has_served_all(slow)

    service.server.set_session(service.group, 60_000)
    service.server.set_keys(service.group, KEYS)
    old_ports = [service.add_server() for _ in range(SERVERS)]
    caller = service.start_caller(KEYS, DELAY_MS)
    clients = [SlowClient(service, key) for key in KEYS]
    stop = threading.Event()
    with ThreadPoolExecutor(len(clients)) as pool:
        futures = [pool.submit(client.run, stop) for client in clients]
        try:
            wait_until(is_settled, interval=0.2)
            for port in old_ports:
                service.add_server()
                wait_until(is_settled, interval=0.2)
                service.stop_server(port)
            wait_until(is_settled, interval=0.2)
        finally:
            stop.set()
    for future in futures:
        future.result()
    # The caller's next response is the last that can have a lower count than a direct response.
    printed = len(printed_by(caller))
    wait_until(lambda: len(printed_by(caller)) > printed)
    caller.stop()
    routed = [body for _, body in responses(caller)]
    assert all(map(is_slow, routed))
    return routed + direct_responses()


def is_slow(body: Body) -> bool:
    # Timers and the wall clock differ slightly.
    return body["finished_ms"] - body["started_ms"] >= 0.9 * DELAY_MS


def split_by_grant(bodies: list[Body], key: str) -> list[list[Body]]:
    """The responses for a key, with a list for each token in ascending order."""
    of_key = sorted((body for body in bodies if body["key"] == key), key=itemgetter("token"))
    return [list(grant) for _, grant in groupby(of_key, itemgetter("token"))]


def check_no_overlap(grants: list[list[Body]]) -> None:
    assert len(grants) > 1, "the key has not moved"
    for old, new in pairwise(grants):
        last = max(old, key=itemgetter("finished_ms"))
        first = min(new, key=itemgetter("started_ms"))
        assert last["finished_ms"] <= first["started_ms"], f"{last} overlaps {first}"


def check_counts(bodies: list[Body]) -> None:
    """A gap is a request that was counted but not answered. A duplicate is a lost update."""
    assert sorted(body["count"] for body in bodies) == list(range(1, len(bodies) + 1))


@for_soak
def test_a_deployment_without_a_database_has_no_failure_or_overlap(
    server: Server, counters: Counters, name: str
) -> None:
    bodies = deploy_under_slow_requests(Service(server, counters, name))
    for key in KEYS:
        grants = split_by_grant(bodies, key)
        check_no_overlap(grants)
        for grant in grants:
            check_counts(grant)


@pytest.mark.timeout(300)
def test_a_deployment_with_postgres_has_no_failure_overlap_or_wrong_count(
    server: Server, counter_tables: Any, counters: Counters, name: str
) -> None:
    service = Service(server, counters, name, DATABASE_URL=counter_tables.url)
    bodies = deploy_under_slow_requests(service)
    for key in KEYS:
        check_no_overlap(split_by_grant(bodies, key))
        check_counts([body for body in bodies if body["key"] == key])
    stored = Counter(dict(counter_tables.execute("select resource, count from counter").fetchall()))
    answered = Counter(f"{name}/{body['key']}" for body in bodies)
    # The caller may have exited during its last request.
    assert answered <= stored and stored.total() <= answered.total() + 1


def test_a_failed_write_fails_the_handler_which_reloads(
    server: Server, counter_tables: Any, counters: Counters, name: str
) -> None:
    server.set_session(name, 60_000)
    server.set_keys(name, ["acme", "bolt"])
    port = Service(server, counters, name, DATABASE_URL=counter_tables.url).add_server()
    assert [wait_for_count(port, key)["count"] for key in ("acme", "bolt")] == [1, 1]

    # The next write fails, and only a reload can find the new count.
    counter_tables.execute("update counter set count = 40 where resource = %s", [f"{name}/acme"])
    assert post(port, "bolt").body["count"] == 2
    counter_tables.execute("alter table counter add constraint no_two check (count <> 2) not valid")
    assert post(port, "acme").status == 500
    wait_until(lambda: "no_two" in json.dumps(server.describe(name).get("health")))
    assert post(port, "bolt").body["count"] == 3
    assert wait_for_count(port, "acme")["count"] == 41
    wait_until(lambda: server.health(name) == (0, 0))

    # All connections close, as when PostgreSQL restarts.
    counter_tables.execute(
        "select pg_terminate_backend(pid, 10000) from pg_stat_activity "
        "where datname = current_database() and pid <> pg_backend_pid()"
    )
    assert wait_for_count(port, "bolt")["count"] == 4

    # The fence rejects a write after a newer owner has registered.
    counter_tables.execute("update baton_fence set token = token + 1000000")
    assert post(port, "bolt").status == 421
    query = "select count from counter where resource = %s"
    assert counter_tables.execute(query, [f"{name}/bolt"]).fetchone() == (4,)
    wait_until(lambda: server.health(name) == (1, 0))
