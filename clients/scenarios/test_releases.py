"""Keys that change while a handler is slow to stop. The handler `blocking` stops at `finish`."""

from testkit import wait_until


def change(server, group, add=(), remove=()):
    server.change_keys(group, add=[{"key": key} for key in add], remove=list(remove))


def keys_of_member(server, group, field):
    (member,) = server.describe(group)["members"]
    return sorted(key for topic in member[field] for key in topic["keys"])


def tokens(process, partition):
    return [int(token) for number, token in process.events("start") if number == partition]


def test_other_keys_start_and_are_revoked_during_a_release(server, worker, name):
    change(server, name, add=["acme", "bolt"])
    process = worker("blocking", TOPIC="")
    process.wait_for("start", 2)
    change(server, name, remove=["acme"])
    wait_until(lambda: keys_of_member(server, name, "pending_revocation") == ["acme"])

    change(server, name, add=["cask"])
    process.wait_for("start", 3)
    change(server, name, remove=["bolt"])
    wait_until(lambda: keys_of_member(server, name, "pending_revocation") == ["acme", "bolt"])
    assert process.events("end") == []

    process.create("finish")
    wait_until(lambda: keys_of_member(server, name, "pending_revocation") == [])
    assert keys_of_member(server, name, "assigned") == ["cask"]


def test_a_key_that_returns_is_granted_after_its_release(server, worker, name):
    change(server, name, add=["acme", "bolt"])
    process = worker("blocking", TOPIC="")
    process.wait_for("start", 2)
    change(server, name, remove=["acme"])
    wait_until(lambda: keys_of_member(server, name, "pending_revocation") == ["acme"])

    change(server, name, add=["acme", "cask"])
    process.wait_for("start", 3)
    assert keys_of_member(server, name, "pending_revocation") == ["acme"]
    (old,) = tokens(process, "0")

    process.create("finish")
    wait_until(lambda: max(tokens(process, "0")) > old)


def test_a_full_worker_starts_its_next_key_after_the_release(server, worker, name):
    change(server, name, add=["acme", "bolt"])
    process = worker("blocking", TOPIC="", MAX_PARTITIONS=2)
    process.wait_for("start", 2)
    change(server, name, add=["cask"], remove=["acme"])
    wait_until(lambda: keys_of_member(server, name, "pending_revocation") == ["acme"])
    wait_until(lambda: keys_of_member(server, name, "target") == ["bolt", "cask"])
    # Five turns of a worker in another group: a grant would be through by now.
    change(server, f"{name}-clock", add=["tick"])
    worker("loop", GROUP=f"{name}-clock", TOPIC="").wait_for("use", 5)
    assert keys_of_member(server, name, "assigned") == ["bolt"]

    process.create("finish")
    wait_until(lambda: tokens(process, "2"))
