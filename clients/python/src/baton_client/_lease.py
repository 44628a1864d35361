"""The lease thread: drives the state machine and talks to the cluster.

It uses nothing that the program can replace, fill or hold: no event loop, no executor, no lock and
no logging. Whatever touches the program is passed to the supervisor.
"""

import logging
import secrets
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Protocol
from urllib.parse import quote, urlencode

from . import _clock, _native
from ._access import Access
from ._errors import Lost, NoAnswer, Refused
from ._guard import Guard
from ._heartbeat_log import HeartbeatLog
from ._http import Client
from ._log import names, printable
from ._machine import (
    Cap,
    Config,
    Effect,
    Grant,
    Granted,
    Heartbeat,
    Joined,
    Json,
    Lease,
    Lose,
    Machine,
    Partition,
    Revoke,
    Stop,
)
from ._meter import Meter
from ._requests import RETRY_SECONDS, Commit, Read, Requests
from ._stalls import Stalls
from ._survey import NoCluster
from ._tasks import NEVER, Task, Wait, sleep, wait_for_any
from ._upcoming import PreparationId, Prepare, UpcomingEffect, Use

LEAVE_SECONDS = 5.0
# The thread wakes at least this often, so it notices a jump of the wall clock, and guards can tell
# when it is starved.
TICK_SECONDS = 0.25
LATE_SECONDS = 0.2
# Once starved, it keeps handlers paused for some short turns: a heartbeat needs the GIL many times.
CATCH_UP_TURNS = 10
CATCH_UP_SECONDS = 0.01
# A heartbeat lists all partitions that are stopping or stalled. So the next confirmation waits this
# long for each of them, and takes along what happens meanwhile.
CONFIRM_SECONDS_PER_PARTITION = 50e-6
# Partitions that one heartbeat gives up. With their reasons, more could exceed the limit of a body.
GIVE_UP_MAX = 400
_RESPONSE_FIELDS = ("lease_ms", "member_epoch", "assignment_revision", "heartbeat_interval_ms")


class Listener(Protocol):
    """The supervisor. The lease thread calls the methods through `post`."""

    @property
    def responded(self) -> int:
        """When the program last showed that it can run handlers, on `_clock`."""

    def post(self, call: Callable[[], object]) -> None: ...

    def say(self, level: int, message: str) -> None: ...

    def on_joined(self) -> None: ...

    def on_upcoming(self, effect: UpcomingEffect) -> None: ...

    def on_granted(self, guards: list[Guard]) -> None: ...

    def on_revoked(self, guards: list[Guard]) -> None: ...

    def on_lost(self, guards: list[Guard], reason: str, held_until: int) -> None: ...

    def on_ended(self, error: BaseException | None) -> None: ...


