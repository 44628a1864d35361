"""Sends group requests to Kafka and to Baton, and exits with status 1 if an answer differs.

Every version of each request goes to groups in every state. Then each field gets each of its edge
values in turn. `known.txt` has the differences that are deliberate.

usage: compare.py KAFKA BATON kafka-clients-VERSION.jar [API ...]
"""

import copy
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import wire
from groups import RETRIABLE, TOPIC, Cluster, Group
from wire import Message

STATES = ["unknown", "empty", "classic", "consumer", "streams", "share", "configured"]
# The states in which the fields of a request get their edge values.
APIS = {
    "ListGroups": ["classic", "consumer"],
    "FindCoordinator": ["unknown"],
    "JoinGroup": ["unknown"],
    "SyncGroup": ["classic"],
    "Heartbeat": ["classic"],
    "LeaveGroup": ["classic"],
    "ConsumerGroupHeartbeat": ["unknown", "consumer"],
    "OffsetCommit": ["empty", "classic", "consumer"],
    "TxnOffsetCommit": ["consumer"],
    "OffsetFetch": ["empty", "consumer"],
    "OffsetDelete": ["empty", "classic"],
    "DescribeGroups": ["classic"],
    "ConsumerGroupDescribe": ["consumer"],
    "DeleteGroups": ["empty"],
    "DescribeConfigs": ["configured"],
    "AlterConfigs": ["unknown"],
    "IncrementalAlterConfigs": ["unknown"],
    "ListConfigResources": ["configured"],
    "ShareGroupHeartbeat": ["unknown", "share"],
    "ShareGroupDescribe": ["share"],
    "DescribeShareGroupOffsets": ["share"],
    "AlterShareGroupOffsets": ["unknown"],
    "DeleteShareGroupOffsets": ["share"],
    "StreamsGroupHeartbeat": ["unknown", "streams"],
    "StreamsGroupDescribe": ["streams"],
}
# Its function `versions` lists the requests that Baton answers itself.
SERVICE = Path(__file__).parents[3] / "kafka/src/groups/service.rs"
GROUP_FIELDS = {"GroupId", "Groups", "GroupIds", "GroupsNames"}
# Addresses, texts for people, and numbers that each coordinator chooses for itself.
IGNORED = {"ErrorMessage", "StatusDetail", "Host", "Port", "NodeId", "HeartbeatIntervalMs"}
IGNORED |= {"MemberEpoch", "GroupEpoch", "AssignmentEpoch"}
LONG = "long"
EDGES: dict[str, list[Any]] = {
    "bool": [True, False],
    "int8": [-1, 127],
    "int16": [-1],
    "uint16": [0, 2**16 - 1],
    "int32": [-2, -1, 0, 2**31 - 1],
    "int64": [-2, -1, 0, 2**63 - 1],
    "uuid": [0, 99],
    "string": ["", "other", LONG],
    "bytes": [b""],
}
TWICE = "twice"
FieldPath = tuple[str | int, ...]


class Case(NamedTuple):
    api: str
    version: int
    state: str
    path: FieldPath = ()
    value: Any = None
    is_anonymous: bool = False

    def title(self) -> str:
        field = ".".join(step for step in self.path if isinstance(step, str))
        return f"{self.api} {self.state} " + (f"{field}={self.value!r}" if field else "valid")

    def changes_group_id(self) -> bool:
        names = [step for step in self.path if isinstance(step, str)]
        return self.value in EDGES["string"] and names[-1] in GROUP_FIELDS

    def has_empty_group_id(self) -> bool:
        return self.value == "" and self.changes_group_id()


def edges(parent: Message, version: int) -> Iterator[tuple[FieldPath, Any]]:
    """Each field with each of its edge values. Of a list, the first item is changed."""
    for field in wire.fields(parent, version):
        name, kind = field["name"], field["type"]
        if version in wire.versions(field.get("nullableVersions")):
            yield (name,), None
        values = [[], TWICE] if kind.startswith("[]") else EDGES.get(kind, [])
        yield from (((name,), value) for value in values)
        if "fields" in field:
            item = (name, 0) if kind.startswith("[]") else (name,)
            yield from (((*item, *path), value) for path, value in edges(field, version))
        elif kind.startswith("[]"):
            yield from (((name, 0), value) for value in EDGES[kind[2:]])


def cases(messages: dict[str, Message], apis: list[str]) -> Iterator[Case]:
    for api in apis:
        request = messages[f"{api}Request"]
        for version in wire.versions(request["validVersions"]):
            yield from (Case(api, version, state) for state in STATES)
            if api not in ("ConsumerGroupHeartbeat", "StreamsGroupHeartbeat"):
                yield from (Case(api, version, state, is_anonymous=True) for state in APIS[api])
            for state in APIS[api]:
                yield from (Case(api, version, state, *edge) for edge in edges(request, version))


def other_name(value: str, group: str) -> str:
    """An edge value as a name that is unique, because the cases share the cluster."""
    return value and f"{value}-{group}".ljust(300 if value == LONG else 0, "x")


def changed(request: Message, case: Case, group: str) -> Message | None:
    """The request with the edge value. `None`: it lacks the list or struct with this field."""
    request = parent = copy.deepcopy(request)
    for step in case.path[:-1]:
        if isinstance(step, int) and not parent:
            return None
        parent = parent[step] if isinstance(step, int) else parent.setdefault(step, [])
        if parent is None:
            return None
    for last in case.path[-1:]:
        value = case.value
        if value == TWICE:
            value = 2 * (parent.get(last) or [])
        elif isinstance(value, str):
            value = other_name(value, group)
        parent[slice(0, 1) if last == 0 else last] = [value] if last == 0 else value
    return request


