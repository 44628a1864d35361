"""The hashes with which Kafka's producers choose the partition of a key."""

import struct
import zlib
from collections.abc import Callable
from typing import Literal

_M = 0x5BD1_E995
_WORD = 0xFFFF_FFFF


def murmur2(data: bytes) -> int:
    """As Java's producer: with Kafka's seed, and without the sign bit."""
    whole = len(data) & ~3
    value = 0x9747_B28C ^ len(data)
    for (word,) in struct.iter_unpack("<I", data[:whole]):
        word = word * _M & _WORD
        value = (value * _M ^ (word ^ word >> 24) * _M) & _WORD
    if tail := data[whole:]:
        value = (value ^ int.from_bytes(tail, "little")) * _M & _WORD
    value = (value ^ value >> 13) * _M & _WORD
    return (value ^ value >> 15) & 0x7FFF_FFFF


HASHES: dict[str, Callable[[bytes], int]] = {"murmur2": murmur2, "crc32": zlib.crc32}


def partition_of(key: str, partitions: int, hash: Literal["murmur2", "crc32"] = "murmur2") -> int:
    """The partition to which a `Router` sends the key, in a topic with this many partitions."""
    return HASHES[hash](key.encode()) % partitions