class LeaseKeeper:
    """Keeps a member in its group. The public methods may be called on any thread."""

    def __init__(
        self,
        group: str,
        config: Config,
        join_fields: Json,
        access: Access,
        stall_timeout: float,
        listener: Listener,
    ) -> None:
        self.group = group
        # The end of the lease on the lease clock, for guards.
        self.deadline = 0
        # Until when the cluster may hold the partitions, on `_clock`. A jump does not move it:
        # after a mere step of the wall clock, the cluster's lease is still running.
        self._held_until = 0
        self.due = NEVER
        self._late_turns = 0
        self.has_own_load = False
        self.is_leave_accepted = False
        self.guards: dict[Partition, Guard] = {}
        self.guards_by_key: dict[str, Guard] = {}
        # What each join has in addition to the state machine's fields.
        self._join_fields = join_fields
        self._listener = listener
        self._stall_timeout = stall_timeout
        self._mailbox, self._poller = _native.Mailbox(), _native.Poller()
        self._machine = Machine(config, lambda: secrets.randbits(128))
        self._meter = Meter()
        self._stalls = Stalls("prepares" in join_fields)
        self._http = Client(access)
        self._tasks: list[Task[None]] = []
        self._heartbeat: Task[None] | None = None
        # The heartbeat whose outcome counts. A replaced long poll runs out, because the cluster can
        # take a closed connection for a crash.
        self._awaited: Heartbeat | None = None
        self._leaves_by = NEVER
        self._requests = Requests(group, self._http, self._machine, self._spawn)
        # Handlers and preparations that have ended, and what is given up, until `_confirm_at`.
        self._prepared: list[tuple[PreparationId, str | None]] = []
        self._finished: list[Granted] = []
        self._given_up: dict[Guard, str] = {}
        self._confirm_at = 0
        self._log = HeartbeatLog(self._say, lambda: self.connected)
        self._has_ended = False

    def start(self) -> None:
        _native.start_thread(self._run)

    @property
    def connected(self) -> bool:
        is_member = not self._has_ended and self._machine.deadline is not None
        return is_member and _clock.lease_now() < self.deadline

    @property
    def is_cut_off(self) -> bool:
        return self._machine.is_cut_off

    @property
    def cluster(self) -> str | None:
        return self._http.identity.cluster

    def leave(self, seconds: float, finish_seconds: float | None = None) -> None:
        """With `finish_seconds`, works while successors prepare, until only that time is left."""
        self._mailbox.post(partial(self._begin_leave, seconds, finish_seconds))

    def prepared(self, preparation: PreparationId, error: str | None) -> None:
        self._mailbox.post(lambda: self._prepared.append((preparation, error)))

    def close_inherited(self) -> None:
        """In a forked child, which would keep the long poll of a crashed parent open."""
        self._http.close_inherited()

    def finish(self, guard: Guard) -> None:
        """Nothing uses the partition any more."""
        self._mailbox.post(lambda: self._finished.append(guard._granted))

    def give_up(self, guard: Guard, reason: str) -> None:
        """Lets another member have the partition."""
        self._mailbox.post(partial(self._given_up.setdefault, guard, reason))

    def note_start(self, guard: Guard) -> None:
        if guard._has_stalled:
            self._mailbox.post(partial(self._stalls.note_start, guard, _clock.now()))

    def note_success(self, guard: Guard) -> None:
        if guard._has_stalled:
            self._mailbox.post(partial(self._stalls.note_success, guard))

    def note_failure(self, guard: Guard, error: str, ran: int) -> None:
        guard._has_stalled = True
        self._mailbox.post(partial(self._stalls.note_failure, guard, error, ran))

    def report_expiry(self, guard: Guard) -> None:
        self._mailbox.post(partial(self._drop_expired, guard))

    def submit(self, request: Read | Commit) -> None:
        if self._has_ended:
            raise Lost("the member has left its group")
        answer = request.answer
        request.answer = lambda outcome: self._listener.post(partial(answer, outcome))
        self._mailbox.post(partial(self._requests.submit, request))

    # On the lease thread.

    def _run(self) -> None:
        error = None
        try:
            while not self._machine.can_leave():
                self._turn()
            self._awaited = None
            leave = self._spawn(self._send_leave())
            while not leave.is_done:
                self._wait(NEVER)
        except BaseException as unexpected:
            error = unexpected
        finally:
            self._has_ended, self.due = True, NEVER
            for guard in self.guards.values():
                guard._is_stopped = guard._is_ending = True
            for task in self._tasks:
                task.cancel()
            self._meter.stop()
            self._http.close()
            self._listener.post(partial(self._listener.on_ended, error))

    def _turn(self) -> None:
        self._note_jumps()
        machine, now = self._machine, _clock.now()
        until = NEVER
        if self._is_stalled(now):
            machine.tick(now)
        else:
            if self._stalls.take_due(now):
                machine.hurry_heartbeat(now)
            if heartbeat := machine.next_heartbeat(now):
                self._awaited = heartbeat
                self._heartbeat = self._spawn(self._send(heartbeat))
            until = min(machine.next_wakeup() or NEVER, self._stalls.due)
        self._apply_effects()
        self._wait(min(until, self._confirm_at) if self._has_news() else until)
        self._confirm()
        self._apply_effects()

    def _note_jumps(self) -> None:
        if (total := _clock.jumps.total()) > self._machine.jumps:
            self._apply_effects()
            self._machine.note_jumps(total, _clock.now())

    def _wait(self, until: int) -> None:
        """Waits for the tasks and the mailbox, and serves those that are ready."""
        self._step(set())
        wait = wait_for_any(self._tasks, min(until, _clock.after(TICK_SECONDS)))
        if self._heartbeat is not None and self._heartbeat.is_done:
            self._heartbeat, wait = None, Wait(wait.events, 0)
        seconds = max(wait.until - _clock.now(), 0) / _clock.SECOND
        if _clock.now() > self.due and self._late_turns < CATCH_UP_TURNS:
            self._late_turns += 1
            seconds = min(seconds, CATCH_UP_SECONDS)
        else:
            self.due, self._late_turns = _clock.after(seconds + LATE_SECONDS), 0
        events = {**wait.events, self._mailbox.fileno(): _native.READ}
        ready = self._poller.ready(events, seconds)
        if _clock.now() > self.due:
            # A response may have arrived while this thread waited for the GIL.
            ready = self._poller.ready(events, 0)
        if self._mailbox.fileno() in ready:
            for call in self._mailbox.take():
                call()
        self._step(ready)

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> Task[None]:
        self._tasks.append(Task(coroutine))
        return self._tasks[-1]

    def _step(self, ready: set[int]) -> None:
        for task in self._tasks:
            if not task.is_done:
                task.step(ready)
        self._tasks = [task for task in self._tasks if not task.is_done]

    def _is_stalled(self, now: int) -> bool:
        """A program that cannot run its handlers must not keep their partitions."""
        if now - self._listener.responded <= self._stall_timeout * _clock.SECOND:
            return False
        self._log.report_cause(
            logging.ERROR,
            f"the program has been blocked for {self._stall_timeout:g} s (`stall_timeout`), so the "
            "lease is not renewed",
        )
        return True

    def _begin_leave(self, seconds: float, finish_seconds: float | None) -> None:
        now = _clock.now()
        if self._machine.config.instance_id is not None:
            # Announcing the leave would move the partitions that a static member keeps.
            self._machine.leave()
        elif finish_seconds is None:
            self._machine.leave_within(_milliseconds(seconds), now)
        else:
            # A second call does not extend the time that the first one has allowed.
            self._leaves_by = min(self._leaves_by, now + _milliseconds(seconds) * _clock.MS)
            ms = max(self._leaves_by - now, 0) // _clock.MS
            self._machine.hand_over(ms, _milliseconds(finish_seconds), now)

    def _has_news(self) -> bool:
        can_give_up = self._machine.given_up_count < GIVE_UP_MAX
        return bool(self._finished or self._prepared or (self._given_up and can_give_up))

    def _confirm(self) -> None:
        now = _clock.now()
        if now < self._confirm_at or not self._has_news():
            return
        for guard in list(self._given_up):
            if self._machine.given_up_count >= GIVE_UP_MAX:
                break
            reason = self._given_up.pop(guard)
            if self._machine.give_up(guard._granted, reason, False, now):
                self._say(logging.ERROR, f"giving up {guard}: {printable(reason)}")
            elif not guard._is_releasing:
                self._say(
                    logging.ERROR, f"keeping {guard}: this cluster cannot move a single partition"
                )
        for preparation, error in self._prepared:
            self._machine.prepared(preparation, error, now)
            if error is None:
                self._stalls.note_prepared(preparation)
        self._prepared = []
        finished, self._finished = self._finished, []
        if finished:
            # Report both; the machine ignores partitions in the other state.
            self._machine.callback_finished("revoke", finished, now)
            self._machine.callback_finished("lost", finished, now)
        listed = self._machine.stopping_count + self._stalls.count
        self._confirm_at = _clock.after(listed * CONFIRM_SECONDS_PER_PARTITION)

    def _drop_expired(self, guard: Guard) -> None:
        """A guard saw the lease expire. A renewal that has arrived just then does not count."""
        self._note_jumps()
        self._machine.tick(_clock.now())
        self._apply_effects()
        if self.guards.get(guard._granted[0]) is guard:
            self._machine.expire(_clock.now())

    async def _send(self, heartbeat: Heartbeat) -> None:
        number = heartbeat.ticket.number
        path = self._member_path(heartbeat.member_id) + "/heartbeat"
        seconds = (heartbeat.timeout_ms + heartbeat.ticket.wait_ms) / 1_000
        joins = heartbeat.body["member_epoch"] == 0
        body = heartbeat.body | (self._join_fields if joins else self._load_field())
        stalled = self._stalls.report(self._machine.has_grant, _clock.now())
        if stalled and heartbeat.ticket.states:
            body["stalled"] = stalled
        try:
            response = await self._http.request("POST", path, body, seconds, heartbeat.hedged)
            if response.status == 200 and not all(f in response.body for f in _RESPONSE_FIELDS):
                raise NoAnswer("a server that is not Baton: check the addresses")
        except NoAnswer as error:
            if heartbeat is self._awaited:
                what = "a failed join:" if isinstance(error, NoCluster) else "no answer from"
                self._log.report_failure(f"{what} {error}")
                self._machine.handle_silence(number, _clock.now())
                if joins:
                    self._follow_majority()
                else:
                    self._stop_if_replaced()
            return
        finally:
            for warning in self._http.identity.take_warnings():
                self._say(logging.WARNING, printable(warning))
        if heartbeat is not self._awaited:
            return
        if response.status == 200:
            self._log.report_success(response)
            self._note_jumps()
            self._machine.handle_response(number, response.body, _clock.now())
            accepts = response.body.get("accepts") or ()
            self._stalls.is_accepted = "stalled" in accepts
            if "load" in accepts:
                self._meter.start(self.guards.values(), _clock.now())
            else:
                self._meter.stop()
        elif "singleton" in body and response.body.get("code") == "INVALID_FIELD":
            raise Refused(response.body.get("detail"), code="INVALID_FIELD")
        elif response.status == 401 and not joins:
            # Another node may accept the token before the lease expires.
            self._log.report_problem(response)
            self._machine.handle_silence(number, _clock.now())
        else:
            self._log.report_problem(response)
            self._machine.handle_problem(number, response.body, _clock.now())
            if joins:
                self._follow_majority()

    def _follow_majority(self) -> None:
        """After a failed join, when the member has no lease and has stopped all partitions."""
        if self._http.identity.follow_majority():
            if self._machine.seen:
                # Revisions belong to one cluster.
                self._machine.reset_incarnation(keeps_id=True)
            self._machine.hurry_retry(_clock.now())

    def _stop_if_replaced(self) -> None:
        """A new cluster does not know this lease, and grants the partitions to others."""
        identity = self._http.identity
        if self._machine.deadline is None:
            return
        if identity.replacement.is_confirmed():
            self._say(logging.ERROR, "the cluster has been replaced, so this member ends its lease")
            identity.stays_until = self._held_until
            self._machine.expire(_clock.now())
        elif identity.replacement.is_suspected():
            self._machine.hurry_retry(_clock.now())

    def _load_field(self) -> Json:
        report = self._meter.report(self.guards.values(), self.has_own_load, _clock.now())
        return {} if report is None else {"load": report}

    async def _send_leave(self) -> None:
        if self._http.identity.needs_survey():
            return  # No join was sent.
        machine = self._machine
        query = {"incarnation": f"{machine.incarnation:032x}", "assignment_revision": machine.seen}
        if machine.config.instance_id is not None:
            query["static"] = "true"
        path = f"{self._member_path(machine.config.member_id)}?{urlencode(query)}"
        end, cause = _clock.after(LEAVE_SECONDS), ""
        while (left := (end - _clock.now()) / _clock.SECOND) > 0:
            try:
                response = await self._http.request("DELETE", path, None, min(left, 1.5))
            except NoAnswer as error:
                cause = str(error)
            else:
                is_gone = response.body.get("code") in ("UNKNOWN_MEMBER", "UNKNOWN_GROUP")
                if response.status < 300 or is_gone:
                    self.is_leave_accepted = True
                    return
                cause = str(response.body.get("detail"))
                if response.status < 500 and response.status != 429:
                    break
            await sleep(RETRY_SECONDS)
        self._say(
            logging.WARNING,
            f"no node accepted the leave ({printable(cause)}). The partitions are released when "
            "the session expires",
        )

    def _member_path(self, member_id: str) -> str:
        return f"/v1/groups/{quote(self.group, '')}/members/{quote(member_id, '')}"

    def _apply_effects(self) -> None:
        for effect in self._machine.take_effects():
            self._apply(effect)

    def _apply(self, effect: Effect) -> None:
        listener = self._listener
        if isinstance(effect, Lease):
            self.deadline = effect.deadline + self._machine.jumps
            self._held_until = effect.deadline
        elif isinstance(effect, Grant):
            key_of = self._machine.assignment.key_of
            new = {p: Guard(self, *p, token, *key_of((p, token))) for p, token in effect.granted}
            self.guards.update(new)
            self._stalls.note_grants(new.values())
            self.guards_by_key.update((g.key, g) for g in new.values() if g.key is not None)
            listener.post(partial(listener.on_granted, list(new.values())))
        elif isinstance(effect, Revoke):
            guards = [self.guards[partition] for partition, _ in effect.granted]
            for guard in guards:
                guard._admission.close()
                if not guard._admission.has_requests:
                    guard._is_ending = True
            listener.post(partial(listener.on_revoked, guards))
        elif isinstance(effect, Lose):
            guards = self._stop(effect.granted)
            listener.post(partial(listener.on_lost, guards, effect.reason, self._held_until))
        elif isinstance(effect, Stop):
            self._say(logging.INFO, f"released {names(self._stop(effect.granted))}")
        elif isinstance(effect, Cap):
            self.guards[effect.granted[0]]._cap = effect.at + self._machine.jumps
        elif isinstance(effect, Joined):
            listener.post(listener.on_joined)
        elif isinstance(effect, UpcomingEffect):
            if not isinstance(effect, Prepare):
                self._stalls.end_preparations(effect.ids, isinstance(effect, Use))
            listener.post(partial(listener.on_upcoming, effect))

    def _stop(self, granted: list[Granted]) -> list[Guard]:
        guards = [self.guards.pop(partition) for partition, _ in granted]
        for guard in guards:
            guard._is_stopped = guard._is_ending = True
            # A lost key can have returned under another number.
            if guard.key is not None and self.guards_by_key.get(guard.key) is guard:
                del self.guards_by_key[guard.key]
        return guards

    def _say(self, level: int, message: str) -> None:
        self._listener.post(partial(self._listener.say, level, message))


def _milliseconds(seconds: float) -> int:
    return int(min(seconds, 86_400) * 1_000)
