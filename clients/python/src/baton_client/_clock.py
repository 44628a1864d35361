"""A clock that counts the time during which the machine is suspended.

A lease needs it: after a suspension, `time.monotonic` on Linux says that no time has passed.
"""

from __future__ import annotations

import sys
import time

MS = 1_000_000
SECOND = 1_000_000_000

if sys.platform == "linux":

    def now() -> int:
        """Nanoseconds since an unknown start."""
        return time.clock_gettime_ns(time.CLOCK_BOOTTIME)

elif sys.platform == "darwin":
    # Goes on while the system is asleep: clock_gettime(3). `time.monotonic` does not.

    def now() -> int:
        """Nanoseconds since an unknown start."""
        return time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW)

elif sys.platform == "win32":
    # QueryPerformanceCounter, which counts standby and hibernation ("Acquiring high-resolution time
    # stamps" in the documentation of Windows).

    def now() -> int:
        """Nanoseconds since an unknown start."""
        return time.perf_counter_ns()

else:
    # Counts what the wall clock gains on the monotonic clock. A wall clock that is set forward ends
    # a lease too early, which is safe.
    _gained = time.time_ns() - time.monotonic_ns()
    _start = _gained

    def now() -> int:
        """Nanoseconds since an unknown start."""
        global _gained
        _gained = max(_gained, time.time_ns() - time.monotonic_ns())
        return time.monotonic_ns() + _gained - _start


def after(seconds: float) -> int:
    """The time that is so many seconds from now. They may be infinite."""
    return now() + int(min(seconds, 1e9) * SECOND)
