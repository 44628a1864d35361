"""The Kafka adapters never skip a record, and never hold a partition that they cannot read."""

import pytest

from kafka_broker import Broker
from testkit import wait_until


@pytest.fixture
def broker(name):
    return Broker(name)


@pytest.fixture
def reader(worker, client, broker):
    return lambda **more: worker("kafka", DRIVER=client, KAFKA=broker.address, **more)


def values(*processes):
    return [value for process in processes for _, _, value in process.events("record")]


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
