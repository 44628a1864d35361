"""Readers of the API's cursors and streams. Each fails if it misses or repeats a record."""

import http.client
import json
import random
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import islice
from urllib.parse import quote

from age_groups import Client
from cluster import PATIENCE, Cluster, wait_until
from exhaust import Answer

GROUP = "billing"
GROUP_PATH = f"/v1/groups/{GROUP}"
# The first and the last change that the readers follow add these keys.
FIRST_KEY, LAST_KEY = "first", "last"
SHARDS = 2
# The pause between two reads of a long list, which leaves CPU time for the writers.
LIST_PAUSE_SECONDS = 0.5


def assert_same_records(seen: list[Answer], final: list[Answer]) -> None:
    assert final, "the final read is empty, so it proves nothing"
    missed = [record for record in final if record not in seen]
    extra = [record for record in seen if record not in final]
    assert seen == final, (
        f"got {len(seen)} records, and the final read has {len(final)}; "
        f"first missed: {missed[:1]}; first extra: {extra[:1]}"
    )


class Reader:
    """Reads from random nodes, because a cursor is valid on all of them."""

    def __init__(self, cluster: Cluster, path: str) -> None:
        self.cluster = cluster
        self.path = path
        self.name = path

    def follow(self, done: threading.Event) -> str:
        """Reads until the changes are done, checks the result, and returns a summary."""
        raise NotImplementedError

    def build_url(self, **parameters: object) -> str:
        query = [f"{name}={quote(str(value))}" for name, value in parameters.items()]
        separator = "&" if "?" in self.path else "?"
        return self.path + separator + "&".join(query) if query else self.path

    def read(self, **parameters: object) -> Answer:
        return Client(self.cluster).call("GET", self.build_url(**parameters))


class HistoryReader(Reader):
    def follow(self, done: threading.Event) -> str:
        seen: list[Answer] = []
        since, is_last = 0, False
        while not is_last:
            is_last = done.is_set()
            response = self.read(since=since)
            seen += response["records"]
            since = response["next"]
        final = self.read(until=since - 1)
        assert not final.get("truncated"), "the changes exceed what the history keeps"
        assert_same_records(seen, final["records"])
        return f"{len(seen)} records"


class RoutesReader(Reader):
    """Compares at every opportunity, because a later change can hide one that was missed."""

    def follow(self, done: threading.Event) -> str:
        response = self.read()
        routes = self.apply_response({}, response)
        compared: set[int] = set()

        def compare_next() -> bool:
            nonlocal response, routes
            response = self.read(since=response["revision"], wait_ms=200)
            routes = self.apply_response(routes, response)
            complete = self.read()
            if complete["revision"] != response["revision"]:
                return False
            expected = self.apply_response({}, complete)
            assert routes == expected, f"got {routes}, and a complete read has {expected}"
            compared.add(complete["revision"])
            return True

        while not done.is_set():
            compare_next()
        wait_until("the routes reach the last revision", compare_next)
        assert routes, "the final read is empty, so it proves nothing"
        return f"equal at {len(compared)} revisions"

    @staticmethod
    def apply_response(earlier: dict[str, Answer], response: Answer) -> dict[str, Answer]:
        routes = {} if response["complete"] else dict(earlier)
        for key in response["removed"]:
            routes.pop(key, None)
        for route in response["routes"]:
            name = route.get("key", str(route["partition"]))
            routes[name] = route
            # A complete list leaves out the partitions of a topic that have no owner.
            if "key" not in route and route["member_id"] is None:
                del routes[name]
        return routes


class PageReader(Reader):
    """Every pass has the `stable` names. The last has exactly those and the `added` ones."""

    def __init__(
        self, cluster: Cluster, path: str, field: str, stable: list[str], added: list[str]
    ) -> None:
        super().__init__(cluster, path)
        self.field = field
        self.stable = stable
        self.final = sorted(stable + added)

    def follow(self, done: threading.Event) -> str:
        passes = 0
        while not done.wait(LIST_PAUSE_SECONDS):
            self.read_names()
            passes += 1
        assert passes, "the changes ended before the first pass"
        # The lists of groups and topics come from a replica, which can lag.
        wait_until("the list shows every change", lambda: self.read_names() == self.final)
        return f"{passes} passes"

    def read_names(self) -> list[str]:
        pages = [self.read()]
        while following := pages[-1]["next"]:
            pages.append(self.read(page=following))
        assert len(pages) > 1, "the list fits on one page, so it needs no cursor"
        names = [item[self.field] for page in pages for item in page["items"]]
        assert names == sorted(set(names)), "names are repeated or out of order"
        missed = sorted(set(self.stable) - set(names))
        assert not missed, f"missed {len(missed)} names, such as {missed[0]}"
        return names


