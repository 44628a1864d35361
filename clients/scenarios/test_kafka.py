"""The Kafka adapters never skip a record, and never hold a partition that they cannot read."""

import re
import shlex
import signal
import time
from collections.abc import Callable

import pytest

from cluster import Server, server_binary
from kafka_broker import Broker
from libraries import for_soak, run
from processes import Process
from testkit import wait_until

RESETS = ["earliest", "latest"]
# The timestamp of records. Retention would delete much older ones.
NOW = int(time.time() * 1_000)


@pytest.fixture
def broker(name):
    return Broker(name)


@pytest.fixture
def reader(worker, client, broker):
    return lambda **more: worker("kafka", DRIVER=client, KAFKA=broker.address, **more)


def values(*processes):
    return [value for process in processes for _, _, value in process.events("record")]


def values_by_partition(process: Process) -> dict[int, str]:
    found: dict[int, str] = {}
    for partition, _, value in process.events("record"):
        found[int(partition)] = found.get(int(partition), "") + value
    return found


def after_record(offset: int, timestamp: int = NOW) -> tuple[int, str]:
    """What the adapters of both languages store once they have handled a record."""
    return offset + 1, f"kafka-record offset={offset} timestamp={timestamp}"


def store(server: Server, group: str, topic: str, commits: dict[int, tuple[int, str]]) -> None:
    offsets = [
        {"topic": topic, "partition": partition, "offset": offset, "metadata": metadata}
        for partition, (offset, metadata) in commits.items()
    ]
    wait_until(lambda: server.call("PUT", f"/v1/groups/{group}/offsets", {"offsets": offsets}))


def stored(server: Server, group: str) -> dict[int, tuple[int, str]]:
    found = server.get(f"/v1/groups/{group}/offsets")["offsets"]
    return {entry["partition"]: (entry["offset"], entry["metadata"]) for entry in found}


def recreated(process: Process) -> set[int]:
    """The partitions that have failed because their topic was re-created."""
    return {int(number) for number in re.findall(r"re-created.* \(\w+:(\d+): ", process.log)}


def test_each_record_is_handled_once_while_partitions_move(server, broker, reader, name):
    server.declare(name, 4)
    broker.create(4)

    def write():
        for partition in range(4):
            broker.write(partition, *["x"] * 50)

    write()
    first = reader(OFFSET_RESET="earliest")
    first.wait_for("record", 200)
    second = reader(OFFSET_RESET="earliest")
    wait_until(lambda: len(set(server.owners(name).values())) == 2)
    write()
    wait_until(lambda: len(values(first, second)) >= 400)
    assert values(second)
    first.stop()
    write()
    wait_until(lambda: len(values(first, second)) >= 600)
    second.stop()
    seen = [(int(p), int(offset)) for w in (first, second) for p, offset, _ in w.events("record")]
    assert sorted(seen) == [(partition, offset) for partition in range(4) for offset in range(150)]
    assert server.offsets(name) == dict.fromkeys(range(4), 150)


def test_the_next_owner_starts_where_the_first_one_did(server, broker, reader, name):
    """Clients start at the end by default, and each would look the end up for itself."""
    server.declare(name, 1)
    broker.create(1)
    broker.write(0, "old")
    first = reader()
    first.create("outage")
    wait_until(lambda: server.offsets(name) == {0: 1})
    broker.write(0, "a")
    assert first.process.wait(60) == 1
    broker.write(0, "b")
    second = reader()
    second.wait_for("record", 2)
    assert values(first, second) == ["a", "b"]


def test_a_partition_that_kafka_lacks_is_named_and_read_once_it_exists(
    server, broker, reader, name
):
    server.declare(name, 2)
    broker.create(1)
    broker.write(0, "a")
    process = reader(OFFSET_RESET="earliest")
    process.wait_for("record")
    wait_until(lambda: any("Kafka" in n and f"{name}:1" in n for n in process.log.splitlines()))
    broker.grow(2)
    broker.write(1, "b")
    process.wait_for("record", 2, 120)
    process.stop()
    assert values(process) == ["a", "b"]


def test_a_partition_that_baton_lacks_is_logged(server, broker, reader, name):
    server.declare(name, 1)
    broker.create(2)
    process = reader()
    wait_until(lambda: any("Kafka" in n and "partitions" in n for n in process.log.splitlines()))
    process.stop()


def test_the_partitions_of_a_recreated_topic_fail_until_their_offsets_are_reset(
    server: Server, broker: Broker, reader: Callable[..., Process], name: str, client: str
) -> None:
    new_values = {0: "ABCDE", 1: "ABC", 2: "A", 3: ""}
    commits = dict.fromkeys(new_values, after_record(2))
    server.declare(name, len(new_values))
    broker.create(len(new_values))
    for partition in new_values:
        broker.write(partition, *"abc", timestamp=NOW)
    first = reader(OFFSET_RESET="earliest")
    first.wait_for("record", 3 * len(new_values))
    first.stop()
    assert stored(server, name) == commits

    broker.recreate(len(new_values))
    for partition, text in new_values.items():
        broker.write(partition, *text)
    groups = {"earliest": name, "latest": f"{name}-latest"}
    store(server, groups["latest"], name, commits)
    readers = {reset: reader(GROUP=groups[reset], OFFSET_RESET=reset) for reset in RESETS}
    if client == "kafkajs":
        # It does not tell where a partition ends, so it needs a record. Those before a reset to the
        # end do not count.
        broker.write(3, "A")
        wait_until(lambda: broker.write(2, "B") or 2 in recreated(readers["latest"]), interval=1)
    for reset, process in readers.items():
        expected = {0, 1, 2} if (client, reset) == ("kafkajs", "latest") else set(new_values)
        wait_until(lambda: recreated(process) >= expected)  # noqa: B023
    for reset, process in readers.items():
        process.stop()
        assert (values(process), stored(server, groups[reset])) == ([], commits)

    advice = re.search(r"`baton (.+?)`", readers["earliest"].log)[1]
    run(server_binary(), *shlex.split(advice), "--yes", "--servers", server.address)
    last = reader()
    wait_until(lambda: values_by_partition(last).get(0) == new_values[0])


