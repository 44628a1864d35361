"""The values of keys. A response omits those that the member already has."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._machine import Granted, Json


class Values:
    """The values in the newest assignment, by partition and by token or preparation id."""

    def __init__(self) -> None:
        self._known: dict[Granted, str] = {}

    def complete(self, response: Json) -> None:
        """Fills in the values that a newer assignment omits, and forgets the others."""
        known, self._known = self._known, {}
        for field, number in (("assignment", "token"), ("upcoming", "id")):
            for topic in response.get(field, ()):
                for item in topic["partitions"]:
                    name = (topic["topic"], item["partition"]), item[number]
                    if value := item.get("value") or known.get(name):
                        item["value"] = self._known[name] = value

    def get(self, granted: Granted) -> str | None:
        return self._known.get(granted)
