"""Does a wrapped command still run after its successor has started?

Runs the fault cases under `baton run` and `etcdctl lock`, both with 15 s sessions, and then checks
the other goals of `baton run`. Takes about five minutes. Exits with 1 if a goal is missed.
"""

import argparse
import os
import random
import re
import select
import signal
import statistics
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients" / "scenarios"))

from relay import Relay
from testkit import WITH_PARENT, wait_until

from processes import Process
from run_faults_lab import Lab, hide_leader, list_children, read_ticks, send

SHAPES = {
    "program": "exec ../tick",
    "shell script": "../tick; true",
    "ignores SIGTERM": "trap '' TERM; exec ../tick",
    "setsid grandchild": "setsid ../tick; true",
}
FROZEN = "all frozen, then resumed"
FAULTS = ["none", "SIGTERM", "SIGKILL", "SIGSTOP", "server unreachable", FROZEN]
KEEPER_FAULTS = ["SIGKILL, keeper too", "SIGSTOP, keeper too"]
# The manual lists this limit.
EXCEPTIONS = {(fault, "setsid grandchild") for fault in [*KEEPER_FAULTS, FROZEN]}
KEYS = [f"k{number}" for number in range(100)]
SLEEPER = "echo start $BATON_KEY; exec sleep 600"
REPEATS = 10


class Result(NamedTuple):
    check: str
    goal: str
    measured: str
    is_met: bool


class Case:
    """A runs the command and suffers a fault, while B waits."""

    def __init__(self, lab: Lab, wrap: Callable[[str], list[str]], address: str) -> None:
        self.link = lab.enter_context(Relay([address]))
        self.link.rewrite = hide_leader
        self.a = lab.start(wrap(self.link.address))
        self.a.wait_for("tick")
        self.handles = lab.open_tree(self.a.process.pid)
        self.b = lab.start(wrap(address))

    def inject(self, fault: str) -> None:
        self.began, self.link.is_silent = time.monotonic(), fault == "server unreachable"
        if fault == FROZEN:
            send(self.handles, signal.SIGSTOP)
        elif fault in KEEPER_FAULTS:
            # Neither process may react to the other's fault.
            send(self.handles[:2], signal.SIGSTOP)
            send(self.handles[1::-1], signal.Signals[fault.partition(",")[0]])
        elif fault.startswith("SIG"):
            send(self.handles[:1], signal.Signals[fault])

    def judge(self) -> str:
        recently, a, b = time.monotonic() - 1, read_ticks(self.a), read_ticks(self.b)
        if b and a[-1] > b[0]:
            seconds = a[-1] - min(tick for tick in a if tick > b[0])
            return "OVERLAP continues" if a[-1] > recently else f"OVERLAP {seconds:.2f}"
        old = "A runs" if a[-1] > recently else f"A stops {max(a[-1] - self.began, 0):.2f}"
        return f"{old}, B starts {b[0] - self.began:.2f}" if b else f"{old}, B waits"


def run_cases(etcd: Path | None) -> dict[tuple[str, str], str]:
    """Runs all cases of one wrapper at the same time, and prints their table."""

    def wrap(name: str, script: str, address: str) -> list[str]:
        if not etcd:
            return lab.baton_run("--singleton", name, script, address)
        lock = ["--endpoints", address, "lock", "--ttl", "15", name]
        return [str(etcd / "etcdctl"), *lock, "--", "sh", "-c", script]

    faults = FAULTS if etcd else FAULTS + KEEPER_FAULTS
    with Lab() as lab:
        address = lab.start_etcd(etcd) if etcd else lab.server.address
        cases = {
            (fault, shape): Case(lab, partial(wrap, f"g{next(lab.numbers)}", script), address)
            for fault in faults
            for shape, script in SHAPES.items()
        }
        time.sleep(3)
        for (fault, _), case in cases.items():
            case.inject(fault)
            time.sleep(0.05)
        time.sleep(20)
        for shape in SHAPES:
            send(reversed(cases[FROZEN, shape].handles), signal.SIGCONT)
        time.sleep(10)
        verdicts = {key: case.judge() for key, case in cases.items()}
    title = "`etcdctl lock`" if etcd else "`baton run`"
    rows = [[fault, *(verdicts[fault, shape] for shape in SHAPES)] for fault in faults]
    print_table([f"{title}: seconds after the fault", *SHAPES], rows)
    return verdicts


