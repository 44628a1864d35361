"""One group under test: its members, what they have done, and waits with a deadline."""

import asyncio
import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from host import Host
from judge import Event, Finding, History
from messages import ORDERS, groups_in, partitions_in
from positions import Positions, Read
from relay import Relay
from servers import BATON, COMMITTED, KAFKA, PARTITIONS, Servers
from wire import Message

# Longer than a 45 s session plus a rebalance, because a fault can swallow a member's leave request.
STALL_S = 75
MIXED = ("consumer", "cooperative")
# The default session of some clients does not outlast a slow link or the restart of a node.
SESSION = {"session_ms": 30_000}
OPTIONS: dict[str, dict[str, object]] = {
    # If its first Metadata request fails, a classic member does not join until the next refresh.
    "librdkafka": {"metadata_ms": 20_000},
    # The client loses its assignment if a rebalance outlasts a poll.
    "kafka-python": {**SESSION, "poll_ms": 60_000},
    "aiokafka": {**SESSION},
    "sarama": {**SESSION},
    "kafkajs": {**SESSION, "restarts": "yes"},
    "platformatic-kafka": {**SESSION, "restarts": "yes", "retries": 30},
    "kafka-streams": {"leaves": "yes"},
}


class StallError(Exception):
    pass


@dataclass(frozen=True)
class Case:
    client: str
    protocol: str
    fault: str
    number: int
    server: str
    """Where the members connect: to Baton, or to Kafka in a control group."""
    reset: str = ""
    """`auto.offset.reset`, if the group starts with a backlog and its positions are checked."""

    @property
    def title(self) -> str:
        return f"{self.fault}-{self.reset}" if self.reset else self.fault

    @property
    def name(self) -> str:
        # The client comes first, because Baton recognizes aiokafka by its client id.
        return f"{self.client}-{self.protocol}-{self.title}-{self.number}-{self.server}"


