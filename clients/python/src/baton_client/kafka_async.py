"""The asyncio version of `baton_client.kafka`. Works with aiokafka."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any, Unpack

from . import _calls, _cpu, _positions, _readers
from ._errors import KafkaError
from ._guard import Guard
from ._log import default_logging
from ._machine import Partition as Partition
from ._member import Member, Options
from ._positions import ASK_SECONDS, COMMIT_SECONDS, POLL_SECONDS, Position, Positions
from ._run import join_with, refuse_prepare
from ._signals import Stop, stop_signals

type AsyncHandler = Callable[[Any, Guard], Awaitable[object] | object]


async def consume(
    consumer: Any,
    handle: AsyncHandler,
    *,
    group: str,
    topic: str | Sequence[str],
    stop: Stop | None = None,
    **options: Unpack[Options],
) -> None:
    """`kafka.consume` for asyncio. Pass a consumer that is started but not subscribed."""
    _calls.check_handler(handle)
    refuse_prepare(options)
    positions = Positions[asyncio.Lock]()
    create = partial(Member, partial(_hold, positions), group=group, topic=topic, **options)
    with default_logging(), stop_signals(stop is None) as signals:
        async with join_with(signals, create) as member:
            asked = stop or signals
            while not asked.is_set() and not member.wait(0):
                await _prepare(consumer, positions)
                for record in await _poll(consumer, positions):
                    if asked.is_set():
                        break
                    position = positions.assigned.get((record.topic, record.partition))
                    if position is not None:
                        call = partial(handle, record, position.guard)
                        timestamp = _positions.known_timestamp(record.timestamp)
                        await _handle(position, record.offset, timestamp, call)
                    positions.progress()
                positions.progress()


async def _hold(positions: Positions[asyncio.Lock], guard: Guard) -> None:
    """The member's handler. It returns when no record of the partition is in work."""
    position = Position(guard, await guard.committed_with_metadata_async(), asyncio.Lock())
    positions.add(position)
    try:
        while await guard.wait_async(COMMIT_SECONDS):
            positions.watch(position)
            await _commit(position)
    finally:
        position.is_closed = True
        # A record may take longer than the member waits before it cancels this task.
        with suppress(asyncio.CancelledError):
            await position.lock.acquire()
            position.lock.release()
        async with position.lock:
            await _commit(position)


async def _commit(position: Position[asyncio.Lock]) -> None:
    if (progress := position.unstored()) is not None:
        with position.storing(progress.offset):
            await position.guard.commit_async(progress.offset, progress.metadata)


async def _prepare(consumer: Any, positions: Positions[asyncio.Lock]) -> None:
    for topic in positions.topics_to_compare():
        with positions.asking():
            found = await asyncio.wait_for(_partitions(consumer, topic), ASK_SECONDS)
            positions.compare(topic, found)
    if due := positions.due_reviews():
        bounds = {}
        # The record is reread anyway, and the question is asked again later.
        with suppress(Exception):
            bounds = await asyncio.wait_for(_bounds(consumer, due), ASK_SECONDS)
        positions.review(due, bounds)
    name: Any = import_module("aiokafka").TopicPartition
    if positions.has_changed():
        # This consumer forgets all positions.
        consumer.assign([name(*partition) for partition in positions.assigned])
        for partition, position in positions.assigned.items():
            if (offset := position.take_seek()) is not None:
                consumer.seek(name(*partition), offset)
    with suppress(asyncio.TimeoutError):
        for partition, position in positions.assigned.items():
            if position.offset is None and position.is_readable:
                offset = await asyncio.wait_for(consumer.position(name(*partition)), POLL_SECONDS)
                async with position.lock:
                    await _start_at(position, offset)


async def _partitions(consumer: Any, topic: str) -> set[int]:
    # The consumer has no public call that refreshes the metadata of one topic.
    await consumer._client.add_topic(topic)
    if not await consumer._client.force_metadata_update():
        raise KafkaError("no broker returned metadata")
    return set(consumer.partitions_for_topic(topic) or ())


async def _bounds(
    consumer: Any, due: list[Position[asyncio.Lock]]
) -> dict[Partition, _positions.Bounds]:
    name: Any = import_module("aiokafka").TopicPartition
    names = [name(*position.partition) for position in due]
    firsts = await consumer.beginning_offsets(names)
    ends = await consumer.end_offsets(names)
    return _readers.collect_bounds(consumer, due, firsts, ends)


async def _poll(consumer: Any, positions: Positions[asyncio.Lock]) -> list[Any]:
    if not positions.assigned:
        await asyncio.sleep(POLL_SECONDS / 10)
        return []
    batches = await consumer.getmany(timeout_ms=int(POLL_SECONDS * 1_000))
    return [record for batch in batches.values() for record in batch]


async def _start_at(position: Position[asyncio.Lock], offset: int) -> None:
    if position.is_readable and position.is_new_start(offset):
        with position.starting_at(offset):
            await position.guard.commit_async(offset)


async def _handle(
    position: Position[asyncio.Lock], offset: int, timestamp: int | None, call: Callable[[], object]
) -> None:
    if not position.admit(offset, timestamp):
        return
    async with position.lock:
        await _start_at(position, offset)
        if position.is_readable:
            with position.handling(offset, timestamp):
                cpu = position.guard._cpu
                result = cpu.run_job(call)
                while inspect.isawaitable(result):
                    result = await (cpu.run_steps(result) if _cpu.readers else result)
                _calls.check_result(result)


__all__ = ["AsyncHandler", "Stop", "consume"]
