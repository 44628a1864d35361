"""The groups that go through one fault at the same time."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from group import Group, StallError
from judge import Finding
from servers import Servers

START_GAP_S = 0.15

Step = Callable[[Group], Awaitable[None]]


@dataclass
class Round:
    groups: list[Group]
    servers: Servers

    async def each(self, *steps: Step, gap: float = START_GAP_S) -> None:
        """Runs the steps in all groups, `gap` seconds apart. A stalled group drops out."""

        async def run(group: Group, delay: float) -> None:
            await asyncio.sleep(delay)
            try:
                for step in steps:
                    await step(group)
            except StallError as error:
                group.stall = Finding("stall", str(error))

        await asyncio.gather(*(run(g, i * gap) for i, g in enumerate(self.groups) if not g.stall))

    def note(self, text: str) -> None:
        for group in self.groups:
            group.note("-", text)

    async def restart_nodes(self, pause: float) -> None:
        for node in (1, 2, 3):
            self.note(f"KILL node {node}")
            await self.servers.restart_node(node)
            self.note(f"READY node {node}")
            await asyncio.sleep(pause)
