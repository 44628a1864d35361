"""Groups whose offset reads fail while their assignment changes."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from group import Group
from messages import (
    COORDINATOR_LOAD_IN_PROGRESS,
    NOT_COORDINATOR,
    UNSTABLE_OFFSET_COMMIT,
    groups_in,
    partitions_in,
)
from relay import ReadFault, Relay
from rounds import Round
from servers import BATON, KAFKA, PARTITIONS, Servers
from wire import Message

REBALANCE_S = 15

# Chooses a group's fault, and the relay that applies it.
Way = Callable[[Servers, Group], tuple[Relay, ReadFault]]


def fail_partitions(group: Message, code: int) -> None:
    for partition in partitions_in(group):
        partition.update(CommittedOffset=-1, CommittedLeaderEpoch=-1, ErrorCode=code)


def fail_groups(code: int, _request: Message, response: Message) -> None:
    """Answers as Kafka does. Version 1 has no error code for the group."""
    for group in groups_in(response):
        if "ErrorCode" in group:
            group.update(ErrorCode=code, Topics=[])
        else:
            fail_partitions(group, code)


def report_transaction(request: Message, response: Message) -> None:
    """Answers as Kafka does while a transaction commits offsets."""
    if request.get("RequireStable"):
        for group in groups_in(response):
            fail_partitions(group, UNSTABLE_OFFSET_COMMIT)


def loading(servers: Servers, _group: Group) -> tuple[Relay, ReadFault]:
    rewrite = partial(fail_groups, COORDINATOR_LOAD_IN_PROGRESS)
    return servers.relays[KAFKA], ReadFault(rewrite=rewrite)


def unanswered(servers: Servers, _group: Group) -> tuple[Relay, ReadFault]:
    return servers.relays[KAFKA], ReadFault(cuts=True)


def unstable(servers: Servers, _group: Group) -> tuple[Relay, ReadFault]:
    return servers.relays[KAFKA], ReadFault(rewrite=report_transaction)


def misdirected(servers: Servers, group: Group) -> tuple[Relay, ReadFault]:
    if group.case.server == BATON:
        return group.relay, ReadFault(port=servers.find_follower(group.case.name))
    return group.relay, ReadFault(rewrite=partial(fail_groups, NOT_COORDINATOR))


def cut(_servers: Servers, group: Group) -> tuple[Relay, ReadFault]:
    return group.relay, ReadFault(cuts=True)


async def wait_until_alone(group: Group, member: str) -> None:
    await group.wait_until(
        f"{member} has all partitions", lambda: len(group.history.owned(member)) == PARTITIONS
    )


async def rebalance(way: Way, servers: Servers, group: Group) -> None:
    """The first member gains partitions twice, and then has to give some up."""
    first, second, third = (group.join() for _ in range(3))
    await group.settle()
    relay, fault = await asyncio.to_thread(way, servers, group)
    fault.topic = group.topic
    group.note("-", "FAILING reads")
    relay.read_faults[group.case.name] = fault
    try:
        group.leave(third)
        await group.wait_until("a member reads offsets", lambda: fault.hits)
        await group.pause(1, 2)
        group.leave(second)
        # Some clients do not rebalance until their read has succeeded.
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(wait_until_alone(group, first), REBALANCE_S)
        await group.pause(3, 4)
        group.join()
        await group.pause(0, 3)
    finally:
        del relay.read_faults[group.case.name]
    group.was_interrupted |= fault.cuts
    group.note("-", "RECOVERED reads")


async def fail_reads(way: Way, groups: Round) -> None:
    await groups.each(partial(rebalance, way, groups.servers))


FAULTS: dict[str, Callable[[Round], Awaitable[None]]] = {
    f"reads-{way.__name__}": partial(fail_reads, way)
    for way in (loading, unanswered, unstable, misdirected, cut)
}
