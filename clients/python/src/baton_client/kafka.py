"""Reads this process's partitions with your Kafka consumer, while Baton manages the group.

The consumer gets its partitions with `assign`, so it joins no group in Kafka. Offsets are stored in
Baton under the partition's fencing token, so a former owner cannot change them.

Works with confluent-kafka and kafka-python. `kafka_async` is for aiokafka.
"""

import inspect
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any, Unpack

from . import _calls
from ._errors import InvalidSetting, Lost
from ._guard import Guard
from ._log import default_logging
from ._log import log as log
from ._machine import Partition as Partition
from ._member import Member, Options
from ._positions import COMMIT_SECONDS, Position, Positions
from ._positions import POLL_SECONDS as POLL_SECONDS
from ._readers import Confluent as Confluent
from ._readers import KafkaPython as KafkaPython
from ._readers import Reader, reader_for
from ._readers import Record as Record
from ._run import join_with, refuse_prepare
from ._signals import Stop, stop_signals

type Handler = Callable[[Any, Guard], object]
type _Lock = AbstractContextManager[bool]

_IS_ASYNC = "`handle` is async, and nothing here awaits it: use `baton_client.kafka_async.consume`"


def consume(
    consumer: Any,
    handle: Handler,
    *,
    group: str,
    topic: str | Sequence[str],
    stop: Stop | None = None,
    **options: Unpack[Options],
) -> None:
    """Calls `handle(record, partition)` for each record, until SIGTERM, Ctrl-C or `stop`.

    A partition resumes at the offset that its last owner stored. If there is no stored offset, the
    consumer's `auto.offset.reset` applies. If `handle` raises or the consumer keeps failing,
    `consume` raises, and the next owner gets the record again. A partition fails if its stored
    offset provably belongs to an earlier topic of the same name.
    """
    _calls.check_handler(handle)
    refuse_prepare(options)
    if _calls.is_async(handle):
        raise InvalidSetting(_IS_ASYNC)
    reader, positions = reader_for(consumer), Positions[_Lock]()
    create = partial(Member, partial(_hold, positions), group=group, topic=topic, **options)
    with default_logging(), stop_signals(stop is None) as signals:
        with join_with(signals, create) as member:
            asked = stop or signals
            while not asked.is_set() and not member.wait(0):
                _prepare(reader, positions)
                for partition, offset, timestamp, record in reader.poll():
                    if asked.is_set():
                        break
                    if (position := positions.assigned.get(partition)) is not None:
                        call = partial(handle, record, position.guard)
                        _handle(position, offset, timestamp, call)
                    positions.progress()
                positions.progress()


def _hold(positions: Positions[_Lock], guard: Guard) -> None:
    """The member's handler. It returns when no record of the partition is in work."""
    position = Position[_Lock](guard, guard.committed_with_metadata(), threading.Lock())
    positions.add(position)
    try:
        while guard.wait(COMMIT_SECONDS):
            positions.watch(position)
            _commit(position)
    finally:
        position.is_closed = True
        with position.lock:
            _commit(position)


def _commit(position: Position[_Lock]) -> None:
    if (progress := position.unstored()) is not None:
        with position.storing(progress.offset):
            position.guard.commit(progress.offset, progress.metadata)


def _prepare(reader: Reader, positions: Positions[_Lock]) -> None:
    for topic in positions.topics_to_compare():
        with positions.asking():
            wanted = [number for name, number in positions.assigned if name == topic]
            positions.compare(topic, reader.partitions(topic, wanted))
    if due := positions.due_reviews():
        bounds = {}
        # The record is reread anyway, and the question is asked again later.
        with suppress(Exception):
            bounds = reader.bounds(due)
        positions.review(due, bounds)
    if positions.has_changed():
        reader.assign(positions.assigned)
    for position, offset in reader.starts():
        with position.lock:
            _start_at(position, offset)


def _start_at(position: Position[_Lock], offset: int) -> None:
    if position.is_readable and position.is_new_start(offset):
        with position.starting_at(offset):
            position.guard.commit(offset)


def _handle(
    position: Position[_Lock], offset: int, timestamp: int | None, call: Callable[[], object]
) -> None:
    if not position.admit(offset, timestamp):
        return
    with position.lock:
        _start_at(position, offset)
        if position.is_readable:
            with position.handling(offset, timestamp):
                result = position.guard._cpu.run_job(call)
                if inspect.isawaitable(result):
                    raise InvalidSetting(_IS_ASYNC)
                _calls.check_result(result)


__all__ = ["Handler", "Lost", "Stop", "consume"]
