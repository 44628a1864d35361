"""Runs the tests of each release since 0.9.0 with today's libraries and server.

The tests are unchanged, except for the edits in upgrade_steps.py. Only those in differences.txt
may fail. `cargo xtask soak compatibility` starts this script.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

from libraries import run
from testkit import ROOT, WITH_PARENT, baton_path
from upgrade_steps import apply_upgrade_steps

# The commit of each released version, oldest first.
COMMITS = dict(re.findall(r"^(\d\S*) (\w+)$", (ROOT / "xtask/releases.txt").read_text(), re.M))
RELEASES = list(COMMITS)[list(COMMITS).index("0.9.0") :]
# The files that come from today. Tests, workers, examples and documents come from the release.
# The vectors record the internal steps of today's state machine, so they belong to the libraries.
LIBRARY = re.compile(
    r"clients/(vectors/|python/src/|java/src/main/|typescript/(src/|build\.js|tsconfig\.json)"
    r"|go/(?!examples/|.*_test\.go$).*\.go$)"
)
# Cargo needs today's whole workspace, so for Rust these files move the other way.
RUST_TESTS = ("clients/rust/tests", "clients/rust/examples")
# The program that records the vectors stays with them.
RECORDER = "clients/rust/examples/vectors"
BASE = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "compatibility"
SUITE_SECONDS = 3 * 3_600
# A test that fails leaves its member running, which would keep the process alive.
# Node.js's --test-force-exit would truncate the report.
NODE_EXIT = """import { after } from 'node:test';
after(() => setTimeout(() => process.exitCode && process.exit(), 10_000).unref());
"""

# Whether each test that has run has passed.
Results = dict[str, bool]


def copy_today(target: Path, is_wanted: Callable[[str], object]) -> None:
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=ROOT)
    for name in filter(is_wanted, names.split("\0")):
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target / name)


def check_out(release: str) -> Path:
    """A checkout of the release in which today's libraries have replaced its own."""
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
    build_rust_examples(tree)
    return tree


def build_rust_examples(tree: Path) -> None:
    workspace = BASE / "workspace"
    shutil.rmtree(workspace, ignore_errors=True)
    copy_today(workspace, lambda name: not name.startswith(RUST_TESTS))
    for folder in RUST_TESTS:
        shutil.copytree(tree / folder, workspace / folder)
    shutil.copytree(ROOT / RECORDER, workspace / RECORDER, dirs_exist_ok=True)
    run(*cargo("build"), "--example=scenario", "--example=counters", cwd=workspace)
    (tree / "target/debug/examples").symlink_to(BASE / "build/debug/examples")


def cargo(command: str) -> list[str]:
    return ["cargo", command, "-p", "baton-client", "--target-dir", str(BASE / "build")]


def execute(tree: Path, folder: Path, *command: str | Path) -> str:
    """Returns the output of a test runner, and adds it to the suite's log."""
    environment = {k: v for k, v in os.environ.items() if k != "BATON_INSTALLED"}
    environment |= {"BATON": str(tree / "target/debug/baton"), "BATON_NO_SKIPS": "1"}
    environment |= {"PYTHONPATH": str(tree / "clients/python/src"), "GOFLAGS": "-buildvcs=false"}
    log = tree / f"{folder.name}.log"
    with log.open("a") as output:
        start = output.tell()
        subprocess.run(
            [*WITH_PARENT, *command],
            cwd=folder,
            env=environment,
            stdout=output,
            stderr=output,
            timeout=SUITE_SECONDS,
        )
    return log.read_bytes()[start:].decode(errors="replace")


def read_junit(reports: Iterable[Path]) -> Results:
    results: Results = {}
    for report in filter(Path.exists, reports):
        for case in ElementTree.parse(report).iter("testcase"):
            name = f"{case.get('classname', '')} {case.get('name')}".strip()
            outcomes = {child.tag for child in case}
            if "skipped" not in outcomes:
                results[name] = results.get(name, True) and not outcomes & {"failure", "error"}
    return results


