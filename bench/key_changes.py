"""What changing one key costs in a small and in a large group, and beside etcd.

Every cluster has three nodes, and each group has a new cluster. The two sides of a comparison take
turns. A caller adds new keys and removes as many random old ones, so the size stays the same. A
change is one added or removed key. CPU time per change does not include idle time.

  cpu       CPU time per change of the nodes and of three workers, for each library
  idle      CPU time of an idle worker, for each library
  members   the leader's CPU time per change with many bare members, relative to 3
  latency   from `add` to the running Go handler, beside etcd's put to its watcher
  rate      keys granted to bare members per second, beside etcd's puts
  batches   the same with 100 keys per call, beside etcd's transactions of 100 puts
  features  one change at a time with Go members, with each of several features

In `rate` and `batches`, both systems also remove as many keys, and etcd has no watcher. The CPU
time during a deployment includes the deployment's own moves. The stages with etcd need it on PATH.
Data goes to TMPDIR.
"""

import argparse
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

from beside_etcd import (  # noqa: E402
    drop_etcd_settings,
    print_row,
    raise_file_limit,
    read_version,
)
from beside_etcd_clusters import NODES, Baton, Cluster, Etcd, TlsBaton  # noqa: E402
from compare_libraries import BUILDERS  # noqa: E402
from key_changes_groups import (  # noqa: E402
    MEMBERS,
    PROGRAMS,
    Group,
    Shape,
    build_generator,
    fill_groups,
)
from key_changes_turns import Figures, measure_idle, take_turns  # noqa: E402

STAGES = ["cpu", "idle", "members", "latency", "rate", "batches", "features"]
ETCD_STAGES = {"latency", "rate", "batches"}
LIBRARIES = ["bare", *BUILDERS]
GO_MEMBERS = {"library": True}
# The load generator's options and the group's settings.
FEATURES: dict[str, tuple[dict[str, bool], dict[str, object]]] = {
    "plain": ({}, {}),
    "tls": ({}, {}),
    "values": ({"values": True}, {}),
    "pools": ({"pools": True}, {}),
    "router": ({"router": True}, {}),
    "standbys": ({"warm": True}, {"consumer.standby.replicas": 1}),
    "load": ({}, {"consumer.assignor": "load"}),
    "deployment": ({"deploys": True}, {}),
}

# What is measured, its value, and the value that it is compared with.
Row = tuple[str, float, float]
Case = tuple[Cluster[Any], Shape]


@dataclass
class Bench:
    """Builds and runs pairs of groups according to the command line."""

    arguments: argparse.Namespace

    def pair_sizes(self, shape: Shape, kind: type[Baton] = Baton) -> list[Case]:
        """The given large group, and a small one like it."""
        a = self.arguments
        return [(kind(a.baton), shape), (kind(a.baton), replace(shape, keys=a.small))]

    def pair_systems(self, shape: Shape, watchers: int) -> list[Case]:
        a = self.arguments
        return [(Baton(a.baton), shape), (Etcd(a.etcd), Shape(shape.keys, watchers))]

    def churn(self, groups: list[Group], batch: int = 1) -> list[Figures]:
        a = self.arguments
        return take_turns(groups, a.rounds, a.seconds, do="churn", callers=a.callers, batch=batch)

    def step(self, groups: list[Group]) -> list[Figures]:
        return take_turns(groups, self.arguments.rounds, self.arguments.seconds, do="step")


def compare(title: str, pair: list[Figures], read: Callable[[Figures], float]) -> Row:
    return title, read(pair[0]), read(pair[1])


def compare_cpu(title: str, pair: list[Figures], kind: str, count: int = 1) -> Row:
    return compare(f"{title}, CPU ms per change", pair, lambda x: x.cpu_ms_per_change(kind) / count)


def measure_libraries(bench: Bench) -> Iterator[Row]:
    a = bench.arguments
    for name in a.libraries:
        if name == "bare" and "cpu" not in a.only:
            continue
        worker = None if name == "bare" else BUILDERS[name](PROGRAMS / "keys")
        with fill_groups(*bench.pair_sizes(Shape(a.large, worker=worker))) as groups:
            if worker and "idle" in a.only:
                time.sleep(a.idle_seconds / 2)
                large, small = (
                    x["workers"] / MEMBERS for x in measure_idle(groups, a.idle_seconds)
                )
                yield f"{name}: an idle worker, CPU ms per second", large * 1_000, small * 1_000
            if "cpu" in a.only:
                pair = bench.churn(groups)
                yield compare_cpu(f"{name}: the leader", pair, "leader")
                yield compare_cpu(f"{name}: a follower", pair, "followers", NODES - 1)
                if worker:
                    yield compare_cpu(f"{name}: all workers", pair, "workers")
                yield compare(f"{name}: changes per second", pair, lambda x: x.changes / x.seconds)


