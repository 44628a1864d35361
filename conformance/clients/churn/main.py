"""Runs the rounds of `baton-kafka-clients churn`: see "Churn" in ../README.md."""

import asyncio
import json
import resource
import sys
import time
from contextlib import AsyncExitStack
from pathlib import Path

from faults import FAULTS
from group import Case, Group
from host import Host
from messages import HEARTBEATS, OFFSET_FETCH, Decoder, Header, summarize
from plan import Setup, plan_rounds
from relay import member_of
from report import Report
from rounds import Round
from servers import Servers

# The twenty rounds of a default run get 54 minutes.
TIME_LIMIT_S, TIME_PER_ROUND_S = 240, 150


class Run:
    def __init__(self, setup: Setup) -> None:
        self.report = Report(Path(setup.folder))
        self._setup = setup
        self._decoder = Decoder(setup.jar)
        self._servers = Servers(setup.kafka_port, setup.node_ports, self._on_message, self._decoder)
        self._groups: dict[str, Group] = {}

    async def run_rounds(self, rounds: list[list[Case]]) -> None:
        topics = {f"round-{number}": cases for number, cases in enumerate(rounds)}
        await self._servers.start(list(topics))
        for topic, cases in topics.items():
            print(f"{cases[0].title}: {len(cases)} groups ...")
            began = time.monotonic()
            await self._run_round(topic, cases)
            print(f"{cases[0].title}: {time.monotonic() - began:.0f} s")

    async def _run_round(self, topic: str, cases: list[Case]) -> None:
        """Starts new client processes, so that a stuck member cannot disturb the next round."""
        setup, servers, hosts = self._setup, self._servers, {}
        if cases[0].reset:
            await servers.create_backlog(topic, [case.name for case in cases])
        async with AsyncExitStack() as cleanup:
            for client in {case.client for case in cases}:
                log = Path(setup.folder, f"{client}.log")
                hosts[client] = await Host.start(setup.commands[client], log)
                cleanup.push_async_callback(hosts[client].kill)
            groups = [Group(case, setup.seed, topic, hosts[case.client], servers) for case in cases]
            self._groups = {group.case.name: group for group in groups}
            jobs = [run_fault(cases[0].fault, Round(groups, servers)), servers.produce(topic)]
            jobs += [host.listen(self._on_event) for host in hosts.values()]
            tasks = [asyncio.create_task(job) for job in jobs]
            try:
                # Only `run_fault` returns. The other jobs can raise an error.
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                await asyncio.gather(*done)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)
                for group in groups:
                    self.report.add(group)

    def _on_event(self, at: float, client_id: str, kind: str, words: list[str]) -> None:
        name, _, member = client_id.partition(".")
        self._groups[name].add_event(at, member, kind, words)

    def _on_message(self, server: str, header: Header, direction: str, body: bytes) -> None:
        name, _, member = member_of(header.client_id).partition(".")
        if not (group := self._groups.get(name)):
            return
        if direction == "disconnect":
            group.add_disconnect(server, member)
            return
        message, fields = self._decoder.decode(header, direction, body)
        arrow = "->" if direction == "request" else "<-"
        group.note(member, f"{arrow} {server} {message} {summarize(fields)}")
        if direction == "response" and header.key in HEARTBEATS:
            group.add_heartbeat_response(server, member, fields)
        if direction == "request" and header.key == OFFSET_FETCH:
            group.awaiting_offsets.add(member)
        elif header.key == OFFSET_FETCH:
            group.add_offsets(member, fields)


async def run_fault(fault: str, groups: Round) -> None:
    await FAULTS[fault](groups)
    await groups.each(Group.settle, Group.check_coordinator, Group.settle, gap=0)


def main() -> None:
    # The relays need thousands of sockets.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    setup = Setup(**json.loads(sys.argv[1]))
    run, rounds = Run(setup), plan_rounds(setup)
    limit = TIME_LIMIT_S + TIME_PER_ROUND_S * len(rounds)
    try:
        asyncio.run(asyncio.wait_for(run.run_rounds(rounds), limit))
    except TimeoutError:
        sys.exit(f"the run did not finish within {limit} s")
    finally:
        run.report.print_totals()
    sys.exit(run.report.has_failed)


if __name__ == "__main__":
    main()
