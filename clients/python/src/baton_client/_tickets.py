"""Administrative changes, of which no attempt undoes a change that begins after the call.

Each attempt carries a one-use ticket from the group's leader. Fetching the next ticket invalidates
the last one. If the call fails instead, it waits until the last ticket has expired.
"""

import asyncio
import re

from . import _clock
from ._blocking import Caller, Stopped, block_on, result_of, send
from ._errors import BatonError, NoAnswer
from ._http import Client
from ._machine import Json
from ._tasks import sleep

# A ticket is valid for this part of its attempt's time limit, because clocks drift.
VALID_SHARE = 0.9
TICKET_EXPIRED = 428
# A mock server may lack the route for tickets.
NOT_FOUND = 404
_FORMAT = re.compile("[0-9a-fA-F]{32}")


class Change:
    """One call. Its first attempt has `attempt_seconds`, and so has each new connection."""

    def __init__(
        self,
        caller: Caller,
        tickets_path: str,
        method: str,
        path: str,
        body: object,
        attempt_seconds: float,
    ) -> None:
        self._caller = caller
        self._tickets_path = tickets_path
        self._method = method
        self._path = path
        self._body = body
        self._attempt_seconds = attempt_seconds
        self._ticket: str | None = None
        # Until this time of `_clock`, an attempt that was sent may still take effect.
        self._unsettled_until = 0
        self._is_cancelled = False

    def run(self, timeout: float) -> Json:
        try:
            return self._caller.retry(self._attempt, timeout, self._attempt_seconds)
        except BatonError:
            block_on(sleep((self._unsettled_until - _clock.now()) / _clock.SECOND))
            raise

    async def run_async(self, timeout: float) -> Json:
        """The thread outlives a cancelled task, but sends no further attempt."""
        try:
            return await asyncio.to_thread(self.run, timeout)
        finally:
            self._is_cancelled = True

    async def _attempt(self, client: Client, seconds: float, end: int) -> Json:
        self._stop_if_cancelled()
        await self._replace_ticket(client, seconds)
        self._stop_if_cancelled()
        if _clock.now() >= end:
            raise NoAnswer("no time was left to send the change")
        if self._ticket is None:
            seconds = min(seconds, (end - _clock.now()) / _clock.SECOND)
        else:
            self._unsettled_until = _clock.after(seconds)
        response = await send(
            client,
            self._method,
            self._path,
            self._body,
            seconds,
            self._ticket,
            self._attempt_seconds,
        )
        if response.status == TICKET_EXPIRED or not response.body.get("retriable"):
            self._unsettled_until = 0
        return result_of(response)

    async def _replace_ticket(self, client: Client, seconds: float) -> None:
        """The call has no ticket afterwards only if the cluster has never issued it one."""
        request: Json = {"valid_for_ms": max(int(seconds * 1_000 * VALID_SHARE), 1)}
        if self._ticket is not None:
            request["replaces"] = self._ticket
        response = await send(
            client, "POST", self._tickets_path, request, seconds, None, self._attempt_seconds
        )
        ticket = None if response.status == NOT_FOUND else result_of(response).get("ticket")
        if ticket is None and self._ticket is None:
            return
        if not isinstance(ticket, str) or not _FORMAT.fullmatch(ticket):
            raise NoAnswer("the node did not issue a ticket for the change")
        self._ticket = ticket
        self._unsettled_until = 0

    def _stop_if_cancelled(self) -> None:
        if self._is_cancelled:
            raise Stopped