def measure_members(bench: Bench) -> Iterator[Row]:
    a = bench.arguments
    shapes = [Shape(a.small, a.members), Shape(a.small)]
    with fill_groups(*((Baton(a.baton), shape) for shape in shapes)) as groups:
        yield compare_cpu("one caller: the leader", bench.step(groups), "leader")
        pair = bench.churn(groups)
        yield compare_cpu(f"{a.callers} callers: the leader", pair, "leader")
        yield compare(
            f"{a.callers} callers: changes per second", pair, lambda x: x.changes / x.seconds
        )


def measure_systems(bench: Bench) -> Iterator[Row]:
    a = bench.arguments
    if "latency" in a.only:
        with fill_groups(*bench.pair_systems(Shape(a.large, options=GO_MEMBERS), 1)) as groups:
            title = "from add to the Go handler or the watcher, median ms"
            yield compare(title, bench.step(groups), lambda x: x.latency_ms)
    batches = [size for stage, size in [("rate", 1), ("batches", 100)] if stage in a.only]
    if not batches:
        return
    with fill_groups(*bench.pair_systems(Shape(a.large), 0)) as groups:
        for batch in batches:
            pair = bench.churn(groups, batch)
            title = f"{a.callers} callers, {batch} per call"
            yield compare(f"{title}: keys granted or put per second", pair, lambda x: x.grant_rate)
            title += ": the load generator, % of a core"
            yield compare(title, pair, lambda x: x.cpu["generator"] / x.seconds * 100)


def measure_features(bench: Bench) -> Iterator[Row]:
    for name in bench.arguments.features:
        options, settings = FEATURES[name]
        shape = Shape(bench.arguments.large, options=GO_MEMBERS | options, settings=settings)
        with fill_groups(*bench.pair_sizes(shape, TlsBaton if name == "tls" else Baton)) as groups:
            pair = bench.step(groups)
        yield compare_cpu(f"{name}: the leader", pair, "leader")
        yield compare(f"{name}: from add to the handler, median ms", pair, lambda x: x.latency_ms)


def print_table(first: str, second: str, rows: Iterator[Row]) -> None:
    print()
    print_row("", first, second, "ratio")
    print_row(*["---"] * 4)
    for title, *values in rows:
        cells = [f"{value:,.0f}" if value >= 100 else f"{value:.3g}" for value in values]
        print_row(title, *cells, f"{values[0] / values[1]:.2f}" if min(values) > 0 else "")
        sys.stdout.flush()


def run_stages(bench: Bench) -> None:
    a = bench.arguments
    stages, sizes = set(a.only), (f"{a.large:,} keys", f"{a.small:,} keys")
    if stages & {"cpu", "idle"}:
        print_table(*sizes, measure_libraries(bench))
    if "members" in stages:
        print_table(f"{a.members} members", f"{MEMBERS} members", measure_members(bench))
    if stages & ETCD_STAGES:
        print_table(read_version(a.baton), read_version(a.etcd), measure_systems(bench))
    if "features" in stages:
        print_table(*sizes, measure_features(bench))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("baton", type=Path, help="the server binary")
    for name, choices in [("only", STAGES), ("libraries", LIBRARIES), ("features", [*FEATURES])]:
        parser.add_argument(
            f"--{name}", nargs="+", choices=choices, default=choices, help="default: all"
        )
    numbers: list[tuple[str, float, str]] = [
        ("large", 95_000, "keys in the large group"),
        ("small", 1_000, "keys in the small group"),
        ("callers", 32, "concurrent callers"),
        ("members", 100, "members in the stage `members`"),
        ("rounds", 3, "turns of each side"),
        ("seconds", 2.0, "length of a turn"),
        ("idle-seconds", 10.0, "length of the window in the stage `idle`"),
    ]
    for name, default, what in numbers:
        parser.add_argument(
            f"--{name}", type=type(default), default=default, help=f"{what}; default: {default}"
        )
    arguments = parser.parse_args()
    for name, _, _ in numbers:
        if getattr(arguments, name.replace("-", "_")) <= 0:
            parser.error(f"--{name} must be positive")
    if not arguments.baton.is_file():
        parser.error(f"{arguments.baton} does not exist")
    arguments.baton = arguments.baton.resolve()
    if ETCD_STAGES & set(arguments.only):
        if not (found := shutil.which("etcd")):
            parser.error("etcd was not found; install it and add its directory to PATH")
        arguments.etcd = Path(found).absolute()
    return arguments


def main() -> None:
    arguments = parse_arguments()
    drop_etcd_settings()
    raise_file_limit()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"{os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f} at the start")
    try:
        build_generator()
        run_stages(Bench(arguments))
    except RuntimeError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
