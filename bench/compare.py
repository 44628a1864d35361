"""Two builds of the server side by side: three nodes each, default settings, the same work.

Both clusters stay up and take short turns, because the speed of a shared machine varies. Each
figure is the median of the rounds, and the ratio NEW/OLD is computed per round. To see the noise,
name one binary twice. Data goes to TMPDIR, which should be on a real disk. All cases together take
about fifteen minutes, once the workers of the libraries are built.
"""

import argparse
import asyncio
import multiprocessing
import os
import secrets
import signal
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

import beside_etcd  # noqa: E402
from beside_etcd import STEP_LIMIT_SECONDS, print_row  # noqa: E402
from beside_etcd_clusters import Baton, TlsBaton  # noqa: E402
from beside_etcd_commits import Run, for_seconds, run_writers  # noqa: E402
from compare_libraries import BUILDERS, COMMITS, GROUPS, KEYS, Program, run_turns  # noqa: E402

# What one round has measured in one cluster, by title.
Figures = dict[str, float]
Turns = list[tuple[Baton, Figures]]

# The nodes balance their leaderships after the start.
SETTLE_SECONDS = 8
IDLE_SECONDS = 20
MEMBERS = 1_000
REBALANCED_PARTITIONS = 20_000


@dataclass
class Trial:
    clusters: list[Baton]
    rounds: int
    seconds: float
    programs: dict[str, Program]

    def order_turns(self) -> list[Baton]:
        """The clusters go first in turn, so that a drift favors neither."""
        return [c for n in range(self.rounds) for c in self.clusters[:: -1 if n % 2 else 1]]

    def take_turns(self, measure: Callable[[Baton], Figures]) -> Turns:
        return [(cluster, measure(cluster)) for cluster in self.order_turns()]


@dataclass
class Case:
    what: str
    measure: Callable[[Trial], Turns]
    kind: type[Baton] = Baton


def finish[T](step: Awaitable[T]) -> T:
    try:
        return asyncio.run(asyncio.wait_for(step, STEP_LIMIT_SECONDS))
    except TimeoutError:
        raise RuntimeError(f"timed out after {STEP_LIMIT_SECONDS} s") from None


def call(cluster: Baton, method: str, path: str, body: object) -> None:
    finish(cluster.retry_request(cluster.ports[0], lambda c: c.call(method, path, body)))


def summarize(run: Run, unit: str = "commits") -> Figures:
    latency = statistics.median(run.latencies) * 1_000
    return {f"{unit} per second": run.rate, "median latency, ms": latency}


def measure_idle(trial: Trial) -> Turns:
    """The clusters share one window."""
    before = {cluster: cluster.cpu_seconds() for cluster in trial.clusters}
    time.sleep(IDLE_SECONDS)
    used = {cluster: cluster.cpu_seconds() - before[cluster] for cluster in trial.clusters}
    return [(c, {"CPU time, % of a core": used[c] / IDLE_SECONDS * 100}) for c in trial.clusters]


def commit_case(count: int, groups: int, pause_ms: int = 0, kind: type[Baton] = Baton) -> Case:
    def measure(seconds: float, cluster: Baton) -> Figures:
        writers = finish(cluster.spread_writers(count, groups))
        return summarize(run_writers(writers, for_seconds(seconds), pause_ms / 1_000))

    what = f"{count} writers in {groups} groups" if groups > 1 else f"{count} in one group"
    what += f", which pause for {pause_ms} ms" if pause_ms else ""
    what += ", with TLS" if kind is TlsBaton else ""
    return Case(what, lambda trial: trial.take_turns(partial(measure, trial.seconds)), kind)


def measure_library(name: str, trial: Trial) -> Turns:
    groups = [f"{name}-{number}" for number in range(GROUPS)]
    keys = {"keys": [f"key-{number}" for number in range(KEYS)]}
    for cluster in trial.clusters:
        for group in groups:
            call(cluster, "PUT", f"/v1/groups/{group}/keys", keys)
    turns = trial.order_turns()
    runs = run_turns(trial.programs[name], groups, turns, trial.seconds)
    for cluster in trial.clusters:
        for group in groups:
            delete_group(cluster, group)
    return [(cluster, summarize(run)) for cluster, run in zip(turns, runs, strict=True)]


def declare_topic(cluster: Baton, partitions: int) -> str:
    """Returns its name."""
    name = f"crew-{partitions}"
    call(cluster, "PUT", f"/v1/topics/{name}", {"partitions": partitions})
    return name


def delete_group(cluster: Baton, group: str) -> None:
    """Otherwise its members would expire during a later turn."""
    call(cluster, "DELETE", f"/v1/groups/{group}?force=true", {})


async def form_group(cluster: Baton, group: str, topic: str, share: int) -> Run:
    """All members join at once. A member's latency is the time until it has its final share."""
    cluster.owners.clear()
    began = time.monotonic()
    joins = (cluster.hold_member(group, topic, number, share) for number in range(MEMBERS))
    members = asyncio.gather(*joins)
    try:
        while len(cluster.owners) < MEMBERS:
            if (await asyncio.wait([members], timeout=0.01))[0]:
                raise RuntimeError(f"a member failed: {members.exception()!r}")
        latencies = [since - began for since in cluster.owners.values()]
        return Run(latencies, max(latencies))
    finally:
        members.cancel()
        await asyncio.gather(members, return_exceptions=True)


def measure_joins(group: str, cluster: Baton) -> Figures:
    run = finish(form_group(cluster, group, declare_topic(cluster, MEMBERS), 1))
    delete_group(cluster, group)
    return summarize(run, "joins")


