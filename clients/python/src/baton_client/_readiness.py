"""What the calls of `prepare` say about the process, for a readiness probe."""

# A failure counts this long if no call follows. It outlasts the time for which the coordinator
# avoids a failing member, so a broken process is retried before its failure expires.
FAILURE_RETENTION_SECONDS = 900.0


class Readiness:
    """The supervisor's thread changes it, and any thread may read it.

    A cancelled call neither succeeds nor fails. Times are those of `time.monotonic`.
    """

    def __init__(self) -> None:
        # The calls whose states wait for their grant or are in use.
        self._states: set[object] = set()
        # Whether the last call has succeeded, and until when the last failure counts.
        self._has_succeeded = False
        self._fails_until = float("-inf")

    def note_success(self, call: object) -> None:
        self._states.add(call)
        self._has_succeeded = True

    def note_failure(self, now: float) -> None:
        self._fails_until = now + FAILURE_RETENTION_SECONDS
        self._has_succeeded = False

    def drop_state(self, call: object) -> None:
        self._states.discard(call)

    def is_in_doubt(self, is_preparing: bool, now: float) -> bool:
        """Whether the process has yet to show that it can prepare a partition."""
        if self._has_succeeded or self._states:
            return False
        return is_preparing or now < self._fails_until
