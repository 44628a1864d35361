"""`baton member remove --dead`, with real workers and a session of five minutes."""

import os
import subprocess

import pytest

from cluster import server_binary
from libraries import LIBRARIES
from testkit import wait_until


@pytest.mark.packages("python")
def test_only_a_dead_process_loses_its_partitions(server, start, name):
    def baton(*arguments):
        environment = os.environ | {"BATON_SERVERS": server.addresses}
        command = [server_binary(), *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True)

    def declare(member, *options):
        return baton("member", "remove", name, member, "--dead", "-o", "json", *options)

    def members():
        return {m["member_id"]: m["incarnation"] for m in server.describe(name)["members"]}

    def join(**environment):
        known = set(server.owners(name).values())
        files = LIBRARIES["python"].worker
        process = start("python", files, "loop", GROUP=name, TOPIC=name, **environment)
        [member] = wait_until(lambda: set(server.owners(name).values()) - known)
        return process, member

    def reuse_id(member):
        body = {"incarnation": "7" * 32, "member_epoch": 0, "subscribed_topics": []}
        path = f"/v1/groups/{name}/members/{member}/heartbeat"
        wait_until(lambda: server.call("POST", path, body))

    server.set_session(name, 300_000)
    server.declare(name, 4)
    survivor, alive = join()
    processes, lost = zip(join(), join(INSTANCE_ID="static"), join(), strict=True)
    dynamic, _, removed = lost
    incarnations = members()
    for process in processes:
        process.kill()
    assert baton("member", "remove", name, removed).returncode == 0
    reuse_id(removed)
    wait_until(lambda: baton("group", "why", name).stdout.count("--dead") == 3)

    assert "is an instance id" in declare("static").stderr
    for member in lost:
        wait_until(lambda member=member: declare(member).returncode == 0)
    wait_until(lambda: survivor.working() == {0, 1, 2, 3})
    history = baton("group", "history", name).stdout
    assert all(f"declared {member} dead" in history for member in lost), history

    reuse_id(dynamic)
    assert declare(dynamic, "--incarnation", incarnations[dynamic]).returncode == 0
    for member in (dynamic, alive):
        assert "MEMBER_MAY_BE_ALIVE" in declare(member).stderr
    assert set(members()) == {alive, dynamic, removed}
    assert declare("nobody").returncode == 4
