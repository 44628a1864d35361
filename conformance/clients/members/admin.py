"""Creates topics, produces numbers and checks groups. Executes one command a line and answers `ok`.

usage: admin.py BOOTSTRAP
"""

import os
import sys
import time
from collections import Counter
from functools import cache

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

bootstrap = {"bootstrap.servers": sys.argv[1]}
# Only Baton has a host name and a certificate.
if (ca := os.environ.get("KAFKA_CA")) and not sys.argv[1].startswith("127."):
    bootstrap |= {"security.protocol": "ssl", "ssl.ca.location": ca}
admin = AdminClient(bootstrap)
producer = Producer({**bootstrap, "enable.idempotence": True})


@cache
def reader():
    """Starts on first use, because a consumer makes Kafka create `__consumer_offsets`."""
    return Consumer({**bootstrap, "group.id": "check", "enable.auto.commit": False})


def create(topic, partitions):
    admin.create_topics([NewTopic(topic, int(partitions), 1)])[topic].result()


def create_on(broker, topic, partitions):
    replicas = [[int(broker)]] * int(partitions)
    new = NewTopic(topic, len(replicas), replica_assignment=replicas)
    admin.create_topics([new])[topic].result()


def grow(topic, partitions):
    admin.create_partitions([NewPartitions(topic, int(partitions))])[topic].result()
    while len(producer.list_topics(topic, 10).topics[topic].partitions) < int(partitions):
        time.sleep(0.1)


def append(topic, partition, value):
    producer.produce(topic, value, partition=int(partition))
    assert producer.flush(30) == 0, "the record is not acknowledged"


def end_offset(topic, partition):
    """Waits up to 30 s for the leader of the partition, because Kafka may just have started."""
    end = time.monotonic() + 30
    while True:
        try:
            return reader().get_watermark_offsets(TopicPartition(topic, partition), 10)[1]
        except KafkaException:
            if time.monotonic() > end:
                raise
            # Otherwise librdkafka believes for ever that a new topic has no partitions.
            reader().list_topics(topic, 10)
            time.sleep(0.2)


def produce(topic, partitions, first, count):
    """Distributes the numbers from `first` on over the partitions.

    Leaves out those that are there already, so the command can be repeated when the process has
    ended.
    """
    ends = [end_offset(topic, p) for p in range(int(partitions))]
    for i in range(int(first), int(first) + int(count)):
        offset, partition = divmod(i, len(ends))
        if offset >= ends[partition]:
            producer.produce(topic, str(i), partition=partition)
    assert producer.flush(30) == 0, "records are not acknowledged"


def check(group, members, committed):
    """Compares the description and the offsets of a group with what is expected."""
    described = admin.describe_consumer_groups([group])[group].result()
    assert len(described.members) == int(members), f"described with {described.members}"
    asked = [ConsumerGroupTopicPartitions(group)]
    offsets = admin.list_consumer_group_offsets(asked)[group].result().topic_partitions
    assert sum(o.offset for o in offsets) == int(committed), f"committed {offsets}"


def find(group):
    """Asks all brokers for their groups."""
    names = [g.group_id for g in admin.list_consumer_groups().result().valid]
    assert names.count(group) == 1, f"listed {names.count(group)} times"


def check_copy(topic, count):
    """Reads the committed records of a topic: each number below `count` once."""
    from confluent_kafka import OFFSET_BEGINNING

    reader().assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    values = []
    while len(values) < int(count):
        message = reader().poll(10)
        assert message is not None, f"{len(values)} of {count} records"
        assert not message.error(), message.error()
        values.append(int(message.value()))
    message = reader().poll(1)
    reader().unassign()
    assert message is None, f"more than {count} records"
    assert sorted(values) == list(range(int(count))), "records are missing, others are there twice"


counts = {}


def counted(topic, total):
    """Waits until a word count has counted the numbers below `total`, up to 4 min for the next one.

    Their last two digits are the words. The committed counts of a word must be 1, 2, 3 and so on.
    """
    from confluent_kafka import OFFSET_BEGINNING

    if not counts:
        reader().assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    end = time.monotonic() + 240
    while (sum_of_all := sum(counts.values())) < int(total):
        assert time.monotonic() < end, f"{sum_of_all} of {total} words are counted"
        message = reader().poll(1)
        if message is None or message.error():
            continue
        word, count = message.key().decode(), int(message.value())
        before = counts.get(word, 0)
        assert count == before + 1, f"the count of {word} is {count} after {before}"
        counts[word] = count
        end = time.monotonic() + 240


def counted_all(topic, total):
    """The same for the last numbers. There must be no other counts afterwards."""
    counted(topic, total)
    message = reader().poll(5)
    assert message is None or message.error(), f"more than {total} words are counted"
    expected = Counter(str(i)[-2:] for i in range(int(total)))
    assert counts == expected, f"the counts are {counts}"


def reset(group, topic, partitions):
    """Sets all offsets to 0."""
    offsets = [TopicPartition(topic, p, 0) for p in range(int(partitions))]
    asked = [ConsumerGroupTopicPartitions(group, offsets)]
    result = admin.alter_consumer_group_offsets(asked)[group].result()
    assert not any(p.error for p in result.topic_partitions), result.topic_partitions


def delete(group):
    admin.delete_consumer_groups([group])[group].result()


for line in sys.stdin:
    name, *args = line.split()
    try:
        globals()[name](*args)
        print("ok", flush=True)
    except Exception as e:
        print(f"{name}:", " ".join(str(e).split()), flush=True)
