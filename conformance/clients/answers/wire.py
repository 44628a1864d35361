"""Kafka's wire format, driven by the message descriptions in the kafka-clients jar."""

import io
import json
import re
import socket
import struct
import zipfile
from typing import Any

Message = dict[str, Any]
SIZES = {"int8": 1, "int16": 2, "int32": 4, "int64": 8, "uint16": 2, "bool": 1, "uuid": 16}


def load(jar: str) -> dict[str, Message]:
    """The descriptions of all messages by name, with shared structs filled in."""
    found = {}
    with zipfile.ZipFile(jar) as archive:
        for name in archive.namelist():
            if re.fullmatch(r"common/message/\w+(Request|Response)\.json", name):
                message = json.loads(re.sub(r"(?m)^\s*//.*$", "", archive.read(name).decode()))
                structs = {s["name"]: s for s in message.get("commonStructs", [])}
                for parent in [message, *structs.values()]:
                    _fill_in(parent, structs)
                found[message["name"]] = message
    return found


def _fill_in(parent: Message, structs: dict[str, Message]) -> None:
    for field in parent.setdefault("fields", []):
        if "fields" in field:
            _fill_in(field, structs)
        elif shared := structs.get(field["type"].removeprefix("[]")):
            field["fields"] = shared["fields"]


def versions(text: str | None) -> range:
    """Reads `3`, `3-5` or `3+`."""
    if text in (None, "none"):
        return range(0)
    first, _, last = str(text).replace("+", "-99").partition("-")
    return range(int(first), int(last or first) + 1)


def fields(parent: Message, version: int) -> list[Message]:
    """The fields of a version, without tagged ones."""
    return [f for f in parent["fields"] if version in versions(f["versions"]) and "tag" not in f]


class Codec:
    """Reads and writes one version of a message."""

    def __init__(self, message: Message, version: int) -> None:
        self.version = version
        self.flexible = version in versions(message["flexibleVersions"])

    def default(self, field: Message) -> Any:
        given = field.get("default")
        if field["type"] in SIZES:
            return given in ("true", True) if field["type"] == "bool" else int(str(given or 0), 0)
        if given == "null" and self.version in versions(field.get("nullableVersions")):
            return None
        if field["type"][0].isupper():
            return {}
        return {"string": "", "bytes": b""}.get(field["type"], [])

    def write_struct(self, parent: Message, values: Message) -> bytes:
        out = b""
        for field in fields(parent, self.version):
            out += self._write(field, field["type"], values.get(field["name"], self.default(field)))
        return out + (b"\0" if self.flexible else b"")

    def _write(self, field: Message, kind: str, value: Any) -> bytes:
        if kind in SIZES:
            return int(value).to_bytes(SIZES[kind], "big", signed=value < 0)
        if kind[0].isupper():
            if kind == field["type"] and "nullableVersions" in field:
                return b"\xff" if value is None else b"\1" + self.write_struct(field, value)
            return self.write_struct(field, value)
        content = value.encode() if isinstance(value, str) else value
        length = -1 if value is None else len(content)
        if kind.startswith("[]"):
            content = b"".join(self._write(field, kind[2:], item) for item in value or [])
        if not self.flexible:
            return struct.pack(">h" if kind == "string" else ">i", length) + (content or b"")
        prefix, rest = b"", length + 1
        while rest > 127:
            prefix, rest = prefix + bytes([rest & 127 | 128]), rest >> 7
        return prefix + bytes([rest]) + (content or b"")

    def read_struct(self, parent: Message, source: io.BytesIO) -> Message:
        values = {f["name"]: self._read(f, f["type"], source) for f in fields(parent, self.version)}
        self.skip_tags(source)
        return values

    def skip_tags(self, source: io.BytesIO) -> None:
        for _ in range(_varint(source) if self.flexible else 0):
            _varint(source)
            source.read(_varint(source))

    def _read(self, field: Message, kind: str, source: io.BytesIO) -> Any:
        if kind in SIZES:
            return int.from_bytes(source.read(SIZES[kind]), "big", signed=kind != "uuid")
        if kind[0].isupper():
            is_nullable = kind == field["type"] and "nullableVersions" in field
            is_null = is_nullable and source.read(1) == b"\xff"
            return None if is_null else self.read_struct(field, source)
        if self.flexible:
            length = _varint(source) - 1
        else:
            length = self._read(field, "int16" if kind == "string" else "int32", source)
        if length < 0:
            return None
        if kind.startswith("[]"):
            return [self._read(field, kind[2:], source) for _ in range(length)]
        return source.read(length).decode() if kind == "string" else source.read(length)


def _varint(source: io.BytesIO) -> int:
    byte = source.read(1)[0]
    return byte if byte < 128 else byte & 127 | _varint(source) << 7


def call(
    connection: socket.socket, messages: dict[str, Message], api: str, version: int, body: Message
) -> Message:
    """Sends a request. Raises `OSError` if the connection closes or times out."""
    request, response = messages[f"{api}Request"], messages[f"{api}Response"]
    codec = Codec(request, version)
    frame = struct.pack(">hhih4s", request["apiKey"], version, 7, 4, b"edge")
    frame += (b"\0" if codec.flexible else b"") + codec.write_struct(request, body)
    connection.sendall(struct.pack(">i", len(frame)) + frame)
    with connection.makefile("rb") as reader:
        length = reader.read(4)
        if not length:
            raise ConnectionResetError
        source = io.BytesIO(reader.read(*struct.unpack(">i", length))[4:])
    codec.skip_tags(source)
    return codec.read_struct(response, source)