class Group:
    def __init__(self, case: Case, seed: int, topic: str, host: Host, servers: Servers) -> None:
        self.case = case
        # A control group makes the same choices as its twin.
        self.random = random.Random(f"{seed} {case.name.removesuffix(case.server)}")
        self.history = History()
        self.positions = Positions(COMMITTED)
        self.members: list[str] = []
        self.closed: set[str] = set()
        self.trace: list[tuple[float, str, str]] = []
        self.disconnects: list[tuple[float, str]] = []
        self.awaiting_offsets: set[str] = set()
        """Members whose last offset read has no response."""
        self.has_restarted_member = False
        self.stall: Finding | None = None
        self.is_overruled = False
        """Whether Baton has changed one of Kafka's heartbeat responses, as in a migration."""
        self.was_interrupted = False
        """Whether the fault has hit a migration or an offset read in progress."""
        self.topic = topic
        self._host, self._servers = host, servers
        self._joins = 0
        self._kafka_orders: dict[str, list[object]] = {}
        self._coordinators: dict[str, str] = {}

    @property
    def relay(self) -> Relay:
        return self._servers.relays[self.case.server]

    def client_id(self, member: str) -> str:
        return f"{self.case.name}.{member}"

    def note(self, member: str, text: str) -> None:
        self.trace.append((time.monotonic(), member, text))

    def add_event(self, at: float, member: str, kind: str, words: list[str]) -> None:
        self.trace.append((at, member, " ".join([kind.upper(), *words])))
        if kind in ("record", "ignored"):
            partition, offset = map(int, words[:2])
            self.positions.reads.append(Read(at, member, partition, offset))
            self.history.add(Event(at, member, kind, (partition,)))
        elif kind not in ("error", "failed"):
            self.history.add(Event(at, member, kind, tuple(map(int, words))))
        if kind == "closed":
            self.closed.add(member)
        self.has_restarted_member |= kind == "restarted"

    def add_disconnect(self, server: str, member: str) -> None:
        self.note(member, f"-- {server} connection closed")
        self.disconnects.append((time.monotonic(), member))

    def add_heartbeat_response(self, server: str, member: str, response: Message) -> None:
        """Baton coordinates a member if it accepts a heartbeat that Kafka has not answered."""
        orders = [response.get(field) for field in ORDERS]
        if server == KAFKA:
            self._kafka_orders[member] = orders
            self._coordinators[member] = KAFKA
        elif forwarded := self._kafka_orders.pop(member, None):
            self.is_overruled |= forwarded != orders
        elif response["ErrorCode"] == 0:
            self._coordinators[member] = BATON

    def add_offsets(self, member: str, response: Message) -> None:
        self.awaiting_offsets.discard(member)
        [group] = groups_in(response)
        partitions = partitions_in(group)
        if any(part.get("ErrorCode") for part in [group, *partitions]):
            self.positions.failures[member].append(time.monotonic())
            self.was_interrupted |= bool(self.case.reset)
        else:
            self.positions.successes[member].append(time.monotonic())
        for partition in partitions:
            fetched = (member, partition["PartitionIndex"], partition["CommittedOffset"])
            self.positions.fetched.add(fetched)

    def coordinators(self) -> set[str | None]:
        return {self._coordinators.get(member) for member in self.members}

    def join(self, server: str = "", assign_ms: int = 0, revoke_ms: int = 0) -> str:
        self._joins += 1
        member, server, protocol = f"m{self._joins}", server or self.case.server, self.case.protocol
        if protocol == "mixed":
            protocol = MIXED[self._joins % 2]
        self.note(member, f"START {protocol} at {server}, {assign_ms=}, {revoke_ms=}")
        where = (self._servers.addresses[server], self.case.name, self.topic)
        options: dict[str, object] = {
            "client_id": self.client_id(member),
            "reset": self.case.reset or "earliest",
            "assign_ms": assign_ms,
            "revoke_ms": revoke_ms,
            "poll_ms": 200,
            **OPTIONS.get(self.case.client, {}),
        }
        pairs = (f"{name}={value}" for name, value in options.items())
        self._host.tell("start", self.client_id(member), protocol, *where, *pairs)
        self.members.append(member)
        return member

    def leave(self, member: str) -> None:
        self.note(member, "STOP")
        self.history.add(Event(time.monotonic(), member, "stop"))
        self._host.tell("stop", self.client_id(member))
        self.members.remove(member)

    async def pause(self, shortest: float, longest: float) -> None:
        await asyncio.sleep(self.random.uniform(shortest, longest))

    async def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        await self._wait(lambda: "" if condition() else f"still waiting until {what}")

    async def settle(self) -> None:
        """Waits until the members share the partitions and read all of them."""
        since = time.monotonic()

        def explain() -> str:
            if dead := self.closed.intersection(self.members):
                raise StallError(f"{', '.join(sorted(dead))} stopped with an error")
            return self.history.explain_unsettled(self.members, PARTITIONS, since)

        await self._wait(explain)
        self.note("-", "SETTLED")

    async def check_coordinator(self) -> None:
        server = self.case.server
        await self.wait_until(
            f"{server} coordinates all members", lambda: self.coordinators() == {server}
        )
        if server == BATON:
            view = await asyncio.to_thread(self._servers.describe, self.case.name)
            if not (isinstance(view, dict) and view["members"]):
                raise StallError(f"Baton answers heartbeats, but shows no members: {view}")

    async def _wait(self, explain: Callable[[], str]) -> None:
        deadline = time.monotonic() + STALL_S
        while reason := explain():
            if time.monotonic() > deadline:
                view = await asyncio.to_thread(self._servers.describe, self.case.name)
                self.note("-", f"STALLED; Baton's view: {view}")
                raise StallError(f"{reason} after {STALL_S} s")
            await asyncio.sleep(0.1)

    def findings(self) -> list[Finding]:
        found = [*self.history.find_overlaps(time.monotonic()), *self.history.find_stray_reads()]
        if self.case.reset:
            found += self.positions.findings()
        return [*found, self.stall] if self.stall else found
