"""A process from `members/`, which runs many members of one client. See ../README.md."""

import asyncio
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable
from pathlib import Path


class Host:
    def __init__(self, process: Process, log: Path) -> None:
        assert process.stdin and process.stdout
        self._process, self._input, self._output = process, process.stdin, process.stdout
        self._log = log

    @classmethod
    async def start(cls, command: list[str], log: Path) -> Host:
        # Hundreds of client threads must not starve the relays, which share one thread.
        command = ["nice", "-n", "5", *command]
        with log.open("a") as errors:
            process = await asyncio.create_subprocess_exec(
                *command, stdin=PIPE, stdout=PIPE, stderr=errors, cwd=log.parent
            )
        host = cls(process, log)
        if await host._output.readline() != b"ready\n":
            raise RuntimeError(f"a client did not start: see {log}")
        return host

    def tell(self, *words: object) -> None:
        self._input.write(f"{' '.join(map(str, words))}\n".encode())

    async def listen(self, on_event: Callable[[float, str, str, list[str]], None]) -> None:
        async for line in self._output:
            nanoseconds, name, kind, *words = line.decode().split()
            on_event(int(nanoseconds) / 1e9, name, kind, words)
        raise RuntimeError(f"a client has exited: see {self._log}")

    async def kill(self) -> None:
        if self._process.returncode is None:
            self._process.kill()
        await self._process.communicate()
