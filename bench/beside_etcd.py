"""Baton beside etcd: three nodes each, default settings, the same work.

Measures CPU time and memory when idle and with 1,000 sessions, the gap in writes after the leader
is killed, and the rate of commits. Needs `etcd` on PATH. Data goes to TMPDIR.

CPU time and memory are sums over the nodes. Resident memory counts the binary's pages once for each
node, while PSS divides them among all processes that share them.

Each session has its own connection, owns one partition or key, and would hear of a change at once.
It renews as the libraries do. For Baton, that is a long poll of 2 s to the group's leader. For
etcd, it is a watch and a keep-alive every 5 s, with the sessions spread over the nodes.

The gap is the longest time between two acknowledgements. One writer makes one write at a time,
allows 250 ms for each attempt, and moves to the next node after a failure.
"""

import argparse
import asyncio
import os
import random
import resource
import shutil
import signal
import statistics
import subprocess
import sys
from collections.abc import AsyncGenerator, Awaitable
from contextlib import aclosing, asynccontextmanager, closing
from itertools import pairwise
from pathlib import Path
from time import monotonic
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

from beside_etcd_clusters import KEEP_ALIVE_SECONDS, NODES, SESSIONS, Baton, Cluster, Etcd  # noqa: E402
from beside_etcd_commits import for_seconds, run_writers  # noqa: E402
from beside_etcd_wire import FAILURES, Connection  # noqa: E402

# The figures of one system, by the title of their row.
Column = dict[str, str]

SETTLE_SECONDS = 5
WINDOW_SECONDS = 15
STEP_LIMIT_SECONDS = 120
ATTEMPT_SECONDS = 0.25
PAUSE_SECONDS = 0.005
# The number of writes before and after the leader is killed.
WRITES = 20
# The number of writers, and of the groups that they are spread over.
COMMIT_CASES = [(1, 1), (32, 1), (128, 1), (32, 32), (128, 32)]
COMMIT_SECONDS = 1
STAGES = ["idle", "sessions", "failover", "commits"]


async def measure_usage[C: Connection](cluster: Cluster[C], title: str) -> Column:
    await asyncio.sleep(SETTLE_SECONDS)
    began, cpu, renewals = monotonic(), cluster.cpu_seconds(), cluster.renewals
    await asyncio.sleep(WINDOW_SECONDS)
    seconds = monotonic() - began
    cluster.check_nodes()
    column = {
        f"{title}: CPU time, % of a core": f"{(cluster.cpu_seconds() - cpu) / seconds * 100:.1f}",
        f"{title}: resident memory, MiB": f"{cluster.memory_mib('Rss'):.0f}",
        f"{title}: PSS, MiB": f"{cluster.memory_mib('Pss'):.0f}",
    }
    if cluster.owners:
        column[f"{title}: renewals a second"] = f"{(cluster.renewals - renewals) / seconds:.0f}"
    return column


async def measure_sessions[C: Connection](cluster: Cluster[C]) -> Column:
    async def hold_session(number: int) -> None:
        # The starts are spread out, so that the renewals do not come in bursts.
        await asyncio.sleep(number / SESSIONS * KEEP_ALIVE_SECONDS)
        await cluster.hold_session(number)

    sessions = [asyncio.create_task(hold_session(number)) for number in range(SESSIONS)]

    def check_sessions() -> None:
        for session in sessions:
            if session.done():
                raise RuntimeError(f"a session failed: {session.exception()!r}")

    try:
        while len(cluster.owners) < SESSIONS:
            check_sessions()
            await asyncio.sleep(0.1)
        column = await measure_usage(cluster, f"{SESSIONS:,} sessions")
        check_sessions()
        return column
    finally:
        for session in sessions:
            session.cancel()
        await asyncio.gather(*sessions, return_exceptions=True)


async def stream_writes[C: Connection](cluster: Cluster[C], node: int) -> AsyncGenerator[float]:
    """Writes to `node` first, and yields the time of each acknowledgement."""
    while True:
        try:
            with closing(await cluster.protocol.open(cluster.ports[node])) as connection:
                while True:
                    await asyncio.wait_for(cluster.write(connection), ATTEMPT_SECONDS)
                    yield monotonic()
                    await asyncio.sleep(PAUSE_SECONDS)
        except FAILURES:
            cluster.check_nodes()
            node = (node + 1) % NODES
            await asyncio.sleep(PAUSE_SECONDS)


async def measure_gap[C: Connection](cluster: Cluster[C]) -> float:
    """Kills the leader and restarts it once writes succeed again."""
    while True:
        await asyncio.sleep(random.uniform(1.5, 2))
        leader = await cluster.find_leader()
        async with aclosing(stream_writes(cluster, leader)) as writes:
            for _ in range(WRITES):
                await anext(writes)
            # Baton rebalances its leaders after a node starts.
            if await cluster.find_leader() != leader:
                continue
            times = [await anext(writes)]
            cluster.kill_node(leader)
            times += [await anext(writes) for _ in range(WRITES)]
        cluster.start_node(leader)
        await cluster.wait_until_ready()
        return max(later - earlier for earlier, later in pairwise(times))