class BackupReader(Reader):
    """Every backup is complete, and has the `stable` names as both topics and groups."""

    def __init__(self, cluster: Cluster, stable: list[str]) -> None:
        super().__init__(cluster, "/v1/backup?count=true")
        self.stable = set(stable)

    def follow(self, done: threading.Event) -> str:
        passes = 0
        while not done.wait(LIST_PAUSE_SECONDS):
            topics = {record.get("topic") for record in self.read_records()}
            shards = [self.read_records(shard=shard) for shard in range(SHARDS)]
            groups = {record.get("group") for records in shards for record in records}
            assert self.stable <= topics, f"missed {len(self.stable - topics)} topics"
            assert self.stable <= groups, f"missed {len(self.stable - groups)} groups"
            passes += 1
        assert passes, "the changes ended before the first pass"
        return f"{passes} passes"

    def read_records(self, **parameters: object) -> list[Answer]:
        lines: list[str] = []

        def is_answered() -> bool:
            node = random.choice(self.cluster.nodes)
            lines[:] = node.call(self.build_url(**parameters), timeout=60).splitlines()
            return bool(lines) and not json.loads(lines[0]).get("retriable")

        wait_until("a node sends a backup", is_answered)
        *records, end = lines
        assert json.loads(end) == {"count": len(records)}, f"{end} ends {len(records)} records"
        assert len(set(records)) == len(records), "records are repeated"
        return [content for line in records for content in json.loads(line).values()]


class EventReader(Reader):
    """Reconnects after every few events, with either `Last-Event-ID` or `since`."""

    def __init__(self, cluster: Cluster, path: str, uses_header: bool) -> None:
        super().__init__(cluster, path)
        self.name = f"{path} with {'Last-Event-ID' if uses_header else 'since'}"
        self.uses_header = uses_header
        self.last_id: str | None = None
        # A stream without an id starts now, so it must be open before the first change.
        self.stream = self.open_stream()

    def follow(self, done: threading.Event) -> str:
        seen: list[Answer] = []
        streams = 1
        while not self.read_some_events(seen):
            self.stream = self.open_stream()
            streams += 1
        history = Client(self.cluster).call("GET", f"{GROUP_PATH}/history")["records"]
        assert_same_records(self.select_followed(seen), self.select_followed(history))
        return f"{len(seen)} records in {streams} streams"

    def open_stream(self) -> http.client.HTTPResponse:
        url, headers = self.path, {"connection": "close"}
        if self.last_id and self.uses_header:
            headers["last-event-id"] = self.last_id
        elif self.last_id:
            url = self.build_url(since=self.last_id)
        node = random.choice(self.cluster.nodes)
        connection = http.client.HTTPConnection(node.http, timeout=PATIENCE)
        connection.request("GET", url, headers=headers)
        response = connection.getresponse()
        assert response.status == 200, f"GET {url}: {response.read()!r}"
        return response

    def read_some_events(self, seen: list[Answer]) -> bool:
        """Adds the group's records to `seen`, and returns whether the last change has arrived."""
        with closing(self.stream):
            for event in islice(self.parse_events(self.stream), random.randrange(1, 25)):
                self.last_id = event["id"]
                assert event.get("event") != "reset", "the stream was reset"
                if event.get("event") != "change":
                    continue
                change = json.loads(event["data"])
                if change["group"] == GROUP:
                    seen.append(change["record"])
                    if change["record"].get("keys") == [LAST_KEY]:
                        return True
        return False

    @staticmethod
    def parse_events(lines: Iterable[bytes]) -> Iterator[dict[str, str]]:
        event: dict[str, str] = {}
        began = time.monotonic()
        for line in lines:
            # Keep-alive comments prevent the socket's own timeout.
            assert time.monotonic() - began < PATIENCE, "the last change does not arrive"
            field, _, value = line.decode().rstrip("\n").partition(":")
            if field:
                event[field] = value.strip()
            elif "id" in event:
                yield event
                event = {}

    @staticmethod
    def select_followed(records: list[Answer]) -> list[Answer]:
        keys = [record.get("keys") for record in records]
        assert [FIRST_KEY] in keys and [LAST_KEY] in keys, "the first or last change is missing"
        return records[keys.index([FIRST_KEY]) : keys.index([LAST_KEY]) + 1]
