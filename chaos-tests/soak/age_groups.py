"""The groups that age a cluster, and what the cluster must remember about them."""

import http.client
import json
import random
import secrets
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from cluster import PATIENCE, Cluster, wait_until
from exhaust import Answer

THREADS = 6
COMMITTED_KEYS = 20
LONG_SESSION_MS, SHORT_SESSION_MS = 1_800_000, 3_000
SESSION_LOST = ("UNKNOWN_MEMBER", "FENCED_MEMBER_EPOCH", "FENCED_REMOVED", "FENCED_INCARNATION")


def for_each[T](items: Iterable[T], action: Callable[[T], object]) -> None:
    pool = ThreadPoolExecutor(THREADS)
    try:
        list(pool.map(action, items))
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


class Client(threading.local):
    """Keeps one connection per thread, and moves to another node after a failure."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.connection: http.client.HTTPConnection | None = None

    def call(
        self, method: str, path: str, body: object = None, allowed: tuple[str, ...] = ()
    ) -> Answer:
        """Retries until the response is final. An error fails unless its code is allowed."""
        answer: Answer = {}

        def is_final() -> bool:
            nonlocal answer
            try:
                answer = self._send(method, path, body)
            except (OSError, http.client.HTTPException) as error:
                answer = {"retriable": True, "detail": repr(error)}
            if answer.get("retriable") and self.connection:
                self.connection.close()
                self.connection = None
            return not answer.get("retriable")

        try:
            wait_until(f"{method} {path}", is_final)
        except AssertionError as error:
            raise AssertionError(f"{error}; last response: {answer}") from None
        assert answer.get("code") in (None, *allowed), f"{method} {path}: {answer}"
        return answer

    def list_items(self, path: str) -> list[Answer]:
        pages = [self.call("GET", path)]
        while following := pages[-1]["next"]:
            pages.append(self.call("GET", f"{path}?page={following}"))
        return [item for page in pages for item in page["items"]]

    def _send(self, method: str, path: str, body: object) -> Answer:
        if self.connection is None:
            running = [node for node in self.cluster.nodes if node.process]
            assert running, "no node is running"
            self.connection = http.client.HTTPConnection(random.choice(running).http, timeout=60)
        content = None if body is None else json.dumps(body).encode()
        self.connection.request(method, path, content, {"content-type": "application/json"})
        return dict(json.loads(self.connection.getresponse().read() or "{}"))


class Record(NamedTuple):
    """A history record. `lists` is a hash of its moves and keys, or None if it has none."""

    revision: int
    at_ms: int
    kind: str
    member: str | None
    cause: str
    lists: int | None
    incomplete: bool

    @staticmethod
    def parse(record: Answer) -> Record:
        lists = [record.get(name) or [] for name in ("moved", "planned", "keys")]
        digest = hash(json.dumps(lists)) if any(lists) else None
        head = [record[name] for name in ("revision", "at_ms", "kind", "member_id", "cause")]
        return Record._make([*head, digest, record.get("incomplete", False)])


class History(NamedTuple):
    records: list[Record]
    truncated: bool


def create_keys(count: int) -> list[str]:
    return [f"tenant-{secrets.token_hex(14)}" for _ in range(count)]


class Group:
    """A group with one worker at a time, which sends heartbeats only until it owns all keys.

    With a long session, the worker stays until the next deployment. With a short one, it expires.
    """

    def __init__(self, client: Client, name: str, keys: int, deployments: int) -> None:
        self.client, self.name = client, name
        self.monthly_deployments = deployments
        self.session_ms = LONG_SESSION_MS
        # The first key is never removed.
        self.keys = create_keys(keys)
        self.offsets: dict[str, int] = {}
        # The member ids of all workers, oldest first.
        self.members: list[str] = []
        self._first_record: tuple[int, str] | None = None
        self._deployments = 0
        self._leave_path: str | None = None

    def call(
        self, method: str, path: str, body: object = None, allowed: tuple[str, ...] = ()
    ) -> Answer:
        return self.client.call(method, f"/v1/groups/{self.name}{path}", body, allowed)

    def create(self) -> None:
        self.call("PUT", "/keys", {"keys": self.keys})
        first = self.read_history().records[0]
        self._first_record = first.revision, first.kind
        session = {"consumer.session.timeout.ms": self.session_ms}
        self.call("PATCH", "/config", session | {"consumer.assignment.interval.ms": 0})
        self.deploy()

    def delete(self) -> None:
        self._stop_worker()
        self.call("DELETE", "?keys=true", allowed=("UNKNOWN_GROUP",))

    def rotate_keys(self) -> None:
        """Replaces 2 % of the keys."""
        self._stop_worker()
        removed = set(random.sample(self.keys[1:], max(1, len(self.keys) // 50)))
        added = create_keys(len(removed))
        self.call("PATCH", "/keys", {"remove": list(removed), "add": [{"key": k} for k in added]})
        self.keys = [key for key in self.keys if key not in removed] + added
        self.offsets = {key: offset for key, offset in self.offsets.items() if key not in removed}

    def deploy(self) -> None:
        """Replaces the worker. Every seventh worker crashes and restarts under its member id."""
        self._deployments += 1
        has_crashed = self._deployments % 7 == 0
        if not has_crashed:
            self._stop_worker()
            self.members.append(f"billing-6d4cf56db6-{secrets.token_hex(6)}")
        keys = random.sample(self.keys, min(COMMITTED_KEYS, len(self.keys)))
        if not self._run_worker(keys, has_crashed):
            wait_until(f"a worker of {self.name} commits", lambda: self._run_worker(keys, True))
        self.offsets |= dict.fromkeys(keys, self._deployments)

    def _stop_worker(self) -> None:
        if self._leave_path:
            self.call("DELETE", self._leave_path, allowed=SESSION_LOST)
        self._leave_path = None

    def _run_worker(self, keys: list[str], predecessor_dead: bool) -> bool:
        """Joins, takes all keys and commits the given ones. False if the session expires first."""
        member, incarnation = self.members[-1], secrets.token_hex(16)
        beat: Answer = {"member_epoch": 0, "keys": True, "predecessor_dead": predecessor_dead}
        owned: list[Answer] = []
        began = time.monotonic()
        while len(owned) < len(self.keys):
            assert time.monotonic() - began < PATIENCE, f"a worker of {self.name} lacks keys"
            beat["incarnation"] = incarnation
            answer = self.call("POST", f"/members/{member}/heartbeat", beat, SESSION_LOST)
            if "code" in answer:
                return False
            beat = {name: answer[name] for name in ("member_epoch", "assignment_revision")}
            beat["wait_ms"] = 1_000
            owned = [p for topic in answer["assignment"] or [] for p in topic["partitions"]]
        query = f"incarnation={incarnation}&assignment_revision={beat['assignment_revision']}"
        self._leave_path = f"/members/{member}?{query}"
        tokens = {p["key"]: p["token"] for p in owned}
        offsets = [{"key": key, "token": tokens[key], "offset": self._deployments} for key in keys]
        body = {"member_id": member, "incarnation": incarnation, "commit_seq": 1}
        answer = self.call("PUT", "/offsets", body | {"offsets": offsets}, SESSION_LOST)
        return "code" not in answer and not any(result["code"] for result in answer["results"])

    def read_history(self, query: str = "") -> History:
        answer = self.call("GET", f"/history{query}")
        return History(list(map(Record.parse, answer["records"])), answer.get("truncated", False))

    def has_first_record(self, history: History) -> bool:
        return any((r.revision, r.kind) == self._first_record for r in history.records[:1])

    def read_keys(self) -> list[str]:
        return [item["key"] for item in self.client.list_items(f"/v1/groups/{self.name}/keys")]

    def read_offsets(self) -> dict[str, int]:
        return {each["key"]: each["offset"] for each in self.call("GET", "/offsets")["offsets"]}


def pass_month(groups: list[Group]) -> None:
    """The groups take turns, so that their records are interleaved on disk."""
    for_each(groups, Group.rotate_keys)
    for turn in range(max(group.monthly_deployments for group in groups)):
        for_each([group for group in groups if turn < group.monthly_deployments], Group.deploy)
