"""The clock of timers, and the lease clock.

`now` counts the time during which the machine is suspended, which `time.monotonic` on Linux does
not. Neither counts the pause of a checkpointed container, which shows only as a jump of the wall
clock. So `lease_now` adds the wall clock's forward jumps.
"""

import sys
import time
from collections.abc import Callable

MS = 1_000_000
SECOND = 1_000_000_000
# A larger change of the wall clock's lead is a jump.
JUMP_MIN = 50 * MS
# A measurement of the lead that takes longer was interrupted.
MEASUREMENT_MAX = 10 * MS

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
    # A suspension shows as a jump of the wall clock.

    def now() -> int:
        """Nanoseconds since an unknown start."""
        return time.monotonic_ns()


def _wall() -> int:
    if sys.platform == "win32":
        return time.time_ns()
    # Not `time.time_ns`, which a program's tests may replace.
    return time.clock_gettime_ns(time.CLOCK_REALTIME)


class Jumps:
    """Sums the forward jumps of `wall` relative to `clock`. It is thread-safe without a lock."""

    def __init__(self, clock: Callable[[], int], wall: Callable[[], int]) -> None:
        self._clock, self._wall = clock, wall
        # The wall clock's lead after the last jump in either direction, and the sum.
        self._state = (self._measure_lead(), 0)

    def total(self) -> int:
        """Includes every jump before this call, and never decreases."""
        while True:
            known = reference, total = self._state
            # A pause between the two readings makes the lead larger, so it hides no forward jump.
            clock = self._clock()
            if abs(self._wall() - clock - reference) <= JUMP_MIN:
                return total
            lead = self._measure_lead()
            if abs(lead - reference) <= JUMP_MIN:
                return total
            updated = (lead, total + max(lead - reference, 0))
            # Python switches threads at calls, so none may come between the read and the write.
            if self._state is known:
                self._state = updated
                return updated[1]

    def _measure_lead(self) -> int:
        while True:
            before, wall, after = self._clock(), self._wall(), self._clock()
            if after - before <= MEASUREMENT_MAX:
                return wall - after


jumps = Jumps(now, _wall)


def lease_now() -> int:
    """The time with which guards compare their deadlines."""
    return jumps.total() + now()


def after(seconds: float) -> int:
    """The time that is so many seconds from now. They may be infinite."""
    return now() + int(min(seconds, 1e9) * SECOND)
