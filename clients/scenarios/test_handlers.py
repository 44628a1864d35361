"""A partition is never held silently without work, nor released while its work runs."""

import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable

import pytest

from cluster import Server
from libraries import for_soak
from processes import Process
from testkit import wait_until


@pytest.mark.quick
def test_workers_share_the_partitions_and_hand_them_over(server, worker, name):
    server.declare(name, 6)
    first = worker("loop")
    first.wait_for("start", 6)
    second = worker("loop")
    wait_until(lambda: len(first.working()) == len(second.working()) == 3)
    assert not first.working() & second.working()
    second.stop()
    assert second.working() == set()
    wait_until(lambda: len(first.working()) == 6)
    first.stop()
    assert server.owners(name) == {}


def test_a_handler_that_returns_is_finished(server, worker, name):
    server.declare(name, 1)
    done = worker("return")
    done.wait_for("start")
    # A failing handler is called three times in this time.
    worker("crash", GROUP=f"{name}-clock").wait_for("start", 3)
    assert len(done.events("start")) == 1 and len(server.owners(name)) == 1
    done.stop()


def test_any_other_exit_is_a_failure(server, worker, name):
    server.declare(name, 1)
    broken = worker("crash")
    broken.wait_for("start", 2)
    wait_until(lambda: "no configuration" in broken.log)
    worker("loop").wait_for("use")
    broken.stop()


