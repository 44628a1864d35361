"""Limits the CPU time of a node with a cgroup, as a container's runtime does. Needs root."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import Node, Skipped

CGROUPS = Path("/sys/fs/cgroup")
IS_VERSION_1 = (CGROUPS / "cpu" / "cpu.cfs_quota_us").exists()
PERIOD_US = 20_000
# The kernel's minimum. A smaller share needs a longer period.
QUOTA_MIN_US = 1_000


def cpu_seconds(node: Node) -> float:
    """The CPU time of all its threads."""
    assert node.process
    return time.clock_gettime(~node.process.pid << 3 | 2)


class CpuLimit:
    def __init__(self, path: Path) -> None:
        self.path = path

    def set(self, cores: float) -> None:
        quota = max(QUOTA_MIN_US, round(PERIOD_US * cores))
        period = round(quota / cores)
        if IS_VERSION_1:
            (self.path / "cpu.cfs_period_us").write_text(str(period))
            (self.path / "cpu.cfs_quota_us").write_text(str(quota))
        else:
            (self.path / "cpu.max").write_text(f"{quota} {period}")


@contextmanager
def cpu_limit(node: Node) -> Iterator[CpuLimit]:
    """Applies to the processes that the node starts from now on. The block ends the last one."""
    parent = CGROUPS / "cpu" if IS_VERSION_1 else CGROUPS
    path = parent / f"baton-{os.getpid()}-{node.number}"
    try:
        path.mkdir()
    except OSError as error:
        raise Skipped(f"cannot create a cgroup: {error}") from error
    # The node gets all of its limit even if the workers keep the machine busy.
    weight, highest = ("cpu.shares", 262_144) if IS_VERSION_1 else ("cpu.weight", 10_000)
    (path / weight).write_text(str(highest))
    node.prefix = ["sh", "-c", f'echo $$ > {path}/cgroup.procs && exec "$@"', "sh"]
    try:
        yield CpuLimit(path)
    finally:
        if node.process:
            node.process.kill()
            node.end()
        node.prefix = []
        path.rmdir()
