"""How soon a group is even again after one tenant turns hot, with `uniform` and with `load`.

Starts a cluster and two groups of real Python workers, which compute for their tenants and never
call `add_load`. The peak is the load of the busiest worker over the mean, where a worker's load is
the cores that its tenants ask for. The last two columns check this against the CPU time that the
operating system has counted: below 100 %, the machine was too busy and the reports were too low.

With `--even`, idle workers report even load with `add_load` instead, and the result is what the
group has written meanwhile.
"""

import argparse
import json
import os
import random
import signal
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients" / "scenarios"))

from testkit import wait_until  # noqa: E402

from cluster import Server  # noqa: E402
from processes import Process  # noqa: E402

EVEN_PEAK = 1.25
# The end of the run, for which the CPU time is shown.
WINDOW_SECONDS = 30
# What the hot tenant gains, relative to the load of a worker.
HOT = 0.8


@dataclass(frozen=True)
class Sample:
    at: float
    cores: list[float]
    cpu_seconds: list[float]
    starts: int


class Group:
    """Worker processes that vote for one assignor, which is also the name of their group."""

    def __init__(self, server: Server, name: str, tenants: list[str]) -> None:
        self.server, self.name, self.tenants = server, name, tenants
        self.workers: list[Process] = []
        self.samples: list[Sample] = []
        self.loads: dict[str, float] = {}
        self._loads_file = server.folder / f"{name}.json"

    def set_loads(self, loads: dict[str, float]) -> None:
        self.loads = loads
        draft = self._loads_file.with_suffix(".draft")
        draft.write_text(json.dumps(loads))
        draft.rename(self._loads_file)

    def start(self, workers: int) -> None:
        command = [sys.executable, ROOT / "bench" / "load_worker.py", self.name, self.name]
        command += [self._loads_file] if self.loads else []
        environment = {
            "BATON_SERVERS": self.server.addresses,
            "PYTHONPATH": ROOT / "clients" / "python" / "src",
        }
        self.server.set_keys(self.name, self.tenants)
        for number in range(workers):
            folder = self.server.folder / f"{self.name}-{number}"
            self.workers.append(Process(command, folder, environment))
        wait_until(self._is_settled)

    def kill(self) -> None:
        for worker in self.workers:
            worker.kill()

    def check(self) -> None:
        for worker in self.workers:
            if worker.process.poll() is not None:
                sys.exit(f"a worker has exited:\n{worker.log}")

    def _is_settled(self) -> bool:
        self.check()
        counts = [len(worker.working()) for worker in self.workers]
        return sum(counts) == len(self.tenants) and min(counts) > 0

    def revision(self) -> int:
        groups = wait_until(lambda: self.server.call("GET", "/v1/groups"))["items"]
        return next(int(each["revision"]) for each in groups if each["group"] == self.name)

    def sample(self) -> None:
        self.check()
        cpu_seconds = [worker.cpu_seconds() for worker in self.workers]
        starts = sum(len(worker.events("start")) for worker in self.workers)
        cores = [self._cores_of(worker) for worker in self.workers]
        self.samples.append(Sample(time.monotonic(), cores, cpu_seconds, starts))

    def _cores_of(self, worker: Process) -> float:
        tenants = {int(partition): tenant for partition, tenant in worker.events("start")}
        return sum(self.loads[tenants[p]] for p in worker.working() & tenants.keys())

    def peak(self, index: int) -> float:
        cores = self.samples[index].cores
        return max(cores) / fmean(cores)

    def cpu_time(self) -> tuple[str, str]:
        """At the end of the run: its peak, and the lowest part that a worker got of its load."""
        window = self.samples[-WINDOW_SECONDS:]
        first, last = window[0], window[-1]
        pairs = zip(first.cpu_seconds, last.cpu_seconds, strict=True)
        used = [(b - a) / (last.at - first.at) for a, b in pairs]
        asked = [fmean(cores) for cores in zip(*(sample.cores for sample in window), strict=True)]
        received = min(a / b for a, b in zip(used, asked, strict=True) if b)
        return f"{max(used) / fmean(used):.2f}", f"{100 * received:.0f} %"

    def moves(self, first: int, last: int) -> int:
        return self.samples[last].starts - self.samples[first].starts

    def seconds_until_even(self, event: int) -> str:
        """From the sample `event` until the peak is low and stays low."""
        high = [i for i in range(event + 1, len(self.samples)) if self.peak(i) > EVEN_PEAK]
        if not high:
            return "never uneven"
        if high[-1] == len(self.samples) - 1:
            return f"not within {self.samples[-1].at - self.samples[event].at:.0f} s"
        return f"{self.samples[high[-1] + 1].at - self.samples[event].at:.0f} s"


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def watch(groups: list[Group], seconds: int) -> None:
    for _ in range(seconds):
        time.sleep(1)
        for group in groups:
            group.sample()


