"""Builds and installs the scenarios' packages, so that no compiler runs beside a test.

Afterwards, run pytest with BATON_INSTALLED=DIR.
"""

import argparse
import fcntl
import os
import pickle
import shutil
import sys
import time
import traceback
from collections.abc import Iterable
from pathlib import Path

import libraries
from libraries import IS_SOAK, Installation, Unavailable
from projects import PROJECTS

INSTALLERS = libraries.INSTALLERS | PROJECTS
SOAK_PACKAGES = [*libraries.SOAK_PACKAGES, *PROJECTS]


def install(base: Path, package: str) -> None:
    """Records a failure instead of raising it, so that the other packages are still tested."""
    folder, record = base / package, base / f"{package}.pickle"
    record.unlink(missing_ok=True)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    try:
        result = INSTALLERS[package](folder)
    except Unavailable as reason:
        result = reason
    except Exception:
        result = RuntimeError(f"{package} cannot be installed:\n{traceback.format_exc()}")
    record.write_bytes(pickle.dumps(result))


def install_missing(base: Path, packages: Iterable[str]) -> None:
    """Of pytest-xdist's processes, one installs and the others wait."""
    with (base / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for package in packages:
            if not (base / f"{package}.pickle").exists():
                install(base, package)


def load(base: Path, package: str) -> Installation:
    result = pickle.loads((base / f"{package}.pickle").read_bytes())
    if isinstance(result, Exception):
        raise result
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("base", metavar="DIR", type=Path, help="a directory for this purpose only")
    parser.add_argument("packages", metavar="PACKAGE", nargs="*", help="default: all")
    arguments = parser.parse_args()
    if unknown := set(arguments.packages) - INSTALLERS.keys():
        parser.error(f"unknown package {min(unknown)}; choose from {', '.join(INSTALLERS)}")
    base, failed = arguments.base.resolve(), []
    usual = [package for package in INSTALLERS if IS_SOAK or package not in SOAK_PACKAGES]
    for package in arguments.packages or usual:
        began = time.monotonic()
        install(base, package)
        try:
            load(base, package)
            print(f"installed {package} in {time.monotonic() - began:.0f} s", flush=True)
        except (Unavailable, RuntimeError) as error:
            is_skipped = isinstance(error, Unavailable) and not os.environ.get("BATON_NO_SKIPS")
            print("SKIPPED:" if is_skipped else "FAILED:", error, flush=True)
            if not is_skipped:
                failed.append(package)
    if failed:
        sys.exit(f"not installed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