def comparable(value: Any) -> Any:
    """Without generated ids and the order of lists. Beside an error, nothing else counts."""
    if isinstance(value, dict):
        if value.get("ErrorCode"):
            return {"ErrorCode": value["ErrorCode"]}
        return {name: comparable(item) for name, item in value.items() if name not in IGNORED}
    if isinstance(value, list):
        return sorted((comparable(item) for item in value), key=repr)
    if isinstance(value, str):
        is_member_id = re.search(r"[0-9a-f]{8}-[0-9a-f-]{27}|^[\w-]{22}$", value)
        return "id" if is_member_id else re.sub(r"g[0-9a-f]{32}x*", "group", value)
    return value


def answer(cluster: Cluster, case: Case, patience_s: int) -> Any:
    group = Group(cluster, case.state, is_anonymous=case.is_anonymous)
    if case.api == "TxnOffsetCommit":
        group.begin_transaction()
    request = changed(group.request(case.api), case, group.name)
    if request is None:
        group.connection.close()
        return None
    if case.changes_group_id():
        # The request goes to the coordinator of the other group.
        group.connection.close()
        name = other_name(case.value, group.name)
        group = Group(cluster, "unknown" if name else "empty", name)
    with group.connection as connection:
        connection.settimeout(patience_s)
        try:
            if case.api == "ListGroups":
                return comparable(group.listed(case.version, request))
            response = group.call(case.api, case.version, request)
            if resources := response.get("ConfigResources"):
                resources[:] = [r for r in resources if r["ResourceName"] == group.name]
            return comparable(response)
        except TimeoutError:
            return "waits"
        except OSError:
            return "closed"


def differences(kafka: Any, baton: Any, path: str = "response") -> Iterator[str]:
    """The fields that differ. Beside different error codes, no other field counts."""
    if isinstance(kafka, dict) and isinstance(baton, dict):
        has_same_code = kafka.get("ErrorCode", 0) == baton.get("ErrorCode", 0)
        for name in kafka | baton if has_same_code else ["ErrorCode"]:
            yield from differences(kafka.get(name, 0), baton.get(name, 0), name)
    elif isinstance(kafka, list) and isinstance(baton, list) and len(kafka) == len(baton):
        for items in zip(kafka, baton, strict=True):
            yield from differences(*items, path)
    elif kafka != baton:
        short = [
            len(v) if isinstance(v, list) else "answers" if isinstance(v, dict) else v
            for v in (kafka, baton)
        ]
        yield f"{path} {short[0]!r:.30}/{short[1]!r:.30}"


def compare(kafka: Cluster, baton: Cluster, case: Case) -> set[str]:
    """Retries with more patience what a busy machine can cause."""
    for patience_s in (2, 5, 10):
        expected = answer(kafka, case, patience_s)
        if expected is None:
            return set()
        found = set(differences(expected, answer(baton, case, patience_s)))
        if not re.search(r"\b(waits|" + "|".join(map(str, RETRIABLE)) + r")\b", str(found)):
            break
    return found


def main(kafka_address: str, baton_address: str, jar: str, *apis: str) -> bool:
    messages = wire.load(jar)
    answered = re.findall(r"\(api::(\w+), ", SERVICE.read_text())
    missing = {name.title().replace("_", "") for name in answered} - set(APIS)
    assert answered and not missing, f"Baton answers requests that are not compared: {missing}"
    addresses = (address.rsplit(":", 1) for address in (kafka_address, baton_address))
    kafka, baton = (Cluster((host, int(port)), messages) for host, port in addresses)
    topic = {"Name": TOPIC, "NumPartitions": 1, "ReplicationFactor": 1}
    baton.call("CreateTopics", 7, {"Topics": [topic], "timeoutMs": 60_000})
    while not kafka.topic_id:
        found = kafka.call("Metadata", 12, {"Topics": [topic], "AllowAutoTopicCreation": False})
        kafka.topic_id = baton.topic_id = found["Topics"][0]["TopicId"]

    every = list(cases(messages, list(apis or APIS)))
    # There is only one group with an empty id, so its cases run one after another.
    shared = [case for case in every if case.has_empty_group_id()]
    others = [case for case in every if not case.has_empty_group_id()]
    with ThreadPoolExecutor(8) as threads:
        results = list(threads.map(lambda case: compare(kafka, baton, case), others))
    results += [compare(kafka, baton, case) for case in shared]

    lines = Path(__file__).with_name("known.txt").read_text().splitlines()
    known = [re.compile(line) for line in lines if line and not line.startswith("#")]
    unexplained = defaultdict(list)
    for case, found in zip(others + shared, results, strict=True):
        for line in (f"{case.title()}: {difference}" for difference in sorted(found)):
            if not any(pattern.fullmatch(line) for pattern in known):
                unexplained[line].append(case.version)
    for line, versions in unexplained.items():
        print(line, "in versions", *versions)
    different, failed = sum(map(len, results)), sum(map(len, unexplained.values()))
    print(f"{len(every)} cases: {different - failed} known differences, {failed} others")
    return not unexplained


sys.exit(not main(*sys.argv[1:]))
