"""Decodes group requests and their responses for the traces."""

import io
import struct
from dataclasses import dataclass
from functools import lru_cache

import wire

METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 3, 8, 9, 10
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
        self._schemas = {(m["apiKey"], m["type"]): m for m in wire.load(jar).values()}
        # Most heartbeats repeat the previous one.
        self.decode = lru_cache(maxsize=4096)(self._decode)

    def _decode(self, header: Header, direction: str, body: bytes) -> tuple[str, wire.Message]:
        """Returns the name and the fields of a `request` or `response`."""
        schema = self._schemas[header.key, direction]
        if header.key not in DECODED:
            return schema["name"], {}
        codec, source = wire.Codec(schema, header.version), io.BytesIO(body)
        codec.skip_tags(source)
        return schema["name"], codec.read_struct(schema, source)


def summarize(value: object) -> str:
    if isinstance(value, dict):
        shown = {k: v for k, v in value.items() if k in SHOWN and not isinstance(v, bytes | None)}
        return " ".join(f"{name}={summarize(field)}" for name, field in shown.items())
    if isinstance(value, list):
        return f"[{' '.join(map(summarize, value))}]"
    return str(value)
