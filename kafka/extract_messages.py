#!/usr/bin/env python3
"""Prints the message table `messages.txt` from the descriptions in a kafka-clients jar.

usage: python3 kafka/extract_messages.py kafka-clients-VERSION.jar > kafka/messages.txt
The jar: https://repo1.maven.org/maven2/org/apache/kafka/kafka-clients/
"""

import json
import re
import sys
import zipfile

# The pairs of request and response that Baton reads or writes. It passes all others unread.
APIS = """
Produce Fetch Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat LeaveGroup
ListOffsets
SyncGroup DescribeGroups ListGroups SaslHandshake ApiVersions CreateTopics InitProducerId
AddOffsetsToTxn EndTxn TxnOffsetCommit DescribeConfigs AlterConfigs DescribeLogDirs SaslAuthenticate
CreatePartitions DeleteGroups IncrementalAlterConfigs AlterPartitionReassignments OffsetDelete
DescribeCluster ListTransactions ConsumerGroupHeartbeat ConsumerGroupDescribe ListConfigResources
ShareGroupHeartbeat ShareGroupDescribe ShareFetch ShareAcknowledge StreamsGroupHeartbeat
StreamsGroupDescribe DescribeShareGroupOffsets AlterShareGroupOffsets DeleteShareGroupOffsets
""".split()

HEADER = """\
# Messages of the Kafka protocol, from the descriptions in kafka-clients {version}.
# Written by extract_messages.py; build.rs generates the code from it.
#
# message NAME key=API versions=VALID flexible=VERSIONS
#   FIELD TYPE VERSIONS [nullable=VERSIONS] [default=VALUE] [tag=NUMBER]
#   struct NAME                a structure that several fields use
#
# Apache Kafka
# Copyright 2026 The Apache Software Foundation.
# This product includes software developed at The Apache Software Foundation
# (https://www.apache.org/), licensed under the Apache License, Version 2.0
# (http://www.apache.org/licenses/LICENSE-2.0).
"""


def field_lines(fields, indent):
    for field in fields:
        words = [field["name"], field["type"], field["versions"]]
        if "nullableVersions" in field:
            words.append("nullable=" + field["nullableVersions"])
        if field.get("default", "") != "":
            words.append(f"default={field['default']}")
        if "tag" in field:
            assert field["taggedVersions"] == field["versions"], field
            words.append(f"tag={field['tag']}")
        assert "flexibleVersions" not in field, field
        yield " " * indent + " ".join(words)
        yield from field_lines(field.get("fields", []), indent + 2)


def main(jar):
    archive = zipfile.ZipFile(jar)
    version = re.search(r"kafka-clients-(.*)\.jar", jar).group(1)
    print(HEADER.format(version=version), end="")
    names = [api + part for api in APIS for part in ("Request", "Response")]
    for name in names:
        text = archive.read(f"common/message/{name}.json").decode()
        message = json.loads(re.sub(r"(?m)^\s*//.*$", "", text))
        print(f"\nmessage {name} key={message['apiKey']} versions={message['validVersions']}"
              f" flexible={message['flexibleVersions']}")
        for line in field_lines(message["fields"], 2):
            print(line)
        for struct in message.get("commonStructs", []):
            print(f"  struct {struct['name']}")
            for line in field_lines(struct["fields"], 4):
                print(line)


main(sys.argv[1])
