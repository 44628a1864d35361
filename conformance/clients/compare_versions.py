#!/usr/bin/env python3
"""Sends each version of each request that Baton offers, with default content, to Kafka and
through Baton, and prints the responses that differ. Then it ends with status 1.

usage: compare_versions.py KAFKA BATON kafka-clients-VERSION.jar
KAFKA is the address of a broker without a password, BATON that of its listener at Baton. The jar
has the version of the broker.
"""

import json
import re
import socket
import struct
import sys
import zipfile

SIZES = {"int8": 1, "int16": 2, "int32": 4, "int64": 8, "uint16": 2, "bool": 1, "uuid": 16}
API_VERSIONS = 18
# Their responses contain addresses: Metadata, FindCoordinator, DescribeCluster.
WITH_ADDRESSES = {3, 10, 60}
# InitProducerId has a new id each time, DescribeLogDirs the free space of the disk.
CHANGING = {22, 35}
# Baton itself answers the requests to groups, so their errors differ, and ApiVersions.
OF_BATON = {8, 9, 11, 12, 13, 14, 15, 16, 18, 28, 32, 33, 42, 44, 47, 68, 69, 74, 88, 89}
# AddPartitionsToTxn: Kafka does not answer an empty list of transactions, which these versions have.
UNANSWERED = {(24, 4), (24, 5)}
ONLY_ANSWERED = WITH_ADDRESSES | CHANGING


def requests(jar):
    """Kafka's descriptions of all requests by key."""
    found = {}
    archive = zipfile.ZipFile(jar)
    for name in archive.namelist():
        if name.startswith("common/message/") and name.endswith("Request.json"):
            text = re.sub(r"(?m)^\s*//.*$", "", archive.read(name).decode())
            message = json.loads(text)
            found[message["apiKey"]] = message
    return found


def contains(versions, version):
    if versions in (None, "none"):
        return False
    if versions.endswith("+"):
        return version >= int(versions[:-1])
    first, _, last = versions.partition("-")
    return int(first) <= version <= int(last or first)


def value(field, version, flexible):
    kind, default = field["type"], field.get("default")
    if kind.startswith("[]") or kind in ("string", "bytes", "records"):
        is_null = default == "null" and contains(field.get("nullableVersions"), version)
        if flexible:
            return b"\0" if is_null else b"\1"
        return struct.pack(">h" if kind == "string" else ">i", -1 if is_null else 0)
    if kind not in SIZES:
        if default == "null":
            return b"\xff"
        return fields(field["fields"], version, flexible)
    number = 0
    if field["name"] == "Acks":
        number = 1  # 0 has no response
    elif default in ("true", True):
        number = 1
    elif kind != "uuid" and default not in (None, "", "false", False):
        number = int(str(default), 0)
    return number.to_bytes(SIZES[kind], "big", signed=number < 0)


def fields(descriptions, version, flexible):
    out = b""
    for field in descriptions:
        if contains(field["versions"], version) and "tag" not in field:
            out += value(field, version, flexible)
    return out + (b"\0" if flexible else b"")


def call(address, message, version):
    """The response, or what happened instead."""
    flexible = contains(message["flexibleVersions"], version)
    frame = struct.pack(">hhih3s", message["apiKey"], version, 7, 3, b"old")
    frame += (b"\0" if flexible else b"") + fields(message["fields"], version, flexible)
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), 5) as connection:
        connection.settimeout(8)
        try:
            connection.sendall(struct.pack(">i", len(frame)) + frame)
            reader = connection.makefile("rb")
            length = reader.read(4)
            return reader.read(*struct.unpack(">i", length)) if length else "closed"
        except socket.timeout:
            return "no answer"
        except OSError:
            return "closed"


def main(kafka, baton, jar):
    messages = requests(jar)
    offered = call(baton, messages[API_VERSIONS], 0)
    (count,) = struct.unpack(">i", offered[6:10])
    same, different = 0, 0
    for key, first, last in struct.iter_unpack(">hhh", offered[10:10 + 6 * count]):
        for version in range(first, last + 1) if key in messages else ():
            if (key, version) in UNANSWERED:
                continue
            direct, passed = (call(at, messages[key], version) for at in (kafka, baton))
            are_answers = isinstance(direct, bytes) and isinstance(passed, bytes)
            # For groups Baton offers versions that an older Kafka does not answer.
            is_own = key in OF_BATON and isinstance(passed, bytes)
            if direct == passed or is_own or (key in ONLY_ANSWERED and are_answers):
                same += 1
            else:
                different += 1
                print(messages[key]["name"], version, "Kafka:", direct[:40], "Baton:", passed[:40])
    print(f"{same} responses are the same, {different} differ")
    return different > 0 or same == 0


sys.exit(main(*sys.argv[1:]))
