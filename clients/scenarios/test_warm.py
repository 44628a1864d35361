"""A partition stays with its owner until the next owner has prepared it."""

import signal
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster import Server
from libraries import for_soak
from processes import Process
from testkit import wait_until

# The shutdown timeout of a worker that must not be the reason why it stops.
PATIENT = {"SHUTDOWN_TIMEOUT_MS": 600_000}


@dataclass
class Group:
    """A group that works on keys or on a topic, with one journal for all its workers."""

    server: Server
    name: str
    has_keys: bool
    journal: Path
    worker: Callable[..., Process]

    def create(self, size: int) -> None:
        if self.has_keys:
            self.server.set_keys(self.name, [f"tenant-{number}" for number in range(size)])
        else:
            self.server.declare(self.name, size)

    def start(self, handler: str = "warm", **options: object) -> Process:
        topic = "" if self.has_keys else self.name
        return self.worker(handler, TOPIC=topic, JOURNAL=self.journal, **options)

    def wait_until_loaded(self, owner: Process, count: int) -> None:
        """A partition moves cold until the server knows that its owner has loaded it."""
        owner.wait_for("start", count)
        wait_until(lambda: self.server.health(self.name) == (0, 0))

    def members(self) -> list[dict]:
        return self.server.describe(self.name)["members"]

    def preparations(self) -> list[dict]:
        return [item for member in self.members() for item in member.get("upcoming", [])]

    def health(self) -> dict:
        return self.server.describe(self.name).get("health", {})

    def cold_moves(self) -> list[dict]:
        return self.server.history(self.name, "cold")


@pytest.fixture(params=["keys", pytest.param("topic", marks=for_soak)])
def group(request, server, worker, name, tmp_path) -> Group:
    return Group(server, name, request.param == "keys", tmp_path / "journal", worker)


def keeps_working(process: Process, partition: int | str) -> None:
    """Waits for three more uses of the partition."""

    def uses() -> int:
        return sum(words[0] == str(partition) for words in process.events("use"))

    wanted = uses() + 3
    wait_until(lambda: uses() >= wanted)


def assert_each_state_ends_once(process: Process) -> None:
    ended = [words[:2] for words in process.events("state") + process.events("discard")]
    assert sorted(ended) == sorted(process.events("prepared"))


def test_the_owner_works_while_its_successor_prepares_also_after_sigterm(group: Group) -> None:
    group.create(2)
    first = group.start(ADDRESS="first:80", **PATIENT)
    group.wait_until_loaded(first, 2)
    second = group.start(create=["hold"], **PATIENT)
    [[moving, kind, source, key]] = second.wait_for("prepare")
    assert (kind, source) == ("move", "first:80")
    assert key.startswith("tenant-") if group.has_keys else key == "none"
    keeps_working(first, moving)
    assert second.events("start") == []

    second.remove("hold")
    [[partition, prepared, caught_up]] = second.wait_for("state")
    # The state lacks what the owner has written meanwhile. The handler can catch up on it.
    assert partition == moving and int(caught_up) >= int(prepared) + 3
    assert first.events("end") == [[moving]] and len(second.events("prepare")) == 1

    second.create("hold")
    first.signal(signal.SIGTERM)
    keeps_working(first, second.wait_for("prepare", 2)[1][0])
    second.remove("hold")
    assert first.process.wait(60) == 0
    second.wait_for("state", 2)
    second.stop()  # It has no successor to wait for.
    assert len(second.events("prepare")) == 2 and second.events("discard") == []
    assert group.cold_moves() == []


def test_a_standby_in_another_rack_takes_over_without_loading_again(group: Group) -> None:
    group.create(3)
    settings = {"consumer.standby.replicas": 1, "consumer.takeover.timeout.ms": 250}
    # The session decides if the worker is killed between two long polls.
    group.server.configure(group.name, settings | {"consumer.session.timeout.ms": 20_000})
    workers = owner, _, remote = [group.start(RACK=rack) for rack in ("a", "a", "b")]

    def has_standbys() -> bool:
        found = {m["rack"]: m.get("upcoming", []) for m in group.members()}
        ready = [item["standby"] and item["state"] == "prepared" for item in group.preparations()]
        return ready == [True] * 3 and len(found.get("b", [])) == 2

    wait_until(lambda: all(len(w.working()) == 1 for w in workers) and has_standbys())
    [partition] = owner.working()
    keeps_working(owner, partition)
    seen = len(remote.output)
    owner.kill()
    wait_until(lambda: f"\nstart {partition} " in remote.output[seen:])
    # Later the partition can move on, and return as a standby.
    before = remote.output[seen:].partition(f"\nstart {partition} ")[0]
    assert f"\nprepare {partition} " not in before


