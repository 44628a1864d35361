"""A member's newest assignment. A response has all of it, or only the new grants."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from ._machine import Granted, Json, Partition


class Key(NamedTuple):
    """What a grant says about its key. A partition of a topic has neither."""

    name: str | None = None
    value: str | None = None


class Assignment:
    def __init__(self) -> None:
        self.tokens: dict[Partition, int] = {}
        # A response did not fit `tokens`, so the member asks for the whole assignment.
        self.is_in_doubt = False
        # The token, name and value of each key. A response omits the values that the member has.
        self._keys: dict[Partition, tuple[int, str | None, str | None]] = {}
        # The values of the keys to prepare, by partition and preparation id.
        self._upcoming_values: dict[tuple[Partition, int], str] = {}

    def key_of(self, granted: Granted) -> Key:
        token, name, value = self._keys.get(granted[0], (None, None, None))
        return Key(name, value) if token == granted[1] else Key()

    def adds_up(self, response: Json) -> bool:
        """Whether a difference leads to an assignment of the size that the coordinator states."""
        if response.get("granted") is None:
            return False
        replaced = sum(partition in self.tokens for partition in _named(response))
        count = len(self.tokens) - replaced + len(_grants(response))
        return response.get("assignment_count") == count

    def unlisted(self, response: Json, owned: Iterable[Partition]) -> list[Partition]:
        """Those of `owned` that are neither in the assignment of a newer response nor revoked."""
        named = _named(response)
        # A difference does not repeat the partitions that stay.
        staying = {} if is_whole(response) else self.tokens
        return [p for p in owned if p not in named and p not in staying]

    def take(self, response: Json) -> set[Partition]:
        """Stores a newer assignment, and fills in the values that the response omits. Returns the
        partitions that may have changed."""
        self._complete_keys(response)
        self._complete_upcoming(response)
        changed = _named(response)
        if is_whole(response):
            changed.update(self.tokens)
            self.tokens, self.is_in_doubt = {}, False
        else:
            for partition in changed:
                self.tokens.pop(partition, None)
        self.tokens.update(_grants(response))
        return changed

    def _complete_keys(self, response: Json) -> None:
        if is_whole(response):
            known, self._keys = self._keys, {}
        else:
            # A difference has the values of all its grants.
            known = {}
            for partition in withdrawn(response):
                self._keys.pop(partition, None)
        for topic in granted_topics(response):
            for item in topic["partitions"]:
                partition = topic["topic"], item["partition"]
                if (old := known.get(partition)) and old[0] == item["token"]:
                    item["value"] = item.get("value") or old[2]
                name, value = item.get("key"), item.get("value") or None
                if name is not None or value is not None:
                    self._keys[partition] = item["token"], name, value

    def _complete_upcoming(self, response: Json) -> None:
        known, self._upcoming_values = self._upcoming_values, {}
        for topic in response.get("upcoming", ()):
            for item in topic["partitions"]:
                preparation = (topic["topic"], item["partition"]), item["id"]
                if value := item.get("value") or known.get(preparation):
                    item["value"] = self._upcoming_values[preparation] = value


def is_whole(response: Json) -> bool:
    return response.get("assignment") is not None


def granted_topics(response: Json) -> list[Json]:
    """The whole assignment of a response, or its new grants."""
    return response.get("assignment" if is_whole(response) else "granted") or []


def withdrawn(response: Json) -> list[Partition]:
    """The partitions that a response revokes or takes."""
    return partitions_of([*response["pending_revocation"], *response["taken"]])


def partitions_of(topics: Iterable[Json]) -> list[Partition]:
    return [(topic["topic"], number) for topic in topics for number in topic["partitions"]]


def by_topic(partitions: Iterable[Partition]) -> list[Json]:
    """The inverse of `partitions_of`, in order."""
    topics: dict[str, list[int]] = {}
    for topic, number in sorted(partitions):
        topics.setdefault(topic, []).append(number)
    return [{"topic": topic, "partitions": numbers} for topic, numbers in topics.items()]


def _grants(response: Json) -> list[Granted]:
    return [
        ((topic["topic"], item["partition"]), item["token"])
        for topic in granted_topics(response)
        for item in topic["partitions"]
    ]


def _named(response: Json) -> set[Partition]:
    return {partition for partition, _ in _grants(response)}.union(withdrawn(response))
