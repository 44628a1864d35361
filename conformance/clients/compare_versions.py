#!/usr/bin/env python3
"""Sends each version of each request that Baton offers, with default content, to Kafka and
through Baton, and prints the responses that differ. Then it ends with status 1.

usage: compare_versions.py KAFKA BATON kafka-clients-VERSION.jar
KAFKA is the address of a broker without a password, BATON that of its listener at Baton. The jar
has the version of the broker.
"""

import socket
import struct
import sys

from answers import wire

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


def call(address, message, version):
    """The response, or what happened instead."""
    codec = wire.Codec(message, version)
    frame = struct.pack(">hhih3s", message["apiKey"], version, 7, 3, b"old")
    # With the default of 0 acks, Produce has no response.
    frame += (b"\0" if codec.flexible else b"") + codec.write_struct(message, {"Acks": 1})
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), 5) as connection:
        connection.settimeout(8)
        try:
            connection.sendall(struct.pack(">i", len(frame)) + frame)
            reader = connection.makefile("rb")
            length = reader.read(4)
            return reader.read(*struct.unpack(">i", length)) if length else "closed"
        except TimeoutError:
            return "no answer"
        except OSError:
            return "closed"


def main(kafka, baton, jar):
    messages = {m["apiKey"]: m for m in wire.load(jar).values() if m["type"] == "request"}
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
