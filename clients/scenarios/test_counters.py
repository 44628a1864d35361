"""The example `counters` of each library: a service with state in memory behind the router."""

import json
import threading
import time
import urllib.request
from collections import Counter
from urllib.parse import urlencode

import pytest

from testkit import reserve_port, wait_until

KEYS = ["acme", "a/b c", "100%+&=", "..", "__proto__", "🦀"]
SERVERS = 2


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
            served = [found for port in self.ports.copy() if (found := post(port, key))]
            self.rounds.append((sizes, served))
            time.sleep(0.005)


def post(port, key):
    url = f"http://127.0.0.1:{port}/count?{urlencode({'key': key})}"
    try:
        with urllib.request.urlopen(url, b"", timeout=10) as response:
            return json.load(response)
    except Exception:  # 421, or the server has exited.
        return None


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
    def serve():
        ports.append(reserve_port())
        return counters("serve", str(ports[-1]))

    def is_settled():
        """Every server has keys, and both callers have been served under the current tokens."""
        for caller in callers:
            assert caller.process.poll() is None, caller.log
        keys = (server.call("GET", f"/v1/groups/{name}/keys") or {"items": []})["items"]
        current = {(key["key"], key["token"]) for key in keys}
        return {key["address"] for key in keys} == {f"127.0.0.1:{p}" for p in ports} and all(
            current <= {(body["key"], body["token"]) for _, body in responses(caller)}
            for caller in callers
        )

    server.set_session(name, 60_000)
    server.set_keys(name, KEYS)
    ports, callers = [], []
    servers = [serve() for _ in range(SERVERS)]
    wait_until(is_settled)
    callers += (counters("call", *keys) for keys in (KEYS, KEYS[::-1]))
    observer = Observer(callers, ports)
    observer.start()
    try:
        wait_until(is_settled)
        for old in servers.copy():
            old.stop()
            del ports[0]
            wait_until(is_settled)
            servers.append(serve())
            wait_until(is_settled)
    finally:
        observer.is_stopped = True
        observer.join()
    for process in callers + servers[SERVERS:]:
        process.stop()

    outputs = [responses(caller) for caller in callers]
    check_tokens(outputs, observer.rounds)
    bodies = [body for output in outputs for _, body in output]
    bodies += (body for _, served in observer.rounds for body in served)
    counts = {(body["key"], body["token"], body["count"]) for body in bodies}
    assert len(counts) == len(bodies), "two requests got the same count"
    assert all(len({token for k, token, _ in counts if k == key}) > 1 for key in KEYS)
