"""What all tests in Python share, as those in Rust share chaos-tests/testkit."""

import os
import random
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache
from itertools import chain, repeat
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# With this prefix, Linux kills a command when the thread that started it exits or is killed.
WITH_PARENT = [path, "--pdeathsig", "KILL"] if (path := shutil.which("setpriv")) else []

# As in chaos-tests/testkit/src/ports.rs, a UDP socket on a block's first port is its lock.
PORTS, BLOCK = range(10_000, 16_992), 16
_locks = ExitStack()


def baton_path() -> Path:
    """Where the server binary is expected. The other Rust programs are next to it."""
    if name := os.environ.get("BATON"):
        return Path(shutil.which(name) or name).absolute()
    built = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug" / "baton"
    if built.exists():
        rebuild("-p", "baton-server")
    return built


@cache
def rebuild(*selection: str) -> None:
    """Brings a Rust program up to date, so that no test uses one from an older commit."""
    # With the variables that `cargo run` sets, cargo would compile some dependencies again.
    inherited = ("CARGO_PKG_", "CARGO_MANIFEST_")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(inherited)}
    subprocess.run(["cargo", "build", "--quiet", *selection], cwd=ROOT, env=environment, check=True)


def wait_until[T](
    condition: Callable[[], T | None],
    seconds: float = 60,
    what: str = "the condition",
    interval: float = 0.05,
) -> T:
    """Polls `condition` until it returns a true value, and returns that value."""
    began = time.monotonic()
    while not (result := condition()):
        waited = time.monotonic() - began
        assert waited < seconds, f"timed out after {seconds} s: {what}; last: {result!r}"
        # Short waits are precise, and long ones cheap.
        time.sleep(max(interval, min(waited / 10, 0.2)))
    return result


def reserve_ports(count: int) -> range:
    """Reserves consecutive ports on loopback until this process exits."""
    starts = range(PORTS.start, PORTS.stop - count + 1, BLOCK)
    for first in random.SystemRandom().sample(starts, len(starts)):
        if _try_reserve(ports := range(first, first + count)):
            return ports
    raise AssertionError(f"no {count} consecutive ports are free in {PORTS}")


_single_ports = chain.from_iterable(map(reserve_ports, repeat(BLOCK)))


def reserve_port() -> int:
    # The Fetch standard blocks this port, so Node.js could not call a server on it.
    return next(port for port in _single_ports if port != 10_080)


def _try_reserve(ports: range) -> bool:
    with ExitStack() as locks:
        try:
            for port in ports[::BLOCK]:
                locks.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port))
            for port in ports:
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            return False
        _locks.push(locks.pop_all())
        return True


def accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
