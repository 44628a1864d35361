"""Backoff and readiness. The scenarios test them with a worker process."""

import inspect

from cluster import Server
from testkit import wait_until

import baton_client as baton
from baton_client._readiness import FAILURE_RETENTION_SECONDS, Readiness
from baton_client._work import next_pause, with_jitter


def test_pauses_double_up_to_ten_seconds_and_jitter_only_shortens_them() -> None:
    limit = inspect.signature(baton.Member).parameters["max_backoff"].default
    pause = 0.0
    for seconds in (1, 2, 4, 8, 10, 10):
        pause = next_pause(pause, limit)
        assert pause == seconds
        delays = [with_jitter(pause) for _ in range(100)]
        assert 0.8 * pause <= min(delays) < max(delays) <= pause


def test_a_failure_of_prepare_counts_only_without_a_state_and_expires() -> None:
    readiness = Readiness()
    readiness.note_success("acme")
    readiness.note_failure(0)
    assert not readiness.is_in_doubt(False, 0)
    readiness.drop_state("acme")
    assert readiness.is_in_doubt(False, FAILURE_RETENTION_SECONDS - 1)
    assert not readiness.is_in_doubt(False, FAILURE_RETENTION_SECONDS)
    assert readiness.is_in_doubt(True, FAILURE_RETENTION_SECONDS)


def test_the_process_is_ready_if_all_its_members_are(server: Server) -> None:
    def fail(_upcoming: baton.Upcoming) -> None:
        raise ConnectionError

    with baton.Member(lambda _: None, group="plain", topic="tenants", servers=server.address):
        wait_until(baton.ready)
        with baton.Member(
            lambda *_: None, prepare=fail, group="broken", topic="tenants", servers=server.address
        ):
            wait_until(lambda: baton.connected() and not baton.ready())
        wait_until(baton.ready)
