"""The time limits of a call's attempts. They double after a timeout, so a slow cluster answers."""

from . import _clock

# A node works no longer on a request.
LONGEST_SECONDS = 30.0
# A failed attempt has timed out after this part of its limit, as its ticket then has.
TIMED_OUT_SHARE = 0.9


def limit_after_failure(seconds: float, began: int) -> float:
    """The next attempt's limit, if one that `began` at this time of `_clock` had `seconds`."""
    has_timed_out = (_clock.now() - began) / _clock.SECOND >= TIMED_OUT_SHARE * seconds
    return max(min(2 * seconds, LONGEST_SECONDS), seconds) if has_timed_out else seconds