def test_a_topic_that_was_not_recreated_resumes_at_the_stored_offsets(
    server: Server, broker: Broker, reader: Callable[..., Process], name: str
) -> None:
    other_record = after_record(0, NOW + 1)[1]
    # What is stored. In each case, the values c and d remain to be handled.
    cases = {
        "plain": after_record(1),
        "from 0.8, a start or a reset": (2, ""),
        "foreign metadata": (2, "kafka-record offset=1 timestamp=yesterday"),
        "a reset that has kept the metadata": (2, other_record),
        "retention up to the offset": after_record(1),
        "retention beyond the offset": after_record(0),
        "a transaction marker": after_record(1),
        # Markers leave the same gaps as compaction does.
        "a gap at the record": after_record(2),
        "a gap at the record and the offset": after_record(2),
        # A consumer with `read_uncommitted` has got beyond the end for `read_committed`.
        "an open transaction": after_record(1),
    }
    number = {case: partition for partition, case in enumerate(cases)}
    server.declare(name, len(cases))
    broker.create(len(cases))
    for partition in range(number["a transaction marker"]):
        broker.write(partition, *"abcd", timestamp=NOW)
    broker.delete_before(number["retention up to the offset"], 2)
    broker.delete_before(number["retention beyond the offset"], 2)
    for case in ("a transaction marker", "a gap at the record"):
        with broker.transaction(number[case], *"ab", timestamp=NOW):
            pass
        broker.wait_for_end(number[case], 3)
        broker.write(number[case], *"cd", timestamp=NOW)
    long_gap = number["a gap at the record and the offset"]
    with broker.transaction(long_gap, "a"), broker.transaction(long_gap, "b"):
        pass
    broker.wait_for_end(long_gap, 4)
    broker.write(long_gap, *"cd", timestamp=NOW)

    readers = {}
    with broker.transaction(number["an open transaction"], *"abcd", timestamp=NOW):
        for reset in RESETS:
            group = f"{name}-{reset}"
            store(server, group, name, {number[case]: commit for case, commit in cases.items()})
            readers[reset] = reader(GROUP=group, OFFSET_RESET=reset)
        # By its first commit, an adapter has compared the offsets with the partitions' ends.
        wait_until(lambda: all(stored(server, f"{name}-{r}")[0] == after_record(3) for r in RESETS))
    for reset, process in readers.items():
        expected = dict.fromkeys(number.values(), "cd")
        if reset == "latest":
            del expected[number["retention beyond the offset"]]
        wait_until(lambda: len(values(process)) >= 2 * len(expected))  # noqa: B023
        assert (values_by_partition(process), recreated(process)) == (expected, set())


@for_soak
@pytest.mark.parametrize("clock", ["CreateTime", "LogAppendTime"])
def test_compaction_does_not_fail_a_partition(
    server: Server, broker: Broker, reader: Callable[..., Process], name: str, clock: str
) -> None:
    config = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "segment.ms": "1"}
    server.declare(name, 2)
    broker.create(2, config | {"message.timestamp.type": clock})
    for partition in range(2):
        # Compaction rewrites the timestamps in a batch that has a tombstone.
        broker.producer.produce(name, None, key="deleted", partition=partition)
        broker.write(partition, *"ab", key="old")
    store(server, name, name, {0: (1, ""), 1: (1, "")})
    first = reader()
    first.wait_for("record", 4)
    first.stop()
    # The record that was handled last survives in partition 0, and not in partition 1.
    broker.write(0, "c", key="other")
    broker.write(1, *"xc", key="old")
    # Kafka compacts only closed segments, and closes one when the next record arrives.
    for value in "de":
        for partition in range(2):
            broker.write(partition, value, key=value)
        time.sleep(0.01)
    wait_until(
        lambda: [broker.value_from(partition, 1) for partition in range(2)] == ["b", "c"], 120
    )
    second = reader()
    second.wait_for("record", 6)
    assert (values_by_partition(second), recreated(second)) == ({0: "cde", 1: "cde"}, set())


@for_soak
def test_a_partition_fails_if_its_topic_is_recreated_while_it_is_read(
    server: Server, broker: Broker, reader: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    broker.create(1)
    broker.write(0, *["old"] * 100, timestamp=NOW)
    process = reader(OFFSET_RESET="earliest")
    wait_until(lambda: server.offsets(name) == {0: 100})
    # Otherwise some clients would make Kafka create the topic.
    process.signal(signal.SIGSTOP)
    broker.recreate(1)
    process.signal(signal.SIGCONT)
    # kafka-python moves to the end of the new topic, whatever its `auto_offset_reset`.
    wait_until(lambda: broker.write(0, "new") or recreated(process), interval=1)
    assert (values(process), stored(server, name)) == (["old"] * 100, {0: after_record(99)})
