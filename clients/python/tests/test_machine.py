"""Replays the recorded steps of the Rust state machine."""

import gzip
import json
import re
from pathlib import Path

import pytest

from baton_client import _machine as m
from baton_client._upcoming import Discard, Prepare, Use

VECTORS = Path(__file__).parents[2] / "vectors"
# With a coordinator that does not accept statements about partitions, with one that does, and with
# one that also asks for preparations, sends values, or sends differences. The last file has every
# error in every state.
FILES = [
    "member",
    "member-partitions",
    "member-upcoming",
    "member-values",
    "member-differences",
    "member-errors",
]


def plain(effect):
    """An effect as the vectors write it."""

    def granted(items):
        return [[topic, number, token] for (topic, number), token in items]

    name = re.sub(r"^IncarnationChanged$", "Incarnation", type(effect).__name__).lower()
    match effect:
        case m.Lease(deadline):
            return [name, deadline]
        case m.Lose(items, reason, at):
            return [name, granted(items), reason.replace("_", ""), at]
        case m.Cap(item, at):
            return [name, granted([item]), at]
        case m.IncarnationChanged(member_id, incarnation):
            return [name, member_id, f"{incarnation:032x}"]
        case m.Refused(problem):
            return [name, problem["code"]]
        case Prepare(items):
            rows = [[*x.partition, x.id, x.key, x.is_standby, x.source, x.value] for x in items]
            return [name, [row if row[-1] else row[:-1] for row in rows]]
        case Use(ids) | Discard(ids):
            return [name, granted(ids)]
        case m.Joined():
            return [name]
    return [name, granted(effect.granted)]


def carry_out(machine, step):
    """Does one step, and returns the heartbeat that it sends."""
    now = step.get("now")
    if step["do"] == "tick":
        machine.tick(now)
    elif step["do"] == "heartbeat":
        beat = machine.next_heartbeat(now)
        if beat is not None:
            return {
                "ticket": beat.ticket.number,
                "member_id": beat.member_id,
                "timeout_ms": beat.timeout_ms,
                "hedged": beat.hedged,
                "body": beat.body,
            }
    elif step["do"] == "response":
        outcome = step["outcome"]
        if outcome is None:
            machine.handle_silence(step["ticket"], now)
        elif "problem" in outcome:
            machine.handle_problem(step["ticket"], outcome["problem"], now)
        else:
            machine.handle_response(step["ticket"], outcome["response"], now)
    elif step["do"] == "finished":
        granted = [((topic, number), token) for topic, number, token in step["granted"]]
        machine.callback_finished(step["callback"], granted, now)
    elif step["do"] == "give_up":
        topic, number, token = step["granted"]
        return machine.give_up(((topic, number), token), step["reason"], step["ended"], now)
    elif step["do"] == "prepared":
        topic, number, preparation = step["preparation"]
        machine.prepared(((topic, number), preparation), step["error"], now)
    elif step["do"] == "hand_over":
        machine.hand_over(step["can_work_ms"], step["finish_ms"], now)
    elif "can_work_ms" in step:
        machine.leave_within(step["can_work_ms"], now)
    else:
        machine.leave()
    return None


def walks():
    for name in FILES:
        with gzip.open(VECTORS / f"{name}.jsonl.gz", "rt", encoding="utf-8") as lines:
            for line in lines:
                walk = json.loads(line)
                yield pytest.param(walk, id=f"{name}-{walk['seed']}")


@pytest.mark.parametrize("walk", list(walks()))
def test_steps_are_equal(walk):
    draws = list(walk["random"])
    machine = m.Machine(m.Config(**walk["config"]), lambda: draws.pop(0))
    for number, step in enumerate(walk["steps"]):
        draws[:] = step["random"]
        sent, expected = carry_out(machine, step), step.get("returns")
        for beat in (sent, expected):
            if isinstance(beat, dict):  # Fields with their default may be absent.
                beat["body"] = {"predecessor_dead": False, "wait_ms": 0} | beat["body"]
        effects = machine.take_effects()
        grants = [g for effect in effects if isinstance(effect, m.Grant) for g in effect.granted]
        values = [value for g in grants if (value := machine.assignment.key_of(g).value)]
        assert values == step.get("values", []), f"step {number}"
        got = (
            sent,
            [plain(effect) for effect in effects],
            machine.next_wakeup(),
            machine.can_leave(),
            len(draws),
        )
        wanted = (expected, step["effects"], step["wakeup"], step["can_leave"], 0)
        assert got == wanted, f"step {number}: {step['do']}"
