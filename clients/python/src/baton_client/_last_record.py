"""The record before a stored offset, by which the Kafka adapters recognize a re-created topic.

It is stored as the offset's metadata. The Node.js library uses the same format.
"""

import re
from typing import NamedTuple

from ._guard import CommittedOffset

_FORMAT = re.compile(r"kafka-record offset=([0-9]{1,19}) timestamp=([0-9]{1,19})")


class LastRecord(NamedTuple):
    """The last record of a partition that was handled."""

    offset: int
    timestamp: int

    @classmethod
    def parse(cls, stored: CommittedOffset) -> LastRecord | None:
        """None if the metadata is another program's, or was copied from another offset."""
        match = _FORMAT.fullmatch(stored.metadata)
        if match is None or int(match[1]) + 1 != stored.offset:
            return None
        return cls(int(match[1]), int(match[2]))

    def to_commit(self) -> CommittedOffset:
        metadata = f"kafka-record offset={self.offset} timestamp={self.timestamp}"
        return CommittedOffset(self.offset + 1, metadata)