async def measure_system(
    kind: type[Cluster[Any]], binary: Path, rounds: int, stages: list[str]
) -> Column:
    async def run_step[T](title: str, step: Awaitable[T]) -> T:
        print(f"{binary.name}: {title}", file=sys.stderr)
        try:
            return await asyncio.wait_for(step, STEP_LIMIT_SECONDS)
        except TimeoutError:
            raise RuntimeError(f"timed out after {STEP_LIMIT_SECONDS} s: {title}") from None

    column: Column = {}
    if "sessions" in stages:
        cluster = kind(binary)
        with cluster.run_nodes():
            await run_step("starting a cluster", cluster.wait_until_ready())
            column = await run_step("sessions", measure_sessions(cluster))
    if "failover" not in stages:
        return column
    # The writes get a new cluster, because the expiring sessions would disturb them.
    cluster = kind(binary)
    with cluster.run_nodes():
        await run_step("starting a cluster", cluster.wait_until_ready())
        gaps = [await run_step(f"gap {n + 1}", measure_gap(cluster)) for n in range(rounds)]
    title = f"gap in writes after kill -9 of the leader, s: median (range) of {rounds}"
    return column | {title: f"{statistics.median(gaps):.3f} ({min(gaps):.3f} to {max(gaps):.3f})"}


@asynccontextmanager
async def run_both(baton: Path, etcd: Path) -> AsyncGenerator[list[Cluster[Any]]]:
    clusters: list[Cluster[Any]] = [Baton(baton), Etcd(etcd)]
    with clusters[0].run_nodes(), clusters[1].run_nodes():
        for cluster in clusters:
            await asyncio.wait_for(cluster.wait_until_ready(), STEP_LIMIT_SECONDS)
        await asyncio.sleep(2 * SETTLE_SECONDS)
        yield clusters


async def measure_idle(baton: Path, etcd: Path) -> list[Column]:
    """The systems share one window, because the speed of a shared machine varies."""
    print("idle", file=sys.stderr)
    async with run_both(baton, etcd) as clusters:
        return await asyncio.gather(*(measure_usage(cluster, "idle") for cluster in clusters))


async def measure_commits(baton: Path, etcd: Path, rounds: int) -> list[list[str]]:
    """The systems take turns. Returns table rows."""

    async def run_round(cluster: Cluster[Any], count: int, groups: int) -> float:
        writers = await asyncio.wait_for(cluster.spread_writers(count, groups), STEP_LIMIT_SECONDS)
        return run_writers(writers, for_seconds(COMMIT_SECONDS)).rate

    rows = []
    async with run_both(baton, etcd) as clusters:
        for count, groups in COMMIT_CASES:
            print(f"commits: {count} writers in {groups} groups", file=sys.stderr)
            pairs = []
            for _ in range(rounds):
                pairs.append([await run_round(cluster, count, groups) for cluster in clusters])
            rates = [f"{statistics.median(column):,.0f}" for column in zip(*pairs, strict=True)]
            ratio = statistics.median(ours / theirs for ours, theirs in pairs)
            rows.append([str(count), str(groups), *rates, f"{ratio:.2f}"])
    return rows


def read_version(binary: Path) -> str:
    output = subprocess.check_output([binary, "--version"], text=True)
    return output.partition("\n")[0].replace(" Version:", "")


def drop_etcd_settings() -> None:
    # These variables override etcd's defaults. `Process` drops those of Baton.
    for name in [name for name in os.environ if name.startswith("ETCD_")]:
        del os.environ[name]


def raise_file_limit() -> None:
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))


def print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baton", type=Path, help="the server binary")
    parser.add_argument(
        "--rounds", type=int, default=5, help="leaders to kill, and rounds of commits; default: 5"
    )
    parser.add_argument("--only", nargs="+", choices=STAGES, default=STAGES, help="stages to run")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("there must be at least 1 round")
    if not arguments.baton.is_file():
        parser.error(f"{arguments.baton} does not exist")
    if not (found := shutil.which("etcd")):
        parser.error("etcd was not found; install it and add its directory to PATH")
    baton, etcd = arguments.baton.resolve(), Path(found).absolute()
    drop_etcd_settings()
    raise_file_limit()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    versions, load = (read_version(baton), read_version(etcd)), os.getloadavg()[0]
    rounds, stages = arguments.rounds, arguments.only
    try:
        ours, theirs = asyncio.run(measure_idle(baton, etcd)) if "idle" in stages else ({}, {})
        ours |= asyncio.run(measure_system(Baton, baton, rounds, stages))
        theirs |= asyncio.run(measure_system(Etcd, etcd, rounds, stages))
        commits = asyncio.run(measure_commits(baton, etcd, rounds)) if "commits" in stages else []
    except RuntimeError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")
    print(f"{os.cpu_count()} cores, load average {load:.1f} at the start")
    if ours:
        print()
        print_row(f"{NODES} nodes together", *versions)
        print_row("---", "---", "---")
    for title in ours:
        print_row(title, ours[title], theirs[title])
    if commits:
        print("\nCommits per second\n")
        print_row("writers", "groups", *versions, "ratio")
        print_row(*["---"] * 5)
    for row in commits:
        print_row(*row)


if __name__ == "__main__":
    main()
