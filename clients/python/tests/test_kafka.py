"""Failures of the Kafka adapter that take too long for the scenarios, with shorter limits."""

import secrets
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer
from kafka_broker import Broker
from testkit import reserve_port, wait_until

import baton_client as baton
from baton_client import kafka


@pytest.fixture
def topic(server):
    name = f"k{secrets.token_hex(6)}"
    server.declare(name, 1)
    return name


@pytest.fixture
def broker(topic):
    broker = Broker(topic)
    broker.create(1)
    broker.write(0, "a")
    return broker


@pytest.fixture
def consume(server, topic, monkeypatch):
    """Reads on a thread until the test ends, and returns the future of the call."""
    monkeypatch.setattr("baton_client.kafka.COMMIT_SECONDS", 0.1)
    stop = threading.Event()

    def read(address, handle, reset):
        settings = {"bootstrap.servers": address, "group.id": "unused", "auto.offset.reset": reset}
        with Consumer(settings) as consumer:
            where = {"group": topic, "topic": topic, "servers": server.address}
            kafka.consume(consumer, handle, stop=stop, **where)

    with ThreadPoolExecutor() as threads:
        yield lambda address, handle, reset="earliest": threads.submit(read, address, handle, reset)
        stop.set()


def test_partitions_fail_while_kafka_does_not_answer(server, consume, monkeypatch, caplog):
    monkeypatch.setattr("baton_client._positions.SILENCE_SECONDS", 0.5)
    monkeypatch.setattr("baton_client._readers.ASK_SECONDS", 0.2)
    consume(f"localhost:{reserve_port()}", print)
    wait_until(lambda: "giving up" in caplog.text)
    assert "cannot be read from Kafka" in caplog.text


def test_a_lasting_error_of_the_consumer_is_raised(server, topic, broker, consume):
    offsets = {"offsets": [{"topic": topic, "partition": 0, "offset": 1_000}]}
    assert server.call("PUT", f"/v1/groups/{topic}/offsets", offsets)
    with pytest.raises(baton.KafkaError, match="OFFSET_RESET"):
        consume(broker.address, print, reset="error").result(60)
    assert server.owners(topic) == {}


def test_a_record_that_nothing_awaits_is_not_skipped(server, topic, broker, consume):
    class Awaitable:
        def __await__(self):
            yield

    with pytest.raises(baton.InvalidSetting, match="kafka_async"):
        consume(broker.address, lambda *_: Awaitable()).result(60)
    assert server.offsets(topic) == {0: 0}


def test_a_record_that_hangs_is_logged(server, broker, consume, monkeypatch, caplog):
    monkeypatch.setattr("baton_client._positions.SLOW_RECORD_SECONDS", 0.2)
    finish = threading.Event()
    consume(broker.address, lambda *_: finish.wait(60))
    wait_until(lambda: "the record at offset 0 has been processing" in caplog.text)
    finish.set()


def test_a_deleted_last_record_does_not_reset_the_offset(server, topic, broker, consume):
    metadata = "kafka-record offset=0 timestamp=1"
    offset = {"topic": topic, "partition": 0, "offset": 1, "metadata": metadata}
    assert server.call("PUT", f"/v1/groups/{topic}/offsets", {"offsets": [offset]})
    broker.write(0, "b")
    broker.delete_before(0, 1)
    call = consume(broker.address, print, reset="error")
    wait_until(lambda: call.done() or server.offsets(topic) == {0: 2})
    assert not call.done()
