"""Runs the workers and scenarios of each release since 0.9.0 with today's libraries and server.

They are unchanged, except for the edits in upgrade_steps.py. Only the scenarios in differences.txt
may fail. `cargo xtask soak compatibility` starts this script.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

from libraries import run
from testkit import ROOT, WITH_PARENT, baton_path
from upgrade_steps import apply_upgrade_steps

# The commit of each released version, oldest first.
COMMITS = dict(re.findall(r"^(\d\S*) (\w+)$", (ROOT / "xtask/releases.txt").read_text(), re.M))
RELEASES = list(COMMITS)[list(COMMITS).index("0.9.0") :]
# The files that come from today. Tests, workers, examples and documents come from the release.
LIBRARY = re.compile(
    r"clients/(python/src/|java/src/main/|typescript/(src/|build\.js|tsconfig\.json)"
    r"|go/(?!examples/|.*_test\.go$).*\.go$)"
)
# Cargo needs today's whole workspace, so for Rust these files move the other way.
RUST_WORKERS = "clients/rust/examples"
BASE = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "compatibility"

# Whether each test that has run has passed.
Results = dict[str, bool]


def copy_today(target: Path, is_wanted: Callable[[str], object]) -> None:
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=ROOT)
    for name in filter(is_wanted, names.split("\0")):
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target / name)


def build(release: str) -> None:
    """Checks out the release, replaces its libraries with today's, and installs its workers."""
    tree = BASE / release
    shutil.rmtree(tree, ignore_errors=True)
    run("git", "clone", "--shared", "--no-checkout", ROOT, tree)
    run("git", "checkout", "--detach", COMMITS[release], cwd=tree)
    for name in filter(LIBRARY.match, run("git", "ls-files", cwd=tree).splitlines()):
        (tree / name).unlink()
    copy_today(tree, LIBRARY.match)
    apply_upgrade_steps(release, tree)
    node = Path("clients/typescript")
    (tree / node / "node_modules").symlink_to(ROOT / node / "node_modules")
    shutil.copytree(ROOT / node / "dist", tree / node / "dist")
    (tree / "target/debug").mkdir(parents=True)
    shutil.copy(baton_path(), tree / "target/debug/baton")
    build_rust_workers(tree)
    execute(tree, "install.py", str(tree / "installed")).check_returncode()


def build_rust_workers(tree: Path) -> None:
    workspace = BASE / "workspace"
    shutil.rmtree(workspace, ignore_errors=True)
    copy_today(workspace, lambda name: not name.startswith(RUST_WORKERS))
    shutil.copytree(tree / RUST_WORKERS, workspace / RUST_WORKERS)
    options = ["--target-dir", BASE / "build", "--example=scenario", "--example=counters"]
    run("cargo", "build", "-p", "baton-client", *options, cwd=workspace)
    shutil.copytree(BASE / "build/debug/examples", tree / "target/debug/examples")


def execute(tree: Path, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Runs Python among the release's scenarios."""
    environment = os.environ | {
        "BATON": str(tree / "target/debug/baton"),
        "BATON_INSTALLED": str(tree / "installed"),
        "BATON_NO_SKIPS": "1",
        "GOFLAGS": "-buildvcs=false",
    }
    command = [*WITH_PARENT, sys.executable, *arguments]
    return subprocess.run(command, cwd=tree / "clients/scenarios", env=environment)


def run_scenarios(tree: Path) -> Results:
    report = tree / "scenarios.xml"
    report.unlink(missing_ok=True)
    options = ["-q", "-n3", "--continue-on-collection-errors", f"--junitxml={report}"]
    execute(tree, "-m", "pytest", *options)
    results: Results = {}
    for case in ElementTree.parse(report).iter("testcase"):
        name = f"{case.get('classname', '')} {case.get('name')}".strip()
        outcomes = {child.tag for child in case}
        if "skipped" not in outcomes:
            results[name] = results.get(name, True) and not outcomes & {"failure", "error"}
    return results


def find_surprises(release: str, results: Results) -> list[str]:
    if not results:
        return ["no scenario has run"]
    failed = {name for name, has_passed in results.items() if not has_passed}
    unexpected, surprises = set(failed), []
    for line in Path(__file__).with_name("differences.txt").read_text().splitlines():
        may_pass = line.startswith("? ")
        entry = line.removeprefix("? ")
        if (test := entry.removeprefix(f"{release} ")) != entry:
            pattern = ".*".join(map(re.escape, test.split("*")))
            intended = {name for name in failed if re.fullmatch(pattern, name)}
            unexpected -= intended
            if not intended and not may_pass:
                surprises.append(f"is listed in differences.txt, but did not fail: {test}")
    return surprises + [f"failed: {name}" for name in sorted(unexpected)]


def test(release: str) -> None:
    results = run_scenarios(BASE / release)
    print(f"{release}: {sum(results.values())} of {len(results)} passed", flush=True)
    if surprises := find_surprises(release, results):
        sys.exit("\n  ".join(["unintended differences:", *surprises]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("step", choices=["build", "run"], help="`run` needs an earlier `build`")
    parser.add_argument("--release", action="append", choices=RELEASES, help="default: all")
    arguments = parser.parse_args()
    for release in arguments.release or RELEASES:
        (build if arguments.step == "build" else test)(release)


if __name__ == "__main__":
    main()
