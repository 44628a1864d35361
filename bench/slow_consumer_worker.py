"""The consumer of `slow_consumer.py`: `slow_consumer_worker.py ADDRESS GROUP TOPIC SECONDS`.

It sleeps SECONDS for each record, and prints `start` or `end` and the partition whenever it gets or
loses one. It knows nothing of Baton.
"""

import sys
import time

from confluent_kafka import Consumer, TopicPartition

ADDRESS, GROUP, TOPIC, SECONDS = sys.argv[1], sys.argv[2], sys.argv[3], float(sys.argv[4])


def report(event: str, partitions: list[TopicPartition]) -> None:
    for partition in partitions:
        print(event, partition.partition, flush=True)


consumer = Consumer({"bootstrap.servers": ADDRESS, "group.id": GROUP, "group.protocol": "consumer"})
consumer.subscribe(
    [TOPIC],
    on_assign=lambda _, partitions: report("start", partitions),
    on_revoke=lambda _, partitions: report("end", partitions),
)
while True:
    record = consumer.poll(1)
    if record is not None and not record.error():
        time.sleep(SECONDS)