def measure_rebalance(group: str, cluster: Baton) -> Figures:
    """The members run in another process, so that they do not hold up the writers."""
    topic, share = declare_topic(cluster, REBALANCED_PARTITIONS), REBALANCED_PARTITIONS // MEMBERS
    members = multiprocessing.get_context("fork").Process(
        target=lambda: finish(form_group(cluster, group, topic, share)), daemon=True
    )
    writers = finish(cluster.spread_writers(32, 32))
    members.start()
    try:
        run = run_writers(writers, members.is_alive)
    finally:
        members.join()
        delete_group(cluster, group)
    if members.exitcode:
        raise RuntimeError("the large group has not formed")
    slowest = statistics.quantiles(run.latencies, n=100)[-1] * 1_000
    return summarize(run) | {"99th percentile, ms": slowest, "rebalance, s": run.seconds}


def with_new_groups(measure: Callable[[str, Baton], Figures], trial: Trial) -> Turns:
    """Each round has a new group, with the same name and so the same shard in both clusters."""
    prefix, turns = secrets.token_hex(4), enumerate(trial.order_turns())
    return [(cluster, measure(f"{prefix}-{turn // 2}", cluster)) for turn, cluster in turns]


def measure_failover(cluster: Baton) -> Figures:
    return {"gap in writes, ms": finish(beside_etcd.measure_gap(cluster)) * 1_000}


# In the order in which they run: `idle` needs unused clusters, and `failover` moves the leaders.
CASES = {
    "idle": Case("CPU time without clients", measure_idle),
    "one": commit_case(1, 1),
    "32-in-1": commit_case(32, 1),
    "32-in-32": commit_case(32, 32),
    "128-in-32": commit_case(128, 32),
    "pause-3ms": commit_case(32, 32, pause_ms=3),
    "pause-40ms": commit_case(64, 64, pause_ms=40),
    **{
        name: Case(
            f"commits by key through the library: {GROUPS} groups with {KEYS} keys each",
            partial(measure_library, name),
        )
        for name in BUILDERS
    },
    "joins": Case(f"{MEMBERS:,} members join at once", partial(with_new_groups, measure_joins)),
    "rebalance": Case(
        f"32-in-32, while {MEMBERS:,} members divide {REBALANCED_PARTITIONS:,} partitions",
        partial(with_new_groups, measure_rebalance),
    ),
    "failover": Case("kill -9 of the leader", lambda trial: trial.take_turns(measure_failover)),
    "tls-one": commit_case(1, 1, kind=TlsBaton),
    "tls": commit_case(32, 32, kind=TlsBaton),
}


def print_case(name: str, clusters: list[Baton], turns: Turns) -> None:
    for title in turns[0][1]:
        new, old = ([figures[title] for c, figures in turns if c is side] for side in clusters)
        medians = map(statistics.median, (new, old))
        cells = [f"{median:,.{0 if median >= 100 else 2}f}" for median in medians]
        ratios = [ours / theirs for ours, theirs in zip(new, old, strict=True)]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print_row(name, title, *cells, f"{statistics.median(ratios):.2f}", spread)
    sys.stdout.flush()


def run_cases(names: list[str], trial: Trial) -> list[str]:
    """Starts the clusters, and returns the cases that have failed."""
    failed = []
    with ExitStack() as stack:
        for cluster in trial.clusters:
            stack.enter_context(cluster.run_nodes())
        for cluster in trial.clusters:
            finish(cluster.wait_until_ready())
        time.sleep(SETTLE_SECONDS)
        for name in names:
            try:
                print_case(name, trial.clusters, CASES[name].measure(trial))
            except RuntimeError as error:
                print(f"{name}: {error}", file=sys.stderr)
                failed.append(name)
    return failed


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="cases:\n" + "\n".join(f"  {name:12}{case.what}" for name, case in CASES.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("new", metavar="NEW", type=Path, help="a server binary")
    parser.add_argument("old", metavar="OLD", type=Path, help="the binary to compare it with")
    parser.add_argument("cases", metavar="CASE", nargs="*", default=[], help="default: all")
    parser.add_argument("--rounds", type=int, default=6, help="turns of each cluster; default: 6")
    parser.add_argument("--seconds", type=float, default=0.5, help="per turn; default: 0.5")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.cases) - CASES.keys():
        parser.error(f"unknown case {min(unknown)}; choose from {', '.join(CASES)}")
    if arguments.rounds < 1 or arguments.seconds < 0.1:
        parser.error("there must be at least 1 round of 0.1 s")
    for binary in (arguments.new, arguments.old):
        if not binary.is_file():
            parser.error(f"{binary} does not exist")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    binaries = [arguments.new.resolve(), arguments.old.resolve()]
    names = [name for name in CASES if name in (arguments.cases or CASES)]
    beside_etcd.raise_file_limit()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failed = []
    try:
        programs = {name: BUILDERS[name](COMMITS) for name in names if name in BUILDERS}
        print(f"{os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f} at the start\n")
        print_row("case", "figure", *map(beside_etcd.read_version, binaries), "ratio", "range")
        print_row(*["---"] * 6)
        for kind in (Baton, TlsBaton):
            if chosen := [name for name in names if CASES[name].kind is kind]:
                clusters = [kind(binary) for binary in binaries]
                trial = Trial(clusters, arguments.rounds, arguments.seconds, programs)
                failed += run_cases(chosen, trial)
    except RuntimeError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