def measure_hot_tenant(groups: list[Group], options: argparse.Namespace) -> None:
    tenants, chance = groups[0].tenants, random.Random(options.seed)
    sizes = [1 / rank**options.skew for rank in range(1, len(tenants) + 1)]
    chance.shuffle(sizes)
    scale = options.cores * options.workers / sum(sizes)
    loads = {tenant: size * scale for tenant, size in zip(tenants, sizes, strict=True)}
    for group in groups:
        group.set_loads(loads)
        group.start(options.workers)
    watch(groups, options.before)
    event, hot = options.before - 1, chance.choice(tenants)
    for group in groups:
        group.set_loads(loads | {hot: loads[hot] + HOT * options.cores})
    watch(groups, options.after)
    before, after = (each[hot] / options.cores for each in (loads, groups[0].loads))
    print(f"{hot} grows from {before:.2f} to {after:.2f} of a worker's load\n")
    columns = ["assignor", "peak before", "moves before", "highest peak", "even after", "moves"]
    columns += ["last peak", "peak of CPU time", "CPU time received"]
    print_row(*columns)
    print_row(*["---"] * len(columns))
    for group in groups:
        peaks = [group.peak(index) for index in range(event, len(group.samples))]
        calm = f"{peaks[0]:.2f}", group.moves(0, event)
        reaction = f"{max(peaks):.2f}", group.seconds_until_even(event), group.moves(event, -1)
        print_row(group.name, *calm, *reaction, f"{peaks[-1]:.2f}", *group.cpu_time())
    for group in groups:
        peaks = [group.peak(index) for index in range(event, len(group.samples), 10)]
        print(f"\n{group.name}, every 10 s:", *(f"{peak:.2f}" for peak in peaks))


def measure_even_load(group: Group, options: argparse.Namespace) -> None:
    server, path = group.server, f"/v1/groups/{group.name}"
    group.start(options.workers)
    # The joins are complete by then, and the first reports have arrived.
    wait_until(lambda: (server.call("GET", f"{path}/load") or {}).get("unit") == "own", 120)
    since = wait_until(lambda: server.call("GET", f"{path}/history"))["next"]
    revision = group.revision()
    print("measuring from revision", revision, flush=True)
    time.sleep(options.even * 60)
    group.check()
    records = wait_until(lambda: server.call("GET", f"{path}/history?since={since}"))["records"]
    gained = group.revision() - revision
    print(f"in {options.even:g} minutes: {len(records)} history records, {gained} revisions")
    for record in records:
        print(record["kind"], record["cause"])
    load = wait_until(lambda: server.call("GET", f"{path}/load"))
    shares = " ".join(f"{member['share']:.2f}" for member in load["members"])
    print(f"load {load['total']:.0f} per second, shares {shares}, problems {load['problems']}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baton", type=Path, help="the server binary")
    for name, kind, default, meaning in (
        ("nodes", int, 3, "of the cluster"),
        ("workers", int, 4, "of each group"),
        ("tenants", int, 68, "of each group"),
        ("cores", float, 0.12, "the mean load of a worker; below 0.1 a group counts as idle"),
        ("skew", float, 0.6, "the Zipf exponent of the tenants' loads; 0 makes them equal"),
        ("before", int, 300, "seconds before a tenant turns hot"),
        ("after", int, 180, "seconds after it"),
        ("seed", int, 1, "chooses the tenants' loads and the hot tenant"),
    ):
        text = f"{meaning}; default: {default}"
        parser.add_argument(f"--{name}", type=kind, default=default, help=text)
    parser.add_argument("--even", type=float, metavar="MINUTES", help="report even load instead")
    parser.add_argument("--alone", action="store_true", help="no `uniform`: half the CPU time")
    options = parser.parse_args()
    if not 2 <= options.workers <= options.tenants:
        parser.error("there must be at least 2 workers, and a tenant for each")
    if min(options.before, options.after) <= WINDOW_SECONDS:
        parser.error(f"--before and --after must be above {WINDOW_SECONDS}")
    if not options.cores > 0 or not (options.even is None or options.even > 0):
        parser.error("--cores and --even must be above 0")
    if not options.baton.is_file():
        parser.error(f"{options.baton} does not exist")
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    os.environ["BATON"] = str(options.baton.resolve())
    tenants = [f"tenant-{number}" for number in range(options.tenants)]
    print(f"{options.workers} workers, {options.tenants} tenants", flush=True)
    with tempfile.TemporaryDirectory() as folder, Server(folder, options.nodes) as server:
        names = ["load"] if options.even or options.alone else ["uniform", "load"]
        groups = [Group(server, name, tenants) for name in names]
        try:
            if options.even:
                measure_even_load(groups[0], options)
            else:
                measure_hot_tenant(groups, options)
        finally:
            for group in groups:
                group.kill()


if __name__ == "__main__":
    main()
