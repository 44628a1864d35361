"""Groups that move from Kafka to Baton. A control group replaces its members and stays in Kafka."""

import asyncio
from functools import partial

from group import Group
from rounds import Round
from servers import BATON, KAFKA

# A slow revoke callback keeps a migration in progress until the fault arrives.
SLOW_REVOKE_MS = 4000


async def start_at_kafka(group: Group, revoke_ms: int = SLOW_REVOKE_MS) -> None:
    """Only the first member connects to Kafka directly."""
    direct = group.join(KAFKA)
    await group.wait_until("the first member has partitions", lambda: group.history.owned(direct))
    for duration in group.random.sample([0, revoke_ms], 2):
        group.join(assign_ms=group.random.randint(0, 1000), revoke_ms=duration)
    if (group.case.protocol, group.case.server) == ("streams", BATON):
        # Baton does not forward this protocol. Its members wait until Kafka's have left.
        await group.pause(5, 10)
    else:
        await group.settle()


def has_begun(group: Group) -> bool:
    return group.is_overruled or BATON in group.coordinators()


async def begin(group: Group) -> None:
    group.is_overruled = False
    group.leave(group.members[0])
    if group.case.server == BATON:
        await group.wait_until("the migration begins", lambda: has_begun(group))
    else:
        await group.settle()


async def call_off(group: Group) -> None:
    """A member joins Kafka directly. Kafka rejects it if the migration is already complete."""
    late = group.join(KAFKA)
    await group.wait_until(
        "the migration is called off or complete",
        lambda: group.history.owned(late) or BATON in group.coordinators(),
    )
    if group.history.owned(late):
        group.was_interrupted = group.case.server == BATON
        await group.settle()
    group.leave(late)


async def undisturbed(groups: Round) -> None:
    await groups.each(partial(start_at_kafka, revoke_ms=1000), begin)


async def called_off(groups: Round) -> None:
    await groups.each(start_at_kafka, begin, call_off)


async def with_restarts(groups: Round) -> None:
    """The restarts begin when a third of the migrations have, so they hit different stages."""
    await groups.each(start_at_kafka)
    moving = [group for group in groups.groups if group.case.server == BATON and not group.stall]
    beginning = asyncio.create_task(groups.each(begin, gap=0))
    while not beginning.done():
        await asyncio.wait([beginning], timeout=0.1)
        if 3 * sum(map(has_begun, moving)) >= len(moving):
            break
    for group in moving:
        group.was_interrupted = group.is_overruled and BATON not in group.coordinators()
    await groups.restart_nodes(pause=1)
    await beginning