@for_soak
def test_sigterm_leaves_the_handlers_their_time_to_finish(group: Group) -> None:
    group.create(2)
    first = group.start(SHUTDOWN_TIMEOUT_MS=602_000, FINISH_TIMEOUT_MS=600_000)
    group.wait_until_loaded(first, 2)
    second = group.start(create=["hold"])
    second.wait_for("prepare")
    began = time.monotonic()
    first.stop()
    assert time.monotonic() - began >= 2 and first.working() == set()
    # The successor owns both now, and its handlers follow the calls that are running.
    wait_until(lambda: len(group.server.owners(group.name)) == 2)
    assert second.events("start") == []
    second.remove("hold")
    second.wait_for("state", 2)
    assert len(second.events("prepare")) == 2


@for_soak
def test_sigterm_does_not_wait_for_a_successor_that_has_died(group: Group) -> None:
    group.create(2)
    group.server.set_session(group.name, 6_000)
    first = group.start(**PATIENT)
    group.wait_until_loaded(first, 2)
    second = group.start(create=["hold"])
    second.wait_for("prepare")
    second.kill()
    first.stop()


@for_soak
def test_a_move_is_postponed_while_prepare_fails(group: Group) -> None:
    group.create(2)
    first = group.start()
    group.wait_until_loaded(first, 2)
    second = group.start(create=["broken"])
    wait_until(lambda: "the snapshot is missing" in str(group.health().get("postponed")))
    # By the fourth call, the server has asked again under a new id.
    keeps_working(first, second.wait_for("prepare", 4)[0][0])
    assert first.events("end") == [] and group.server.health(group.name) == (0, 0)
    second.remove("broken")
    assert [second.wait_for("state")[0][:1]] == first.events("end")
    wait_until(lambda: not group.health())
    assert group.cold_moves() == []
    second.stop()
    assert_each_state_ends_once(second)


def wait_for_readiness(process: Process, ready: str) -> list[list[str]]:
    """Returns all changes so far."""
    wait_until(lambda: process.events("ready")[-1:] == [[ready]])
    return process.events("ready")


def test_a_worker_is_ready_without_keys_and_with_any_working_key(group: Group) -> None:
    process = group.start("ready", create=["hold"], MAX_BACKOFF_MS=100)
    wait_for_readiness(process, "true")
    group.create(1)
    wait_for_readiness(process, "false")
    process.remove("hold")
    changes = wait_for_readiness(process, "true")
    process.create("broken")
    group.create(2)
    process.wait_for("prepare", 3)
    keeps_working(process, 0)
    assert process.events("ready") == changes
    # The working key fails too, and cannot be prepared again.
    process.create("outage")
    wait_for_readiness(process, "false")


def test_a_worker_that_cannot_prepare_is_not_ready_until_it_can(group: Group) -> None:
    group.create(2)
    first = group.start()
    group.wait_until_loaded(first, 2)
    second = group.start("ready", create=["broken"], MAX_BACKOFF_MS=20)
    # Without the limit, these calls take minutes.
    moving = int(second.wait_for("prepare", 30)[0][0])
    changes = wait_for_readiness(second, "false")
    # A drain cancels the moves to the member.
    [member] = [m["member_id"] for m in group.members() if m.get("upcoming")]
    drain = f"/v1/groups/{group.name}/members/{member}/drain"
    wait_until(lambda: group.server.call("POST", drain))
    wait_until(lambda: not group.preparations())
    keeps_working(first, moving)
    assert second.events("ready") == changes
    second.remove("broken")
    wait_until(lambda: group.server.call("DELETE", drain))
    first.stop()
    wait_for_readiness(second, "true")


@for_soak
def test_a_group_can_choose_to_move_cold_if_prepare_fails(group: Group) -> None:
    group.create(2)
    group.server.configure(group.name, {"consumer.prepare.cold.moves": 1})
    first = group.start()
    group.wait_until_loaded(first, 2)
    second = group.start(create=["broken"])
    [[moved]] = first.wait_for("end")
    second.remove("broken")
    assert second.wait_for("state")[0][0] == moved
    record = group.cold_moves()[0]
    assert "the snapshot is missing" in record["cause"] and "the snapshot is missing" in second.log
    assert [move["partition"] for move in record["planned"]] == [int(moved)]


