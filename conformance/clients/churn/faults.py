"""What the groups go through. After each fault, they must settle."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import failed_reads
import migrations
from group import Group
from messages import METADATA, OFFSET_FETCH
from rounds import Round, Step
from servers import KAFKA

# Consumers survive these delays with Kafka's own coordinator.
LINK_DELAY_S = 1.2
UPSTREAM_DELAY_S = 2


def join_or_leave(group: Group, callback_ms: int = 0) -> None:
    """Keeps the group between one and four members."""
    size, random = len(group.members), group.random
    if size < 2 or (size < 4 and random.random() < 0.55):
        group.join(
            assign_ms=random.randint(0, callback_ms), revoke_ms=random.randint(0, callback_ms)
        )
    else:
        group.leave(random.choice(group.members))


async def churn(group: Group, steps: int, callback_ms: int = 0) -> None:
    for _ in range(steps):
        join_or_leave(group, callback_ms)
        await group.pause(*group.random.choice([(0.005, 0.1), (0.1, 1), (2, 5), (2, 5)]))


async def start_pair(group: Group) -> None:
    group.join()
    group.join()
    await group.settle()


async def start_first(group: Group, assign_ms: int = 0) -> str:
    """Returns as soon as the member's assign callback has started."""
    member = group.join(assign_ms=assign_ms)
    await group.wait_until("the first member has partitions", lambda: group.history.owned(member))
    return member


async def slow_down_link(group: Group) -> None:
    """The group is steady for longer than a client's longest back-off, and then rebalances."""
    slow = group.members[0]
    group.note(slow, "SLOW link")
    group.relay.latencies[group.client_id(slow)] = LINK_DELAY_S
    await group.pause(15, 25)
    third = group.join()
    await group.pause(10, 15)
    group.leave(third)
    await group.pause(5, 10)
    del group.relay.latencies[group.client_id(slow)]
    group.note(slow, "RECOVERED link")


async def join_during_offset_fetch(group: Group) -> None:
    await start_first(group)
    await group.pause(0, 1)
    group.join()
    await group.pause(8, 10)


async def join_during_metadata(group: Group) -> None:
    for _ in range(group.random.choice([1, 3])):
        group.join(assign_ms=1000)
    await group.wait_until(
        "a member has partitions", lambda: any(map(group.history.owned, group.members))
    )
    await churn(group, steps=2)
    await group.pause(5, 8)


async def slow_down_upstream(api: int, step: Step, groups: Round) -> None:
    groups.note("SLOW upstream")
    groups.servers.relays[KAFKA].slow_apis[api] = UPSTREAM_DELAY_S
    await groups.each(step)
    groups.servers.relays[KAFKA].slow_apis.clear()
    groups.note("RECOVERED upstream")


async def cut_connections(group: Group) -> None:
    """The first cut makes a member report its partitions in the middle of an assign callback."""
    first = await start_first(group, assign_ms=6000)
    group.join()
    await group.pause(1, 3)
    group.note(first, "CUT at the next heartbeat")
    group.relay.failing_heartbeats.add(group.client_id(first))
    await group.pause(6, 8)
    for _ in range(4):
        await churn(group, steps=1, callback_ms=1000)
        member = group.random.choice(group.members)
        group.note(member, "CUT")
        group.relay.cut(group.client_id(member))
        await group.pause(0, 3)


async def restart_nodes(groups: Round) -> None:
    await groups.each(start_pair)
    rebalances = groups.each(partial(churn, steps=8, callback_ms=1000))
    await asyncio.gather(rebalances, groups.restart_nodes(pause=4))


FAULTS: dict[str, Callable[[Round], Awaitable[None]]] = {
    "joins": lambda groups: groups.each(partial(churn, steps=12)),
    "slow-callbacks": lambda groups: groups.each(partial(churn, steps=12, callback_ms=2000)),
    "slow-link": lambda groups: groups.each(start_pair, slow_down_link),
    "slow-offsets": partial(slow_down_upstream, OFFSET_FETCH, join_during_offset_fetch),
    "slow-metadata": partial(slow_down_upstream, METADATA, join_during_metadata),
    "cuts": lambda groups: groups.each(cut_connections),
    "restarts": restart_nodes,
    "migration": migrations.undisturbed,
    "migration-called-off": migrations.called_off,
    "migration-restarts": migrations.with_restarts,
    **failed_reads.FAULTS,
}