def test_max_backoff_limits_the_pauses_and_does_not_reset_the_count(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    # Each call runs for longer than the limit. Without the limit, 15 calls take over 90 s.
    broken = worker("loop", create=["outage"], MAX_BACKOFF_MS=50)
    broken.wait_for("start", 15)

    def calls_per_grant() -> list[int]:
        return list(Counter(token for _, token in broken.events("start")).values())

    wait_until(lambda: len(calls_per_grant()) >= 3)
    assert min(calls_per_grant()[:2]) >= 3


@for_soak
def test_work_resumes_soon_after_a_long_outage(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    process = worker("loop", create=["outage"])
    # The second give-up follows the sixth failure. A pause that kept doubling would be 32 s.
    wait_until(lambda: process.log.count("failed 3 times") >= 2)
    process.remove("outage")
    process.wait_for("use", seconds=15)


def test_a_handler_without_progress_loses_its_partition(server, worker, name):
    server.declare(name, 1)
    # The lease must outlast the progress timeout, even in a JVM that starts on a busy machine.
    server.set_session(name, 9_000)
    hung = worker("blocking", PROGRESS_TIMEOUT_MS=1_000)
    hung.wait_for("start")
    worker("loop").wait_for("use")
    wait_until(lambda: "progress" in hung.log)


def test_the_release_waits_for_blocking_work(server, worker, name):
    server.declare(name, 1)
    first = worker("blocking")
    first.wait_for("start")
    second = worker("loop")
    wait_until(lambda: len(server.get(f"/v1/groups/{name}")["members"]) == 2)
    first.signal(signal.SIGTERM)
    # Twenty turns of a worker in another group: a confirmed release would be through by now.
    worker("loop", GROUP=f"{name}-clock").wait_for("use", 20)
    assert second.events("start") == []
    first.create("finish")
    second.wait_for("start")
    assert first.events("end") and first.process.wait(60) == 0


@for_soak
def test_a_move_lets_the_current_step_finish(server, worker, name):
    server.declare(name, 2)
    first = worker("step")
    first.wait_for("inside", 2)
    second = worker("loop")
    wait_until(lambda: len(server.describe(name)["members"]) == 2)
    worker("loop", GROUP=f"{name}-clock").wait_for("use", 10)
    assert second.events("start") == []
    first.create("finish")
    assert [second.wait_for("start")[0][0]] in first.events("saved")


def test_a_program_drains_after_run_within_its_shutdown_timeout(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    process = worker("monthly", DRAIN=1, SHUTDOWN_TIMEOUT_MS=100_000)
    process.wait_for("start")
    process.signal(signal.SIGTERM)
    process.wait_for("returned")
    # Longer than the 5 s that other threads get in any case.
    with pytest.raises(subprocess.TimeoutExpired):
        process.process.wait(5.5)
    process.create("finish")
    assert process.process.wait(60) == 0 and process.events("drained")


@for_soak
@pytest.mark.parametrize("seconds", [3, 8])
def test_other_threads_do_not_outlive_the_caller_of_run(server, worker, library, name, seconds):
    if library == "node":
        pytest.skip("a program in Node.js has no calling thread that could end")
    server.declare(name, 1)
    process = worker("loop", LINGER=1, SHUTDOWN_TIMEOUT_MS=seconds * 1_000)
    process.wait_for("use")
    signalled_at = time.monotonic()
    process.signal(signal.SIGTERM)
    assert process.process.wait(60) == (0 if library in ("go", "rust") else 143)
    assert process.events("returned") and server.owners(name) == {}
    if process.process.returncode:
        assert time.monotonic() - signalled_at >= max(seconds, 5) and "lingerer" in process.log


def test_a_sleep_of_a_month_lasts_until_the_partition_is_released(server, worker, name):
    server.declare(name, 1)
    monthly = worker("monthly")
    monthly.wait_for("start")
    worker("loop", GROUP=f"{name}-clock").wait_for("use", 5)
    monthly.stop()
    assert monthly.events("use") == [] and monthly.events("end") == [["0"]]


def test_the_second_ctrl_c_exits(server, worker, name):
    server.declare(name, 1)
    process = worker("blocking")
    process.wait_for("start")
    # Lines about the grant may follow `start`.
    wait_until(lambda: f"{name}:0" in process.log)
    before = process.log
    process.signal(signal.SIGINT)
    wait_until(lambda: process.log != before)
    assert process.process.poll() is None
    # A library may take a signal that follows at once for a duplicate.
    wait_until(lambda: process.signal(signal.SIGINT) or process.process.poll() is not None)
    # Otherwise it would have waited 25 s, and exited with 0.
    assert process.process.returncode != 0


@for_soak
def test_a_short_outage_leaves_the_group_balanced(server, worker, name):
    server.declare(name, 12)
    workers = [worker("loop") for _ in range(3)]

    def shares():
        owners = list(server.owners(name).values())
        return sorted(map(owners.count, set(owners)))

    wait_until(lambda: shares() == [4, 4, 4])
    for process in workers:
        process.create("outage")
    wait_until(lambda: all(len(process.events("start")) >= 4 * 6 for process in workers), 120)
    for process in workers:
        process.remove("outage")
    worker("loop")
    wait_until(lambda: shares() == [3, 3, 3, 3], 180)


@for_soak
def test_more_handlers_fail_at_once_than_one_heartbeat_can_give_up(server, worker, name):
    server.declare(name, 2_500)
    broken = worker("crash")

    def granted_again():
        partitions = [partition for partition, _ in set(map(tuple, broken.events("start")))]
        return sum(count > 1 for count in Counter(partitions).values())

    wait_until(lambda: granted_again() == 2_500, 300)
    assert "lost" not in broken.log


@for_soak
@pytest.mark.alone
def test_cpu_time_grows_in_proportion_to_the_partitions(server, worker, library, name):
    def cost(partitions):
        topic = f"{name}-{partitions}"
        server.declare(topic, partitions)
        server.set_session(topic, 120_000)
        first = worker("monthly", GROUP=topic, TOPIC=topic)
        first.wait_for("start", partitions, 300)
        second = worker("monthly", GROUP=topic, TOPIC=topic)
        second.wait_for("start", partitions // 2, 300)
        seconds = first.cpu_seconds()
        first.stop()
        second.stop()
        return seconds

    small, large = cost(2_500), cost(10_000)
    print(f"CPU time to take all and release half: 2,500: {small:.2f} s, 10,000: {large:.2f} s")
    # Linear is 4, quadratic 16. Python's threads alone, without Baton, come to about 10.
    assert large < (12 if library == "python" else 8) * small