@for_soak
def test_a_group_can_choose_to_move_cold_if_prepare_hangs(group: Group) -> None:
    group.create(2)
    settings = {"consumer.prepare.timeout.ms": 2_000, "consumer.prepare.cold.moves": 1}
    group.server.configure(group.name, settings)
    first = group.start()
    group.wait_until_loaded(first, 2)
    second = group.start(create=["hold"])
    [[moved]] = first.wait_for("end")
    assert [move["partition"] for move in group.cold_moves()[0]["planned"]] == [int(moved)]
    assert second.events("start") == []
    second.remove("hold")
    second.wait_for("state")
    assert len(second.events("prepare")) == 1


@for_soak
def test_an_owned_partition_that_waits_for_prepare_is_logged(group: Group) -> None:
    group.create(1)
    process = group.start(create=["hold"])
    wait_until(lambda: "stalled" in process.log, 120)


@for_soak
def test_a_short_shutdown_timeout_leaves_time_for_the_successor(group: Group) -> None:
    group.create(2)
    first = group.start(SHUTDOWN_TIMEOUT_MS=9_000)
    group.wait_until_loaded(first, 2)
    group.start(create=["hold"]).wait_for("prepare")
    began = time.monotonic()
    first.stop()
    assert time.monotonic() - began >= 5


@for_soak
def test_state_that_no_handler_gets_is_discarded_once(group: Group) -> None:
    group.create(4)
    group.server.configure(group.name, {"consumer.standby.replicas": 1})
    first = group.start()
    group.wait_until_loaded(first, 4)
    second = group.start()

    def has_standbys() -> bool:
        return [(p["standby"], p["state"]) for p in group.preparations()] == [
            (True, "prepared")
        ] * 4

    wait_until(lambda: len(second.working()) == 2 and has_standbys())
    group.server.configure(group.name, {"consumer.standby.replicas": 0})
    second.wait_for("discard", 2)
    # These calls are cancelled while they run.
    second.create("hold")
    group.server.configure(group.name, {"consumer.standby.replicas": 1})
    assert [words[1] for words in second.wait_for("prepare", 6)[4:]] == ["standby"] * 2
    group.server.configure(group.name, {"consumer.standby.replicas": 0})
    keeps_working(second, min(second.working()))
    second.remove("hold")
    # These states exist when the process stops.
    group.server.configure(group.name, {"consumer.standby.replicas": 1})
    wait_until(has_standbys)
    for process in (second, first):
        process.stop()
        assert_each_state_ends_once(process)
    assert len(second.events("discard")) >= 4


@for_soak
def test_only_a_few_partitions_are_prepared_at_once(group: Group) -> None:
    group.create(10)
    first = group.start()
    group.wait_until_loaded(first, 10)
    second = group.start(create=["hold"], PREPARE_CONCURRENCY=2)
    keeps_working(first, second.wait_for("prepare", 2)[0][0])
    assert len(second.events("prepare")) == 2
    second.remove("hold")
    second.wait_for("state", 5)
    assert set(Counter(words[0] for words in second.events("prepare")).values()) == {1}


@for_soak
def test_what_exceeds_max_partitions_stays_unowned(group: Group) -> None:
    group.create(5)
    first = group.start("loop", MAX_PARTITIONS=2)
    second = group.start(MAX_PARTITIONS=1)
    wait_until(lambda: (len(first.working()), len(second.working())) == (2, 1))
    assert group.server.describe(group.name)["unplaced"] == 2
    listed = wait_until(lambda: group.server.call("GET", f"/v1/groups?prefix={group.name}"))
    assert "max_partitions" in listed["items"][0]["problem"]
    third = group.start()
    wait_until(lambda: sum(len(p.working()) for p in (first, second, third)) == 5)
    assert not group.server.describe(group.name).get("unplaced")


@for_soak
def test_a_member_without_prepare_shares_the_group(group: Group) -> None:
    """A partition moves warm to the member that prepares, and at once to the other one."""
    group.create(2)
    other = group.start("loop")
    other.wait_for("start", 2)
    warm = group.start(create=["hold"], **PATIENT)
    keeps_working(other, warm.wait_for("prepare")[0][0])
    warm.remove("hold")
    warm.wait_for("state")
    assert warm.working() | other.working() == {0, 1} and len(other.working()) == 1
    warm.stop()
    wait_until(lambda: other.working() == {0, 1})
    other.stop()
