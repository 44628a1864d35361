"""Decodes group requests and their responses for the traces."""

import io
import struct
from dataclasses import dataclass
from functools import lru_cache

import wire

METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 3, 8, 9, 10
COORDINATOR_LOAD_IN_PROGRESS, NOT_COORDINATOR, UNSTABLE_OFFSET_COMMIT = 14, 16, 88
HEARTBEATS = {12, 68, 88}
# The others are JoinGroup, LeaveGroup and SyncGroup.
DECODED = HEARTBEATS | {11, 13, 14}
TRACED = DECODED | {METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR}
# The fields of a heartbeat response that tell a member what to do.
ORDERS = ("ErrorCode", "Assignment", "ActiveTasks")
SHOWN = {
    *ORDERS,
    "ErrorMessage",
    "GenerationId",
    "MemberEpoch",
    "HeartbeatIntervalMs",
    "TopicPartitions",
    "Partitions",
    "Groups",
    "Topics",
    "PartitionIndex",
    "CommittedOffset",
}


@dataclass(frozen=True)
class Header:
    key: int
    version: int
    client_id: str


def split_request(frame: bytes) -> tuple[Header, bytes]:
    key, version, length = struct.unpack_from(">hh4xh", frame)
    end = 10 + max(length, 0)
    return Header(key, version, frame[10:end].decode()), frame[end:]


class Decoder:
    def __init__(self, jar: str) -> None:
        self.messages = wire.load(jar)
        self._schemas = {(m["apiKey"], m["type"]): m for m in self.messages.values()}
        # Most heartbeats repeat the previous one.
        self.decode = lru_cache(maxsize=4096)(self._decode)

    def _decode(self, header: Header, direction: str, body: bytes) -> tuple[str, wire.Message]:
        """Returns the name and the fields of a `request` or `response`."""
        schema = self._schemas[header.key, direction]
        if header.key not in DECODED and header.key != OFFSET_FETCH:
            return schema["name"], {}
        codec, source = wire.Codec(schema, header.version), io.BytesIO(body)
        codec.skip_tags(source)
        return schema["name"], codec.read_struct(schema, source)

    def encode_response(self, header: Header, fields: wire.Message) -> bytes:
        """Returns what follows the correlation id."""
        schema = self._schemas[header.key, "response"]
        codec = wire.Codec(schema, header.version)
        return (b"\0" if codec.flexible else b"") + codec.write_struct(schema, fields)


def groups_in(offset_fetch: wire.Message) -> list[wire.Message]:
    """The groups of an OffsetFetch request or response. Up to version 7, it has only one."""
    groups: list[wire.Message] = offset_fetch.get("Groups", [offset_fetch])
    return groups


def partitions_in(group: wire.Message) -> list[wire.Message]:
    return [partition for topic in group["Topics"] for partition in topic["Partitions"]]


def summarize(value: object) -> str:
    if isinstance(value, dict):
        shown = {k: v for k, v in value.items() if k in SHOWN and not isinstance(v, bytes | None)}
        return " ".join(f"{name}={summarize(field)}" for name, field in shown.items())
    if isinstance(value, list):
        return f"[{' '.join(map(summarize, value))}]"
    return str(value)
