"""Which server gets the next request.

An overloaded node lets new connections wait, so heartbeats stay where they have one. Other requests
never move them, and if the named leader is silent, they return to the node that named it.
"""

import re

_HEARTBEAT_OR_LEAVE = re.compile(r"/v1/groups/[^/]+/members/")


class ServerOrder:
    """Servers are numbered from 0, and requests are given by their paths."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._heartbeats = self._others = 0
        # The server that has accepted the last heartbeat.
        self._accepted_by: int | None = None

    def begin(self, server: int) -> None:
        self._heartbeats = self._others = server

    def next(self, path: str) -> int:
        return self._heartbeats if _HEARTBEAT_OR_LEAVE.match(path) else self._others

    def note_answer(self, path: str, server: int, following: int, is_success: bool) -> None:
        self._others = following
        if _HEARTBEAT_OR_LEAVE.match(path):
            self._heartbeats = following
            self._accepted_by = server if is_success else None

    def note_silence(self, path: str, server: int) -> None:
        """Changes nothing if another request has already left the server."""
        following = (server + 1) % self._count
        if self._others == server:
            self._others = following
        if _HEARTBEAT_OR_LEAVE.match(path) and self._heartbeats == server:
            former, self._accepted_by = self._accepted_by, None
            self._heartbeats = following if former is None or former == server else former