def check_faults(etcd: Path | None) -> Iterator[Result]:
    with ThreadPoolExecutor() as pool:
        ours, *_ = pool.map(run_cases, [None, etcd] if etcd else [None])
    is_met = all(
        ("A runs, B waits" if key[0] == "none" else "B starts") in verdict
        for key, verdict in ours.items()
        if key not in EXCEPTIONS
    )
    overlaps = sum("OVERLAP" in verdict for verdict in ours.values())
    yield Result("28 fault cases", "only the 3 known overlaps", f"{overlaps} overlaps", is_met)


def time_handovers(lab: Lab, number: int, takeover_ms: int = 0) -> tuple[list[float], list[float]]:
    """The seconds from a signal until the command is dead, and until its successor runs."""
    pairs, deaths, successors = [], [], []
    for _ in range(REPEATS):
        group = f"g{next(lab.numbers)}"
        lab.server.configure(group, {"consumer.takeover.timeout.ms": takeover_ms})
        command = lab.baton_run("--singleton", group, SHAPES["program"])
        (old := lab.start(command)).wait_for("tick")
        pairs.append((lab.open_tree(old.process.pid), lab.start(command)))
        lab.wait_for_members(group, 2)
    time.sleep(3)
    for handles, new in pairs:
        successors.append((new, began := time.monotonic()))
        send(handles[:1], number)
        select.select(handles[-1:], [], [], 60)
        deaths.append(time.monotonic() - began)
        time.sleep(0.5)
    return deaths, [float(new.wait_for("tick")[0][0]) - began for new, began in successors]


def check_times() -> Iterator[Result]:
    with Lab(nodes=3) as lab:
        _, stopped = time_handovers(lab, signal.SIGTERM)
        _, quick = time_handovers(lab, signal.SIGKILL, takeover_ms=250)
        dead, killed = time_handovers(lab, signal.SIGKILL)
    for check, goal, times in [
        ("SIGTERM until the successor runs", 0.2, stopped),
        ("`kill -9` until the command is dead", 0.05, dead),
        ("`kill -9` until the successor runs", 15.2, killed),
        ("the same with quick takeover", 0.5, quick),
    ]:
        measured = f"median {statistics.median(times):.3f} s, maximum {max(times):.3f} s"
        yield Result(check, f"{goal} s", measured, max(times) <= goal)


def check_failing_key() -> Iterator[Result]:
    script = "echo start $BATON_KEY; [ $BATON_KEY = k0 ] && kill -9 $$; exec sleep 600"
    with Lab() as lab:
        workers = [lab.start(lab.baton_run("--keys", "g", script)) for _ in range(2)]
        lab.wait_for_members("g", 2)
        lab.server.set_keys("g", KEYS)
        time.sleep(30)
        starts = Counter(key for worker in workers for (key,) in worker.events("start"))
        dead = sum(worker.process.poll() is not None for worker in workers)
    restarted = sum(starts[key] > 1 for key in KEYS[1:])
    yield Result(
        "one of 100 keys dies at every start",
        "no supervisor dies, at most 2 other keys restart",
        f"{starts['k0']} starts: {dead} died, {restarted} restarted",
        len(starts) == len(KEYS) and starts["k0"] > 3 and not dead and restarted <= 2,
    )


def start_keys(lab: Lab) -> tuple[Process, list[int]]:
    """A supervisor that runs all keys, and its keepers."""
    lab.server.set_keys("g", KEYS)
    worker = lab.start(lab.baton_run("--keys", "g", SLEEPER))
    worker.wait_for("start", len(KEYS))
    return worker, list_children(worker.process.pid)


def find_leader(lab: Lab) -> int | None:
    """The process id of the group's leader, once all nodes are ready."""
    with suppress(OSError):
        for node in lab.server.nodes:
            urllib.request.urlopen(f"http://{node}/readyz", timeout=5).close()
        with urllib.request.urlopen(f"http://{node}/v1/groups/g", timeout=5) as response:
            leader = response.headers.get("x-baton-leader", node)
        for pid in list_children(lab.server.pid):
            if leader in Path(f"/proc/{pid}/cmdline").read_text().split("\0"):
                return pid
    return None


