"""A worker chooses a cluster only if at least half of its addresses name it, and none another."""

import json
import random
import re
import select
import socket
import time
from contextlib import ExitStack, suppress

import pytest

from ingress import CLUSTER
from libraries import CLIENTS, IS_SOAK
from testkit import wait_until

IDS = {"a": "a" * 32, "b": "b" * 32}
LINES = (CLIENTS / "vectors" / "cluster-choice.jsonl").read_text().splitlines()
VERDICTS = {tuple(sorted(v["answers"])): v["verdict"] for v in map(json.loads, LINES)}
# What lets a worker choose, in the order of arrival. A pending address never answers.
SUFFICIENT = {
    2: ["failed", "a"],
    3: ["a", "a", "pending"],
    4: ["unnamed", "a", "failed", "a"],
    5: ["a", "failed", "a", "a", "pending"],
}


class Addresses(ExitStack):
    """Addresses that the test's own thread serves, so it controls the order of their answers."""

    def __init__(self, count):
        super().__init__()
        self.listeners = [
            self.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)
        ]
        self.names = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in self.listeners]
        self.settings = {"BATON_SERVERS": ",".join(self.names), "BATON_TOKEN": "secret"}
        # The connection on which each listener has a survey to answer.
        self.asked = {}
        # The head of the first request that is not a survey.
        self.request = None

    def is_surveyed(self):
        """Waits until all addresses are asked for their cluster, or one gets another request."""
        while len(self.asked) < len(self.listeners) and self.request is None:
            ready = select.select([*self.listeners, *self.asked.values()], [], [])[0][0]
            if ready in self.listeners:
                self._accept(ready)
            else:
                # The worker has closed it, so that survey is over.
                self.asked = {key: c for key, c in self.asked.items() if c is not ready}
        return self.request is None

    def answer(self, arrivals, is_last_slow=False):
        """Gives one survey these pairs of an index and an answer. Returns whether it has chosen."""
        assert self.is_surveyed(), self.request
        asked, self.asked = self.asked, {}
        for number, (index, answer) in enumerate(arrivals, 1):
            time.sleep(0.1 if is_last_slow and number == len(arrivals) else 0.01)
            if answer != "pending":
                with asked[self.listeners[index]] as connection, suppress(OSError):
                    connection.sendall(response(answer))
        return not self.is_surveyed()

    def _accept(self, listener):
        connection, head = self.enter_context(listener.accept()[0]), ""
        with suppress(ConnectionError):
            while "\r\n\r\n" not in head and (part := connection.recv(65_536)):
                head += part.decode().lower()
        if head.startswith("get /healthz "):
            assert "secret" not in head
            self.asked[listener] = connection
        elif head:
            self.request = head


def response(answer):
    if answer == "failed":
        return b""
    # Only the header counts, not the status.
    head = f"503 Unavailable\r\n{CLUSTER}: {IDS[answer]}" if answer in IDS else "200 OK"
    return f"HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{{}}".encode()


def refusals(count, shuffler):
    """Each set of answers that is refused, in a random order in which no grace period begins.

    Outside the soak, one stands for all that differ only in how addresses name no cluster.
    """
    found = {}
    for answers, verdict in shuffler.sample(list(VERDICTS.items()), len(VERDICTS)):
        if len(answers) == count and verdict == "refuse" and "pending" not in answers:
            found[answers if IS_SOAK else (answers.count("a"), answers.count("b"))] = list(answers)
    for answers in found.values():
        if answers == ["a", "b"]:
            continue  # Either order is that of a slow dissenter.
        shuffler.shuffle(answers)
        while begins_grace(answers):
            shuffler.shuffle(answers)
        yield list(zip(shuffler.sample(range(count), count), answers, strict=True))


def begins_grace(answers):
    """Whether half of the addresses name a cluster before one names another."""
    named = [answer for answer in answers if answer in IDS]
    half = (len(answers) + 1) // 2
    return len(named) >= half and len(set(named[:half])) == 1


def test_one_address_needs_no_survey(worker):
    with Addresses(1) as addresses:
        worker("monthly", **addresses.settings)
        assert not addresses.is_surveyed() and "/heartbeat" in addresses.request


@pytest.mark.parametrize("count", SUFFICIENT)
def test_a_worker_sends_nothing_until_its_addresses_agree(worker, count):
    slow_dissenter = list(enumerate(["a"] * (count - 1) + ["b"]))
    with ExitStack() as stack:
        # A busy machine can delay the dissenter beyond the grace period, but not every time.
        for _ in range(4):
            addresses = stack.enter_context(Addresses(count))
            process = worker("monthly", **addresses.settings)
            if not addresses.answer(slow_dissenter, is_last_slow=True):
                break
            process.kill()
        assert addresses.request is None, "the worker does not wait for a slow dissenter"

        for arrivals in refusals(count, random.Random(count)):
            assert not addresses.answer(arrivals), arrivals

        # Earlier surveys have left no trace.
        wait_until(lambda: addresses.answer(list(enumerate(SUFFICIENT[count]))))
        assert "/heartbeat" in addresses.request
        assert f"{CLUSTER}: {IDS['a']}" in addresses.request


def test_a_worker_logs_what_each_address_has_named_and_can_stop(worker):
    with Addresses(4) as addresses:
        process = worker("monthly", **addresses.settings)
        w, x, y, z = map(re.escape, addresses.names)
        text = (
            rf"cannot choose a cluster: {w} names cluster {IDS['a']}; {x} names no cluster; "
            rf"{y} does not respond \(.+\); {z} names cluster {IDS['b']}\. At least half of the "
            "addresses must name one cluster, and none another: correct the addresses, or set "
            "BATON_CLUSTER"
        )
        arrivals = [(1, "unnamed"), (2, "failed"), (3, "b"), (0, "a")]
        wait_until(lambda: addresses.answer(arrivals) or re.search(text, process.log))
        assert addresses.request is None
    process.stop()
