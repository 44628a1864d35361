"""Jumps of the wall clock. The scenarios step that of a whole worker."""

import pytest

import baton_client as baton
from baton_client import _clock, testing
from baton_client._clock import MS, SECOND, Jumps
from baton_client._machine import Cap, Config, Lease, Lose, Machine


class Clocks:
    """Both clocks advance by the next of `pauses` before each reading."""

    def __init__(self):
        self.time, self.lead, self.pauses = 0, 1_000 * SECOND, []

    def now(self):
        self.time += self.pauses.pop(0) if self.pauses else 0
        return self.time

    def wall(self):
        return self.now() + self.lead


def test_only_forward_jumps_are_summed():
    clocks = Clocks()
    jumps = Jumps(clocks.now, clocks.wall)
    for step, total in [(50, 0), (1, 51), (-3_600_000, 51), (20_000, 20_051), (-50, 20_051)]:
        clocks.lead += step * MS
        assert jumps.total() == total * MS


@pytest.mark.parametrize("step", [0, -SECOND, SECOND])
@pytest.mark.parametrize("readings", range(6))
def test_a_pause_between_two_readings_is_no_jump(step, readings):
    clocks = Clocks()
    jumps = Jumps(clocks.now, clocks.wall)
    clocks.lead += step
    clocks.pauses = [0, SECOND] + [0] * readings + [SECOND]
    assert [jumps.total() for _ in range(5)] == [max(step, 0)] * 5


def test_the_first_check_after_a_jump_fails(monkeypatch):
    clocks = Clocks()
    monkeypatch.setattr(_clock, "jumps", Jumps(clocks.now, clocks.wall))
    guard = testing.guard()
    guard._owner.deadline = _clock.lease_now() + 600 * SECOND
    for step in (5, -3_600):
        clocks.lead += step * SECOND
        guard.check()
    clocks.lead += 595 * SECOND
    with pytest.raises(baton.Lost):
        guard.check()


def response(revision, partitions, taken=()):
    grants = [{"partition": number, "token": 1} for number in partitions]
    return {
        "member_epoch": 1,
        "heartbeat_interval_ms": 1_000,
        "lease_ms": 10_000,
        "assignment_revision": revision,
        "assignment": [{"topic": "t", "partitions": grants}],
        "pending_revocation": [],
        "taken": [{"topic": "t", "partitions": taken}] if taken else [],
    }


def test_a_jump_moves_the_deadline_the_caps_and_the_heartbeat_in_flight():
    machine = Machine(Config(["t"], "m"), lambda: 0)
    machine.handle_response(machine.next_heartbeat(0).ticket.number, response(1, [0, 1]), 0)
    assert machine.next_heartbeat(0).ticket.wait_ms > 0
    machine.take_effects()

    machine.note_jumps(3 * SECOND, SECOND)
    assert machine.deadline == 7 * SECOND
    ticket = machine.next_heartbeat(SECOND).ticket
    assert ticket.wait_ms == 0

    machine.note_jumps(5 * SECOND, SECOND)
    machine.handle_response(ticket.number, response(2, [0], taken=[1]), SECOND)
    kept, taken = (("t", 0), 1), (("t", 1), 1)
    assert machine.take_effects()[:2] == [Cap(taken, 5 * SECOND), Lease(9 * SECOND)]

    machine.note_jumps(6 * SECOND, SECOND)
    machine.tick(4 * SECOND)
    machine.tick(8 * SECOND)
    lost = [Lose([taken], "taken", 4 * SECOND), Lose([kept], "lapsed", 8 * SECOND)]
    assert machine.take_effects() == lost


def test_a_jump_does_not_shorten_the_pause_before_a_join():
    machine = Machine(Config(["t"], "m"), lambda: 0)
    machine.handle_silence(machine.next_heartbeat(0).ticket.number, 0)
    due = machine.next_wakeup()
    machine.note_jumps(SECOND, 0)
    assert machine.next_wakeup() == due > 0