def check_failovers() -> Iterator[Result]:
    with Lab(nodes=3) as lab:
        worker, keepers = start_keys(lab)
        for _ in range(20):
            os.kill(wait_until(lambda: find_leader(lab)), signal.SIGKILL)
            time.sleep(4)
        time.sleep(10)
        # Any signal from Baton would have ended `sleep`, and with it the keeper.
        gone = len(set(keepers) - set(list_children(worker.process.pid)))
    yield Result("20 kills of the leading node", "no signal", f"{gone} signaled", not gone)


def check_idle() -> Iterator[Result]:
    def read_cpu_seconds() -> float:
        pids = [worker.process.pid, *keepers]
        files = [file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
        return sum(int(file.read_text().split()[0]) for file in files) / 1e9

    with Lab() as lab:
        worker, keepers = start_keys(lab)
        time.sleep(3)
        before = read_cpu_seconds()
        time.sleep(20)
        share = (read_cpu_seconds() - before) / 20
        statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in keepers)
    kib = max(map(int, re.findall(r"RssAnon:\s+(\d+)", statuses)))
    yield Result("100 idle keys: memory per keeper", "1024 KiB", f"{kib} KiB", kib <= 1024)
    yield Result("100 idle keys: CPU", "2 % of a core", f"{share * 100:.2f} %", 0 < share <= 0.02)


def kill_during_start(lab: Lab, number: int) -> str:
    """Kills the supervisor or the keeper soon after the keeper appears."""
    script = "echo start; setsid sleep 60 & sleep 60 & (setsid sleep 60 &); wait"
    command = [*WITH_PARENT, *lab.baton_run("--singleton", f"g{number}", script)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as worker:
        try:
            tasks, end = Path(f"/proc/{worker.pid}/task"), time.monotonic() + 60
            # The children before the first thread only probe the kernel.
            while len(os.listdir(tasks)) == 1 or not (keepers := list_children(worker.pid)):
                assert time.monotonic() < end, "no keeper has started"
                time.sleep(0.0005)
            time.sleep(0.03 * random.random() ** 3)
            os.kill(keepers[0] if number % 2 else worker.pid, signal.SIGKILL)
            worker.terminate()
            # A survivor keeps the pipe open. The limit is shorter than the lease.
            return "started" if worker.communicate(timeout=5)[0] else "not started"
        except subprocess.TimeoutExpired:
            return "survived"
        finally:
            worker.kill()


def check_starts() -> Iterator[Result]:
    with Lab() as lab, ThreadPoolExecutor(2) as pool:
        count = Counter(pool.map(partial(kill_during_start, lab), range(1_000)))
    measured = f"{count['survived']} survived; {count['started']} had started"
    is_met = set(count) == {"started", "not started"}
    yield Result("1,000 kills during a start", "no survivor", measured, is_met)


def print_table(columns: list[str], rows: list[list[str]]) -> None:
    lines = [f"| {' | '.join(row)} |\n" for row in [columns, ["---"] * len(columns), *rows]]
    print("".join(lines), flush=True)


def main() -> int:
    # The checks of one stage run in parallel. Times are measured without other load.
    stages: dict[str, list[Callable[[], Iterator[Result]]]] = {
        "faults": [lambda: check_faults(arguments.etcd and arguments.etcd.absolute())],
        "times": [check_times],
        "keys": [check_failing_key, check_failovers, check_idle],
        "starts": [check_starts],
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baton", type=Path, help="the binary")
    parser.add_argument("--etcd", type=Path, help="the directory with etcd and etcdctl")
    parser.add_argument("--only", nargs="+", choices=stages, default=stages, help="stages to run")
    parser.add_argument("--stop-scope", choices=["group", "command"], default=Lab.stop_scope)
    arguments = parser.parse_args()
    Lab.stop_scope = arguments.stop_scope
    if os.geteuid() == 0:
        parser.error("run this as an ordinary user, because `baton run` must not need root")
    os.environ["BATON"] = str(arguments.baton.absolute())
    results: list[Result] = []
    for stage in arguments.only:
        print(f"running {stage}", file=sys.stderr)
        with ThreadPoolExecutor() as pool:
            for found in pool.map(lambda check: list(check()), stages[stage]):
                results += found
    rows = [[*result[:3], "met" if result.is_met else "MISSED"] for result in results]
    print_table(["check", "goal", "measured", "result"], rows)
    return int(not all(result.is_met for result in results))


if __name__ == "__main__":
    sys.exit(main())
