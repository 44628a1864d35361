"""The member's side of the group protocol as a pure state machine: no clock, no I/O, no threads.

It does the same as the state machine of the Rust client, step by step. `tests/test_machine.py`
replays recorded steps of that one. Times are nanoseconds of `_clock`.

A step visits only the partitions that a response or a callback names, so its cost does not grow
with the assignment.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Literal

from ._assignment import Assignment, by_topic, is_whole, partitions_of, withdrawn
from ._clock import MS
from ._holdings import Holdings
from ._strain import Strain, is_overload
from ._upcoming import PreparationId, Preparations, UpcomingEffect

RETRY_MIN_MS = 50
RETRY_MAX_MS = 1_000
HURRIED_RETRY_MS = 200
# The longest pause that the coordinator can ask a member without a lease to make.
RETRY_AFTER_MAX_MS = 15_000
REPLACED_RETRY_MS = 1_000
REFUSED_RETRY_MS = 5_000
# A long poll takes at most a fifth of the lease, and a request an eighth. So several failed nodes
# in a row and the election of a leader fit into one lease.
LONG_POLL_FRACTION = 5
TIMEOUT_FRACTION = 8
# At this score a long poll follows only after the interval.
FAILED_POLLS_MAX = 2
LONG_POLL_MIN_MS = 50
# After so many failures in a row the member leaves without having said it.
FAILURES_BEFORE_LEAVE = 3
# A longer reason is cut off.
REASON_CHARS = 200
# What a member states about its partitions, to coordinators that accept it.
STATEMENTS = frozenset(("obeys_taken", "leaving_ms", "give_up"))

type Partition = tuple[str, int]
type Granted = tuple[Partition, int]
type Json = dict[str, Any]
type Callback = Literal["revoke", "lost"]


@dataclass
class Config:
    """Settings of a member."""

    topics: list[str]
    member_id: str
    # A member that was replaced takes a new id if the id is random.
    member_id_is_random: bool = True
    rebalance_timeout_ms: int = 60_000
    instance_id: str | None = None
    rack: str | None = None
    assignor: str | None = None
    predecessor_dead: bool = False
    long_poll_ms: int = 2_000
    request_timeout_ms: int = 1_500


@dataclass(frozen=True)
class Lease:
    """The lease is valid until `deadline`."""

    deadline: int


@dataclass(frozen=True)
class Grant:
    """The partitions may be used from now on."""

    granted: list[Granted]


@dataclass(frozen=True)
class Revoke:
    """Ask the program to stop the partitions, then call `callback_finished`."""

    granted: list[Granted]


@dataclass(frozen=True)
class Stop:
    """The program has stopped the partitions. Their use ends now."""

    granted: list[Granted]


@dataclass(frozen=True)
class Lose:
    """The use of the partitions ended at `at`."""

    granted: list[Granted]
    reason: str
    at: int


@dataclass(frozen=True)
class Cap:
    """The use of the partition ends at `at`, even if the lease is renewed."""

    granted: Granted
    at: int


@dataclass(frozen=True)
class IncarnationChanged:
    """A new incarnation began, perhaps with a new member id."""

    member_id: str
    incarnation: int


@dataclass(frozen=True)
class Joined:
    """The member has joined the group."""


@dataclass(frozen=True)
class Refused:
    """The cluster rejects the member with an error that a retry does not solve."""

    problem: Json


type Effect = (
    Lease | Grant | Revoke | Stop | Lose | Cap | IncarnationChanged | Joined | Refused
) | UpcomingEffect


@dataclass(frozen=True)
class Ticket:
    """Identifies the heartbeat that a response belongs to."""

    number: int
    sent_at: int
    # The value of `Machine.jumps` when it was sent.
    jumps: int
    revision: int
    wait_ms: int
    # The value of `Machine._news` that it reports.
    news: int
    hedged: bool
    # Whether it has statements, and whether it says that the member leaves.
    states: bool
    leaves: bool
    # Whether its response may list only the grants since `revision`.
    differences: bool


@dataclass(frozen=True)
class Heartbeat:
    """A heartbeat to send now."""

    ticket: Ticket
    member_id: str
    timeout_ms: int
    # Send it to further nodes if the first one does not answer soon.
    hedged: bool
    body: Json


@dataclass(frozen=True)
class _HandOver:
    """The member stops, and works until its successors are prepared."""

    # When it stops waiting for them, and when the process ends at the latest.
    until: int
    works_until: int


@dataclass
class Machine:
    """A member of a group. `entropy` returns random numbers below 2^128."""

    config: Config
    entropy: Callable[[], int]
    incarnation: int = 0
    # Revision of the newest assignment received. A leave carries it.
    seen: int = 0
    in_flight: Ticket | None = None
    # The sum of the wall clock's jumps that is accounted for. A time of an effect plus this sum is
    # a time of the lease clock.
    jumps: int = 0
    _phase: Literal["joining", "joined", "losing", "leaving"] = "joining"
    # 0 while the member is not in the group.
    _epoch: int = 0
    # Revision of the newest assignment that is completely carried out.
    _applied: int = 0
    assignment: Assignment = field(default_factory=Assignment)
    _owned: Holdings = field(default_factory=Holdings)
    # The partitions that the next step may have to revoke, grant or prepare.
    _unsettled: set[Partition] = field(default_factory=set)
    _deadline: int | None = None
    _interval_ms: int = 1_000
    _lease_ms: int = 0
    _last_ticket: int = 0
    _due: int = 0
    _failures: int = 0
    _strain: Strain = field(default_factory=Strain)
    _failed_polls: int = 0
    # Counts what the coordinator has to know: applied assignments and stopped partitions.
    _news: int = 0
    # Something of it is not confirmed to the coordinator yet.
    _unconfirmed: bool = False
    # The last response has listed partitions whose revocation the member has to confirm.
    _is_revoking: bool = False
    # Whether the last response accepts statements.
    _can_state: bool = False
    _accepts_differences: bool = False
    # When the process ends at the latest. Set when the member leaves.
    _works_until: int | None = None
    _has_said_that_it_leaves: bool = False
    # The grants that the member has given up, with the reasons. It never starts them again.
    _given_up: dict[Partition, tuple[int, str]] = field(default_factory=dict)
    _preparations: Preparations = field(default_factory=Preparations)
    _hand_over: _HandOver | None = None
    _rejoin_after_ms: int = 0
    _effects: list[Effect] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.incarnation = self.entropy()

    @property
    def deadline(self) -> int | None:
        """When the lease expires. None while the member is not in the group."""
        return self._deadline

    @property
    def given_up_count(self) -> int:
        """How many partitions the next heartbeat gives up."""
        return len(self._given_up)

    @property
    def stopping_count(self) -> int:
        """How many partitions the program has yet to stop."""
        return len(self._owned.stopping)

    def can_leave(self) -> bool:
        """Whether the member has stopped all partitions, so that the leave can be sent.

        A leave that overtakes the join would not end the membership.
        """
        joins = self._epoch == 0 and self.in_flight is not None
        return (
            self._phase == "leaving"
            and not self._owned
            and not joins
            and not self._must_say_that_it_leaves()
        )

    def has_grant(self, granted: Granted) -> bool:
        """Whether the grant is in the newest assignment, or is still being stopped."""
        partition, token = granted
        return token in (self.assignment.tokens.get(partition), self._owned.get(partition)[0])

    @property
    def is_cut_off(self) -> bool:
        """Whether the last heartbeat has failed."""
        return self._failures > 0

    def hurry_heartbeat(self, now: int) -> None:
        """Makes a heartbeat due now, unless the member is backing off."""
        if self._phase == "joined" and self._failures == 0:
            self._report_news(now)

    def hurry_retry(self, now: int) -> None:
        """Shortens the pause after a failed heartbeat."""
        self._due = min(self._due, now + HURRIED_RETRY_MS * MS)

    def note_jumps(self, total: int, now: int) -> None:
        """Counts the wall clock's new forward jumps against the lease, and renews it at once.

        The effects must be carried out first, because their times go with the former sum.
        """
        if (jump := total - self.jumps) <= 0:
            return
        self.jumps = total
        self._owned.shorten_caps(jump)
        if self._deadline is not None:
            self._deadline -= jump
            self._report_news(now)

    def take_effects(self) -> list[Effect]:
        """What the driver has to carry out, in order."""
        effects, self._effects = self._effects, []
        return effects

    def next_wakeup(self) -> int | None:
        """When `tick` or `next_heartbeat` has something to do."""
        times = [end for end in (self._owned.first_cap, self._deadline) if end is not None]
        if self._hand_over is not None:
            times.append(self._hand_over.until)
        if self.in_flight is None and self._should_heartbeat():
            times.append(self._due)
        return min(times, default=None)

    def tick(self, now: int) -> None:
        """Does what is due: the end of the lease, of capped partitions and of a hand-over."""
        if self._deadline is not None and now >= self._deadline:
            self._lose_all("lapsed", self._deadline, now, 0)
        for granted, cap in self._owned.expired_caps(now):
            self._lose([granted], "taken", cap)
        self._continue_hand_over(now)

    def expire(self, now: int) -> None:
        """Ends the lease early. The member joins again when it has stopped all partitions."""
        self._lose_all("lapsed", now, now, 0)

    def next_heartbeat(self, now: int) -> Heartbeat | None:
        """The next heartbeat if one is due. A confirmation replaces a long poll in flight."""
        self.tick(now)
        ticket = self.in_flight
        blocked = ticket is not None and not (
            ticket.wait_ms > 0 and self._unconfirmed and ticket.news != self._news
        )
        if blocked or not self._should_heartbeat() or now < self._due:
            return None
        joins = self._epoch == 0
        # Up to a tenth shorter, so that members that started together do not stay in step.
        wait_ms = max(0, self._long_poll_ms() - self._random(self._long_poll_ms() // 10 + 1))
        self._last_ticket += 1
        states = not joins and self._can_state
        left = self._remaining_lease_ms(now)
        at_risk = left is not None and (self._failures > 0 or left < self._lease_ms // 2)
        ticket = Ticket(
            number=self._last_ticket,
            sent_at=now,
            jumps=self.jumps,
            revision=self.seen if joins else self._applied,
            wait_ms=wait_ms,
            news=self._news,
            hedged=wait_ms == 0 and at_risk and self._strain.may_hedge(),
            states=states,
            leaves=states and self._phase == "leaving" and self._works_until is not None,
            differences=states and self._wants_differences(),
        )
        self.in_flight = ticket
        timeout_ms = self._usual_timeout_ms() * self._strain.factor()
        return Heartbeat(
            ticket=ticket,
            member_id=self.config.member_id,
            timeout_ms=timeout_ms,
            hedged=ticket.hedged,
            body=self._heartbeat_body(ticket, timeout_ms) | self._statements(ticket),
        )

    def handle_response(self, number: int, response: Json, now: int) -> None:
        """The heartbeat was accepted."""
        ticket = self._answered(number, now)
        if ticket is not None:
            if ticket.wait_ms > 0:
                self._failed_polls = 0
            self._strain = Strain()
            self._accepted(ticket, response, now)

    def handle_problem(self, number: int, problem: Json, now: int) -> None:
        """The heartbeat was refused with this problem document."""
        ticket = self._answered(number, now)
        if ticket is not None:
            self._failed_polls += 1 if ticket.wait_ms > 0 else 0
            self._record_strain(ticket, problem, now)
            self._refused(ticket, problem, now)

    def handle_silence(self, number: int, now: int) -> None:
        """The heartbeat got no answer."""
        ticket = self._answered(number, now)
        if ticket is not None:
            self._failed_polls += FAILED_POLLS_MAX if ticket.wait_ms > 0 else 0
            self._record_strain(ticket, None, now)
            self._schedule_retry(now, None)

    def callback_finished(self, callback: Callback, granted: Iterable[Granted], now: int) -> None:
        """The program has stopped these partitions."""
        self.tick(now)
        state = "revoking" if callback == "revoke" else "lost"
        stopped = []
        for partition, token in granted:
            if self._owned.get(partition) == (token, state):
                self._owned.remove(partition)
                self._unsettled.add(partition)
                stopped.append((partition, token))
        if callback == "revoke" and stopped:
            self._effects.append(Stop(stopped))
        self._confirm_stopped(bool(stopped), now)
        if self._phase == "losing" and not self._owned:
            self._schedule_join(now)
        elif self._phase == "joined":
            self._apply_assignment_step(now)

    def leave(self) -> None:
        """Starts to leave. The lease is renewed until the program has stopped all partitions."""
        self._phase = "leaving"
        self._hand_over = None
        self._effects += self._preparations.discard_all()
        self.assignment.tokens.clear()
        self._given_up = {}
        self._revoke(self._owned.select(self._owned, "active"))

    def leave_within(self, ms: int, now: int) -> None:
        """Like `leave`. Also tells the coordinator how long the process can still work. The member
        then gets nothing more, and each partition is free when its use has ended."""
        self.leave()
        self._works_until = now + ms * MS
        if self._can_state:
            self._report_news(now)

    def hand_over(self, ms: int, finish_ms: int, now: int) -> None:
        """Like `leave_within`, but keeps each partition until its next owner is prepared. It waits
        no longer when only `finish_ms` of the `ms` are left."""
        self._hand_over = _HandOver(now + max(ms - finish_ms, 0) * MS, now + ms * MS)
        self._effects += self._preparations.discard_all()
        self._continue_hand_over(now)
        if self._hand_over is not None:
            self._report_news(now)

    def prepared(self, preparation: PreparationId, error: str | None, now: int) -> None:
        """Reports that a preparation has succeeded, or why it has failed. It can still succeed
        after a failure. Does nothing if the preparation was used or discarded."""
        if self._preparations.report(preparation, error and error[:REASON_CHARS]):
            self._report_news(now)

    def give_up(self, granted: Granted, reason: str, ended: bool, now: int) -> bool:
        """Gives a partition up, so that another member gets it. `ended`: its work has ended.
        Otherwise it is revoked like others.

        Returns False if the coordinator does not support it, or if the member does not use the
        partition. Then nothing changes.
        """
        partition, token = granted
        is_used = self._owned.get(partition) == (token, "active")
        if not self._can_state or self._phase != "joined" or not is_used:
            return False
        self._given_up[partition] = (token, reason[:REASON_CHARS])
        if ended:
            self._owned.remove(partition)
            self._effects.append(Stop([granted]))
        else:
            self._revoke([granted])
        self._report_news(now)
        return True

    def _continue_hand_over(self, now: int) -> None:
        """Leaves if the hand-over has nothing to wait for any more."""
        if self._hand_over is not None and not (
            now < self._hand_over.until
            and self._phase == "joined"
            and self._can_state
            and self._owned.has_active
        ):
            self.leave_within(max(self._hand_over.works_until - now, 0) // MS, now)

    def _wants_differences(self) -> bool:
        is_current = self._phase == "joined" and not self.assignment.is_in_doubt
        return self._accepts_differences and is_current

    def _report_news(self, now: int) -> None:
        """The coordinator has to know something. The next heartbeat is due now, and replaces a long
        poll in flight."""
        self._news += 1
        self._unconfirmed = True
        self._due = now

    def _confirm_stopped(self, has_stopped: bool, now: int) -> None:
        """Confirms each partition when its own use has ended, if the coordinator accepts it."""
        is_member = self._phase in ("joined", "leaving") and self._epoch > 0
        if has_stopped and self._can_state and is_member:
            self._report_news(now)

    def _must_say_that_it_leaves(self) -> bool:
        """Whether the member has to wait until the coordinator knows that it leaves. Before that it
        could be given a partition that it never learns of."""
        return (
            self._can_state
            and self._works_until is not None
            and not self._has_said_that_it_leaves
            and self._epoch > 0
            and self._failures < FAILURES_BEFORE_LEAVE
        )

    def _stop_statements(self) -> None:
        """The coordinator does not accept them any more. What was given up is granted again."""
        self._can_state = False
        self._unsettled.update(self._given_up)
        self._given_up = {}

    def _note_accepted_fields(self, ticket: Ticket, response: Json) -> bool:
        """Takes from a response which fields the coordinator accepts. Returns whether it waits for
        a partition that the member does not use any more."""
        if not STATEMENTS <= set(response.get("accepts") or ()):
            self._stop_statements()
            return False
        self._can_state = True
        self._accepts_differences = "differences" in response["accepts"]
        if self._phase == "leaving":
            # The member starts nothing any more, so it has applied every assignment.
            self.seen = self._applied = max(self.seen, response["assignment_revision"])
            self._has_said_that_it_leaves |= ticket.leaves
        return any(partition not in self._owned for partition in withdrawn(response))

    def _answered(self, number: int, now: int) -> Ticket | None:
        self.tick(now)
        ticket = self.in_flight
        if ticket is None or ticket.number != number:
            return None
        self.in_flight = None
        return ticket

    def _accepted(self, ticket: Ticket, response: Json, now: int) -> None:
        # The lease counts from the time at which the heartbeat was sent, and so do jumps.
        deadline = ticket.sent_at - (self.jumps - ticket.jumps) + response["lease_ms"] * MS
        is_newer = response["assignment_revision"] > self.seen
        if now >= deadline:
            return self._schedule_retry(now, None)
        is_partial = is_newer and not is_whole(response)
        if is_partial and not (ticket.differences and self.assignment.adds_up(response)):
            self.assignment.is_in_doubt = True
            return self._schedule_retry(now, None)
        self._failures = 0
        self._interval_ms = max(response["heartbeat_interval_ms"], 1)
        self._lease_ms = response["lease_ms"]
        if self._phase == "joining":
            self._phase = "joined"
            # The statement was about the processes before this join.
            self.config.predecessor_dead = False
            self._effects.append(Joined())
        if self._phase == "leaving" and self._epoch == 0:
            # The member starts nothing of what its join has brought.
            self.seen = max(self.seen, response["assignment_revision"])
        epoch_changed = response["member_epoch"] > self._epoch
        self._epoch = max(self._epoch, response["member_epoch"])
        if ticket.news == self._news:
            self._unconfirmed = False
        self._is_revoking = bool(response["pending_revocation"] or response["taken"])
        has_stopped = self._note_accepted_fields(ticket, response)
        # The caps of taken partitions come before the lease, because the renewal excludes them.
        self._cap_taken(response, self._deadline if self._deadline is not None else now)
        # The new lease can be shorter. An earlier membership under the id does not lengthen it.
        if deadline != self._deadline:
            self._deadline = deadline
            self._effects.append(Lease(deadline))
        self._schedule_heartbeat(ticket, now)
        if is_newer:
            self._lose_unlisted(response, now)
        if self._phase == "joined":
            if is_newer:
                self._take_assignment(response)
            self._apply_assignment_step(now)
        self._confirm_stopped(has_stopped, now)
        self._preparations.note_accepted_reports()
        if self._preparations.has_reports:
            self._report_news(now)
        if self._unconfirmed or self._should_long_poll(ticket, epoch_changed, now):
            self._due = now

    def _refused(self, ticket: Ticket, problem: Json, now: int) -> None:
        code, retry_after = problem.get("code"), problem.get("retry_after_ms")
        if code == "INVALID_FIELD" and ticket.states:
            # The node does not know a statement. The protocol says to retry without them.
            self._stop_statements()
            self._schedule_retry(now, None)
        elif code == "FENCED_MEMBER_EPOCH":
            self._rejoin("fenced", now)
        elif code == "FENCED_REMOVED":
            self._rejoin("removed", now)
        elif code in ("UNKNOWN_MEMBER", "UNKNOWN_GROUP"):
            self._rejoin("unknown_member", now)
        elif code == "FENCED_INCARNATION":
            self._lose_all("replaced", now, now, REPLACED_RETRY_MS)
            self.reset_incarnation()
        elif code == "MEMBER_ID_IN_USE" and self._epoch == 0:
            # The other process may end before its session does.
            asked = None if retry_after is None else min(retry_after, RETRY_MAX_MS)
            self._schedule_retry(now, asked)
        elif code == "MEMBER_ID_IN_USE":
            # This member used the id, so another process has replaced it.
            self._lose_all("replaced", now, now, REPLACED_RETRY_MS)
        elif problem.get("retriable"):
            self._schedule_retry(now, retry_after)
        else:
            self._effects.append(Refused(problem))
            # The coordinator may have rejected the revision that the member claims to have seen. A
            # new incarnation claims none.
            has_seen_assignment = self.seen > 0
            self._lose_all("refused", now, now, REFUSED_RETRY_MS)
            if has_seen_assignment:
                self.reset_incarnation()

    def _rejoin(self, reason: str, now: int) -> None:
        """A join that is itself refused backs off: it can be refused for a whole session."""
        if self._epoch == 0:
            self._schedule_retry(now, None)
        else:
            self._lose_all(reason, now, now, 0)

    def _lose_all(self, reason: str, at: int, now: int, rejoin_after_ms: int) -> None:
        self.in_flight = None
        self._epoch = 0
        self._deadline = None
        self._unconfirmed = False
        self.assignment.tokens.clear()
        self._given_up = {}
        self._effects += self._preparations.discard_all()
        self._rejoin_after_ms = rejoin_after_ms
        self._lose(self._owned.select(self._owned, "active", "revoking"), reason, at)
        if self._phase != "leaving":
            self._phase = "losing"
            if not self._owned:
                self._schedule_join(now)

    def reset_incarnation(self, keeps_id: bool = False) -> None:
        self.incarnation = self.entropy()
        if self.config.member_id_is_random and not keeps_id:
            process, digits = self.config.member_id.rpartition("-")[0], f"{self.entropy():032x}"
            self.config.member_id = f"{process}-{digits[:12]}" if process else digits
        # The process that replaced this one is alive.
        self.config.predecessor_dead = False
        self.seen = self._applied = 0
        self._effects.append(IncarnationChanged(self.config.member_id, self.incarnation))

    def _cap_taken(self, response: Json, at: int) -> None:
        for partition in partitions_of(response["taken"]):
            if granted := self._owned.add_cap(partition, at):
                self._effects.append(Cap(granted, at))

    def _lose_unlisted(self, response: Json, now: int) -> None:
        """Loses what is neither in a newer assignment nor revoked, even while the member leaves."""
        doubtful = self._owned if is_whole(response) else self._owned.stopping
        unlisted = self.assignment.unlisted(response, doubtful)
        self._lose(self._owned.select(unlisted, "active", "revoking"), "taken", now)

    def _take_assignment(self, response: Json) -> None:
        """Stores a newer assignment."""
        self.seen = response["assignment_revision"]
        self._unsettled |= self.assignment.take(response)
        self._effects += self._preparations.take(response, self._hand_over is None)
        self._unsettled.update(self._preparations.waiting)
        self._given_up = {
            partition: (token, reason)
            for partition, (token, reason) in self._given_up.items()
            if self.assignment.tokens.get(partition) == token
        }

    def _apply_assignment_step(self, now: int) -> None:
        """Revokes what is not in the newest assignment, and grants what is new in it."""
        unsettled, self._unsettled = self._unsettled, set()
        tokens, unwanted, new = self.assignment.tokens, [], []
        for partition in unsettled:
            (token, state), wanted = self._owned.get(partition), tokens.get(partition)
            if token is None:
                if wanted is not None and not self._has_given_up(partition, wanted):
                    new.append((partition, wanted))
            elif state == "active" and token != wanted:
                unwanted.append((partition, token))
        self._revoke(sorted(unwanted))
        if new:
            self._owned.set_state(new, "active")
            self._effects.append(Grant(sorted(new)))
        self._effects += self._preparations.start(unsettled, self._owned, tokens)
        # An assignment is applied when all revocations and losses are complete, or at once if the
        # coordinator learns of each of them alone.
        is_settled = not self._owned.stopping
        if self._applied != self.seen and (is_settled or self._can_state):
            self._applied = self.seen
            # A revocation is confirmed at once. Otherwise the next long poll names the revision.
            if is_settled and (self._is_revoking or self.in_flight is not None):
                self._report_news(now)
            else:
                self._due = now

    def _has_given_up(self, partition: Partition, token: int) -> bool:
        return partition in self._given_up and self._given_up[partition][0] == token

    def _revoke(self, granted: list[Granted]) -> None:
        if granted:
            self._owned.set_state(granted, "revoking")
            self._effects.append(Revoke(granted))

    def _lose(self, granted: list[Granted], reason: str, at: int) -> None:
        if granted:
            self._owned.set_state(granted, "lost")
            self._effects.append(Lose(granted, reason, at))

    def _statements(self, ticket: Ticket) -> Json:
        """Optional fields, which are sent only if the node lists them in `accepts`."""
        fields: Json = {}
        if reports := self._preparations.send_reports():
            fields["prepared"] = reports
        if not ticket.states:
            return fields
        fields["obeys_taken"] = True
        if ticket.differences:
            fields["differences"] = True
        if self._hand_over is not None:
            fields["handing_over"] = True
        if ticket.leaves and self._works_until is not None:
            fields["leaving_ms"] = max(self._works_until - ticket.sent_at, 0) // MS
        if self._given_up:
            fields["give_up"] = [
                {"topic": topic, "partition": number, "reason": reason}
                for (topic, number), (_, reason) in sorted(self._given_up.items())
            ]
        return fields

    def _heartbeat_body(self, ticket: Ticket, timeout_ms: int) -> Json:
        config, joins = self.config, self._epoch == 0
        body: Json = {
            "member_epoch": self._epoch,
            "incarnation": f"{self.incarnation:032x}",
            "assignment_revision": ticket.revision,
            "wait_ms": ticket.wait_ms,
            "timeout_ms": timeout_ms,
        }
        is_idle = ticket.wait_ms > 0 and not self._is_revoking and not self._given_up
        if not is_idle:
            # No revocation up to this revision concerns an active partition.
            body["owned"] = by_topic(self._owned.stopping)
        if joins:
            body["predecessor_dead"] = config.predecessor_dead
            body["rebalance_timeout_ms"] = config.rebalance_timeout_ms
            body["subscribed_topics"] = config.topics
            for name in ("instance_id", "rack", "assignor"):
                if getattr(config, name) is not None:
                    body[name] = getattr(config, name)
        return body

    def _should_heartbeat(self) -> bool:
        if self._phase == "leaving":
            # A member whose lease ends while it leaves does not join again.
            return self._epoch > 0 and (bool(self._owned) or self._must_say_that_it_leaves())
        return self._phase != "losing"

    def _usual_timeout_ms(self) -> int:
        if not self._lease_ms:
            return self.config.request_timeout_ms
        return min(self.config.request_timeout_ms, max(self._lease_ms // TIMEOUT_FRACTION, 100))

    def _record_strain(self, ticket: Ticket, problem: Json | None, now: int) -> None:
        took_ms = (now - ticket.sent_at) // MS
        if ticket.hedged:
            self._strain.hedged_ms += took_ms
        if self._deadline is not None:
            return
        if problem is not None and not is_overload(problem):
            self._strain.joins = 0
        elif problem is not None or took_ms >= self._usual_timeout_ms() // 2:
            # A closed port says nothing about load.
            self._strain.joins += 1

    def _remaining_lease_ms(self, now: int) -> int | None:
        return None if self._deadline is None else max(0, self._deadline - now) // MS

    def _long_poll_ms(self) -> int:
        """The longest wait of the next heartbeat; 0 if it must be answered at once."""
        if self._epoch == 0 or self._unconfirmed or self._phase != "joined" or self._failures > 0:
            return 0
        return min(self.config.long_poll_ms, self._lease_ms // LONG_POLL_FRACTION)

    def _should_long_poll(self, ticket: Ticket, epoch_changed: bool, now: int) -> bool:
        """Whether a long poll follows at once. One that returned early and without a change is an
        exception: a server without long polls would otherwise cause a busy loop."""
        # 90 % of the wait is enough: the server has another clock.
        waited = (
            ticket.wait_ms >= LONG_POLL_MIN_MS
            and now >= ticket.sent_at + ticket.wait_ms * MS // 10 * 9
        )
        return (
            self._failed_polls < FAILED_POLLS_MAX
            and self._long_poll_ms() > 0
            and self._applied == self.seen
            and (self._can_state or not self._owned.stopping)
            and (ticket.wait_ms == 0 or epoch_changed or waited)
        )

    def _schedule_heartbeat(self, ticket: Ticket, now: int) -> None:
        interval_ms = self._interval_ms - self._random(self._interval_ms // 10 + 1)
        self._due = max(ticket.sent_at + interval_ms * MS, now)

    def _schedule_join(self, now: int) -> None:
        self._phase = "joining"
        self._applied = self.seen
        pause_ms = self._rejoin_after_ms + self._random(self._rejoin_after_ms // 4 + 20)
        self._due = now + pause_ms * MS

    def _schedule_retry(self, now: int, retry_after_ms: int | None) -> None:
        """Longer pauses after each failure, but shorter ones towards the end of the lease."""
        self._failures += 1
        left = self._remaining_lease_ms(now)
        limit = None
        if left is not None:
            limit = min(RETRY_MAX_MS, max(left // TIMEOUT_FRACTION, RETRY_MIN_MS))
        backoff = min(
            RETRY_MIN_MS << min(self._failures, 6), RETRY_MAX_MS if limit is None else limit
        )
        backoff *= self._strain.factor()
        asked = min(retry_after_ms or 0, RETRY_AFTER_MAX_MS if limit is None else limit)
        pause_ms = max(backoff // 2 + self._random(backoff // 2 + 1), asked)
        self._due = now + pause_ms * MS

    def _random(self, limit: int) -> int:
        return self.entropy() % max(limit, 1)
