"""The Java library's README, and the calls that the shared scenarios do not make."""

import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from cluster import Server
from libraries import JAVA, Installation, for_soak, java_readme_blocks
from processes import Process
from testkit import wait_until


@pytest.mark.packages("java")
def test_keys_offsets_singletons_and_routes(
    server: Server, start: Callable[..., Process], name: str
) -> None:
    server.declare(name, 3)
    process = start("java", ["Calls.jar"], GROUP=name)
    assert process.process.wait() == 0
    assert process.output.splitlines() == [
        "empty 0",
        "added 40",
        "reweighted 1",
        "owns true false",
        "owns true false",
        "offsets 160",
        "removed 39",
        "forced 2",
        "unknown UNKNOWN_KEY",
        "unowned NO_OWNER",
        "occupied INVALID_FIELD",
        "routed here:1 false",
    ]


@pytest.mark.packages("java")
def test_a_failure_is_logged_from_a_shutdown_hook(
    server: Server, start: Callable[..., Process], name: str
) -> None:
    server.set_keys(name, ["acme"])
    process = start("java", ["Hook.jar"], GROUP=name)
    process.wait_for("start")
    process.process.terminate()
    process.process.wait()
    assert "the final flush failed" in process.log


@pytest.mark.packages("java")
def test_only_a_handler_that_calls_its_guard_gets_a_grace_period(server, start, name):
    server.set_keys(name, ["polling", "unaware"])
    process = start("java", ["Grace.jar"], GROUP=name, GRACE_MS=600_000)
    process.wait_for("start", 2)
    process.stop()
    assert sorted(process.output.splitlines()[2:]) == ["interrupted unaware", "saved polling"]


@pytest.mark.packages("java")
def test_the_end_of_the_grace_period_interrupts_and_is_logged(server, start, name):
    server.set_keys(name, ["blocked"])
    process = start("java", ["Grace.jar"], GROUP=name, GRACE_MS=100)
    process.wait_for("start")
    process.stop()
    assert process.events("interrupted") and "grace period of 100 ms" in process.log


@pytest.mark.packages("java")
def test_only_a_wait_for_the_next_job_is_interrupted_at_once(
    server: Server, start: Callable[..., Process], name: str
) -> None:
    server.set_keys(name, ["idle", "busy", "pooled"])
    process = start("java", ["Grace.jar"], GROUP=name, GRACE_MS=600_000)
    process.wait_for("start", 3)
    process.signal(signal.SIGTERM)
    wait_until(lambda: ["busy"] in process.events("interrupted"))
    assert sorted(process.wait_for("interrupted", 2)) == [["busy"], ["idle"]]
    assert process.events("saved") == [["busy"]] and "lost" not in process.log


@for_soak
@pytest.mark.packages("java")
def test_a_computing_prepare_starves_no_handler(
    server: Server, start: Callable[..., Process], name: str
) -> None:
    server.declare(name, 1)
    process = start("java", ["Worker.jar"], "warm", GROUP=name, TOPIC=name)
    process.wait_for("use")
    process.create("compute")
    server.declare(name, 4)
    process.wait_for("prepare", 4)
    process.wait_for("use", len(process.events("use")) + 10)


@pytest.mark.packages("java")
def test_a_loss_has_no_grace_period(server, start, name):
    server.set_session(name, 6_000)
    server.set_keys(name, ["blocked"])
    process = start("java", ["Grace.jar"], GROUP=name, GRACE_MS=600_000)
    process.wait_for("start")
    process.signal(signal.SIGSTOP)
    wait_until(lambda: not server.get(f"/v1/groups/{name}/keys")["items"][0]["member_id"])
    process.signal(signal.SIGCONT)
    process.wait_for("interrupted")


@pytest.mark.packages("java")
def test_a_signal_stops_every_run_and_a_timeout_is_an_error(server, start, name):
    process = start("java", ["TwoRuns.jar"], GROUP=name)
    assert sorted(process.wait_for("start", 2)) == [["hung", "true"], ["quick", "true"]]
    process.stop()
    assert sorted(process.events("returned")) == [["hung", "SHUTDOWN_TIMEOUT"], ["quick"]]


@for_soak
@pytest.mark.packages("java")
def test_a_handler_that_gets_no_turn_is_logged(server, start, name):
    server.declare(name, 3)
    process = start("java", ["Worker.jar"], "spin", GROUP=name, TOPIC=name)
    wait_until(lambda: "no turn" in process.log)
    assert f"{name}:0-2: " in next(line for line in process.log.splitlines() if "no turn" in line)
    wait_until(lambda: "given up: the handler has not woken" in process.log)


@for_soak
@pytest.mark.packages("java")
def test_a_member_works_again_after_the_heap_was_full(server, start, name):
    process = start("java", ["FullHeap.jar"], GROUP=name, JAVA_TOOL_OPTIONS="-Xmx24m")

    def has_lost_a_thread():
        return process.events("ended") or "not woken" in process.log

    wait_until(lambda: len(process.events("recovered")) >= 3 or has_lost_a_thread(), 180)
    assert "joining again" in process.log or has_lost_a_thread()


@for_soak
@pytest.mark.packages("java-projects")
def test_the_readme_works_in_a_new_project(
    server: Server,
    installed: Callable[[str], Installation],
    name: str,
    database: Any,
    tmp_path: Path,
) -> None:
    def blocks(language: str) -> list[str]:
        return [code.replace('"billing"', f'"{name}"') for code in java_readme_blocks(language)]

    def work(file: str, has_worked: Callable[[Process], object]) -> None:
        command = [*JAVA[:-1], "-cp", project / "target/dependency/*", tmp_path / file]
        environment = {"BATON_SERVERS": server.addresses, "JDBC_URL": jdbc}
        process = Process(command, tmp_path / f"run-{file}", environment)
        try:
            wait_until(lambda: has_worked(process), 120)
            process.stop()
            assert "too many clients" not in process.log
        finally:
            process.kill()
            print(process.log)

    project = installed("java-projects").folder / "readme"
    url = urlsplit(database.url)
    jdbc = f"jdbc:postgresql://{url.hostname}:{url.port}{url.path}?user={url.username}"
    for source in blocks("java"):
        (tmp_path / source.split()[1]).write_text(source)
    database.execute(blocks("sql")[0])
    server.set_keys(name, ["acme"])
    work("Worker.java", lambda process: "working on acme with token" in process.output)
    server.set_keys(name, ["acme", *map(str, range(199))])
    billed = "select count(distinct tenant) from invoice"
    work("Invoices.java", lambda _: database.execute(billed).fetchone() == (200,))