def run_pytest(suite: str, tree: Path) -> Results:
    report = tree / f"{suite}.xml"
    options = ["-q", "-n5", "--continue-on-collection-errors", f"--junitxml={report}"]
    execute(tree, tree / "clients" / suite, sys.executable, "-m", "pytest", *options)
    return read_junit([report])


def run_node(tree: Path) -> Results:
    folder, report = tree / "clients/typescript", tree / "typescript.xml"
    (tree / "exit.mjs").write_text(NODE_EXIT)
    options = ["--test", "--test-timeout=600000", "--test-concurrency=3"]
    options += [f"--import={tree / 'exit.mjs'}"]
    for reporter, destination in (("junit", report), ("spec", "stdout")):
        options += [f"--test-reporter={reporter}", f"--test-reporter-destination={destination}"]
    execute(tree, folder, "node", *options, *sorted(folder.glob("test/*.test.js")))
    return read_junit([report])


def run_go(tree: Path) -> Results:
    output = execute(tree, tree / "clients/go", "go", "test", "-json", "-count=1", "./...")
    events = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    results = dict.fromkeys(re.findall(r"^FAIL\s+(\S+)", output, re.M), False)
    for event in events:
        if event["Action"] in ("pass", "fail"):
            name = f"{event['Package']} {event.get('Test', '')}".strip()
            results[name] = event["Action"] == "pass"
    return results


def run_java(tree: Path) -> Results:
    folder = tree / "clients/java"
    output = execute(tree, folder, "mvn", "-B", "test", "-Dmaven.test.failure.ignore")
    results = read_junit(folder.glob("target/surefire-reports/*.xml"))
    return results if "BUILD SUCCESS" in output else {}


def run_rust(tree: Path) -> Results:
    """A test program that does not compile or finish counts as one failed test."""
    folder, results = BASE / "workspace/clients/rust", {}
    programs = [path.stem for path in folder.glob("tests/*.rs")]
    for program in programs + [path.parent.name for path in folder.glob("tests/*/main.rs")]:
        output = execute(tree, folder, *cargo("test"), "--test", program)
        if "\ntest result: " not in output:
            results[program] = False
        failed = output.partition("\nfailures:\n")[2].split()
        for name in re.findall(r"test (\S+) \.\.\. ", output):
            results[f"{program} {name}"] = name not in failed
    return results


SUITES: dict[str, Callable[[Path], Results]] = {
    "rust": run_rust,
    "go": run_go,
    "java": run_java,
    "python": partial(run_pytest, "python"),
    "typescript": run_node,
    "scenarios": partial(run_pytest, "scenarios"),
}


def find_surprises(release: str, suite: str, results: Results) -> list[str]:
    if not results:
        return ["the tests did not run to the end"]
    failed = {name for name, has_passed in results.items() if not has_passed}
    unexpected, surprises = set(failed), []
    for line in Path(__file__).with_name("differences.txt").read_text().splitlines():
        may_pass = line.startswith("? ")
        entry = line.removeprefix("? ")
        if (test := entry.removeprefix(f"{release} {suite} ")) != entry:
            pattern = ".*".join(map(re.escape, test.split("*")))
            intended = {name for name in failed if re.fullmatch(pattern, name)}
            unexpected -= intended
            if not intended and not may_pass:
                surprises.append(f"is listed in differences.txt, but did not fail: {test}")
    return surprises + [f"failed: {name}" for name in sorted(unexpected)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", action="append", choices=RELEASES, help="default: all")
    parser.add_argument("--suite", action="append", choices=SUITES, help="default: all")
    arguments, logs = parser.parse_args(), []
    for release in arguments.release or RELEASES:
        tree = check_out(release)
        for suite in arguments.suite or SUITES:
            results = SUITES[suite](tree)
            surprises = find_surprises(release, suite, results)
            summary = f"{release} {suite}: {sum(results.values())} of {len(results)} passed"
            print(summary, *surprises, sep="\n  ", flush=True)
            if surprises:
                logs.append(str(tree / f"{suite}.log"))
    if logs:
        sys.exit(f"unintended differences; see {', '.join(logs)}")


if __name__ == "__main__":
    main()
