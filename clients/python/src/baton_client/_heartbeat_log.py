"""Logs what heartbeats reveal, without repeating it."""

import logging
from collections.abc import Callable

from ._http import Response
from ._log import printable

# A failure of a member that has a lease is a warning from this many in a row.
FAILURES_TO_WARN = 3


class HeartbeatLog:
    def __init__(self, say: Callable[[int, str], None], has_lease: Callable[[], bool]) -> None:
        self._say, self._has_lease = say, has_lease
        # What has been logged and is still true.
        self._notices: list[str] = []
        self._causes: set[str] = set()
        self._failures = 0

    def report_cause(self, level: int, cause: str, detail: str = "") -> None:
        """Logs each cause once, until a heartbeat succeeds."""
        if cause not in self._causes:
            self._causes.add(cause)
            self._say(level, printable(cause + detail))

    def report_failure(self, cause: str, detail: str = "") -> None:
        # One failed node is routine while the others answer.
        self._failures += 1
        if self._failures >= FAILURES_TO_WARN or not self._has_lease():
            self.report_cause(logging.WARNING, f"retrying after {cause}", detail)
        else:
            self._say(logging.DEBUG, printable(cause + detail))

    def report_problem(self, response: Response) -> None:
        problem = response.body
        code, detail = str(problem.get("code")), f": {problem.get('detail')}"
        if problem.get("retriable"):
            self.report_failure(code, detail)
        else:
            cause = f"the cluster rejected this member, retrying: {code}"
            self.report_cause(logging.ERROR, cause, detail)

    def report_success(self, response: Response) -> None:
        if self._causes:
            self._say(logging.INFO, "connected")
        self._causes, self._failures = set(), 0
        # A revocation that is not confirmed yet is usual while a handler finishes.
        notices = [
            str(notice.get("detail"))
            for notice in response.body.get("notices", [])
            if notice.get("code") != "REVOCATION_UNCONFIRMED"
        ]
        for notice in notices:
            if notice not in self._notices:
                self._say(logging.WARNING, printable(notice))
        self._notices = notices
