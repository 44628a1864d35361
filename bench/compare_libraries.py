"""Commits by key through the libraries of this checkout, for compare.py.

Each library has a program in compare_workers/, which runs one member for each group in GROUPS. A
handler prints `start`, and waits for the file `turns`. Each line of that file has the beginning and
the end of a turn, as Unix times in ms. During a turn the handler commits without a pause. Then it
prints `turn BEGINNING` and the latency of each commit in µs.

key_changes.py builds its workers with the same functions.
"""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit import ROOT

from beside_etcd_clusters import Baton
from beside_etcd_commits import RESPONSE_SECONDS, Run
from processes import Process

CLIENTS = ROOT / "clients"
# A worker's source files, without their suffixes.
COMMITS = ROOT / "bench" / "compare_workers" / "commits"
BUILT = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "compare"
GROUPS = 8
KEYS = 4
# Between two turns, the last commits finish and the handlers print.
GAP_MS = 50
# Not a member of the workspace, so that Cargo builds only what the library needs.
MANIFEST = """
workspace = {{}}
package = {{ name = "worker", edition = "2024" }}
bin = [{{ name = "{source.name}", path = "{source}.rs" }}]
profile.release.opt-level = 2

[dependencies]
baton-client.path = "{library}"
tokio = {{ version = "1", features = ["rt-multi-thread"] }}
"""


@dataclass
class Program:
    command: list[str | Path]
    environment: dict[str, str | Path] = field(default_factory=dict)
    # A first turn that does not count, in which connections open and code is compiled.
    warm_up_ms: int = 300


def build(folder: Path, *command: str | Path) -> None:
    if not shutil.which(command[0]):
        raise RuntimeError(f"{command[0]} was not found; install it, or name the other cases")
    if subprocess.run(command, cwd=folder, stdout=sys.stderr).returncode:
        raise RuntimeError(f"{command[0]} failed in {folder}")


def build_go(source: Path) -> Program:
    binary = BUILT / f"{source.name}-go"
    build(source.parent, "go", "build", "-buildvcs=false", "-o", binary, f"{source.name}.go")
    return Program([binary])


def build_python(source: Path) -> Program:
    environment: dict[str, str | Path] = {"PYTHONPATH": CLIENTS / "python" / "src"}
    return Program([sys.executable, "-u", f"{source}.py"], environment)


def build_typescript(source: Path) -> Program:
    library = CLIENTS / "typescript"
    if not (library / "node_modules").exists():
        build(library, "npm", "ci", "--no-audit", "--no-fund")
    build(library, "npm", "run", "--silent", "build")
    return Program(["node", f"{source}.mjs"], warm_up_ms=1_500)


def build_java(source: Path) -> Program:
    name, classes = source.name.capitalize(), BUILT / "java"
    library = CLIENTS.glob("java/src/main/java/baton/**/*.java")
    build(source.parent, "javac", "-encoding", "UTF-8", "-d", classes, f"{name}.java", *library)
    # The optimizing compiler would compete with the nodes for longer than the case runs.
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return Program([*java, "-cp", classes, name], warm_up_ms=2_000)


def build_rust(source: Path) -> Program:
    project = BUILT / "rust"
    project.mkdir(parents=True, exist_ok=True)
    (project / "Cargo.toml").write_text(MANIFEST.format(source=source, library=CLIENTS / "rust"))
    shutil.copy(ROOT / "Cargo.lock", project)
    build(project, "cargo", "build", "--quiet", "--release", "--target-dir", "target")
    return Program([project / "target" / "release" / source.name])


BUILDERS: dict[str, Callable[[Path], Program]] = {
    "go": build_go,
    "python": build_python,
    "typescript": build_typescript,
    "java": build_java,
    "rust": build_rust,
}


def wait_for(worker: Process, kind: str, count: int) -> list[list[str]]:
    try:
        lines: list[list[str]] = worker.wait_for(kind, count, 3 * RESPONSE_SECONDS)
    except AssertionError as error:
        raise RuntimeError(f"{error}\n{worker.log}") from None
    return lines


def run_turns(program: Program, groups: list[str], turns: list[Baton], seconds: float) -> list[Run]:
    """Starts a worker for each cluster, and returns what it has measured in each of the turns."""
    handlers = len(groups) * KEYS
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="compare-")))
        workers = {}
        for number, cluster in enumerate(dict.fromkeys(turns)):
            servers = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
            settings = program.environment | {"BATON_SERVERS": servers, "GROUPS": " ".join(groups)}
            workers[cluster] = Process(program.command, folder / str(number), settings)
            stack.callback(workers[cluster].kill)
        for worker in workers.values():
            wait_for(worker, "start", handlers)

        lengths = [(cluster, program.warm_up_ms) for cluster in workers]
        lengths += [(cluster, round(seconds * 1_000)) for cluster in turns]
        schedule, at = [], time.time_ns() // 1_000_000 + 200
        for cluster, length in lengths:
            schedule.append((cluster, at, at + length))
            at += length + GAP_MS
        for cluster, worker in workers.items():
            worker.create("turns", "".join(f"{a} {b}\n" for c, a, b in schedule if c is cluster))
        time.sleep(max(at / 1_000 - time.time(), 0))

        runs = {beginning: Run([], seconds) for _, beginning, _ in schedule}
        for cluster, worker in workers.items():
            for first, *latencies in wait_for(
                worker, "turn", handlers * (turns.count(cluster) + 1)
            ):
                runs[int(first)].latencies += [int(latency) / 1e6 for latency in latencies]
    measured = list(runs.values())[len(workers) :]
    if not all(run.latencies for run in measured):
        raise RuntimeError("a worker has missed its turn; raise --seconds")
    return measured
