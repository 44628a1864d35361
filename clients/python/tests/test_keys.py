"""Keys, singleton jobs and the router against a real server."""

import asyncio
import os
import threading
import urllib.request
from urllib.parse import urlencode

import pytest
from ingress import Ingress
from testkit import reserve_port, wait_until

import baton_client as baton
from baton_client import testing

NAMES = ["acme", "Acme", "acme ", "a/b", ".", "..", "100%", "a+b&c=d", "'\"<b>", "🦀", "x" * 249]


@pytest.fixture
def group(request):
    return request.node.name


@pytest.fixture
def keys(server, group):
    return baton.Keys(group, servers=server.address)


@pytest.fixture
def join(server, group):
    def join(handler=lambda _: None, **options):
        options = options if "topic" in options else {"keys": True} | options
        return baton.Member(handler, group=group, servers=server.address, **options)

    return join


@pytest.fixture
def router(server, group):
    with baton.Router(group, servers=server.address) as router:
        yield router


@pytest.mark.parametrize(
    ("group", "key", "resource"),
    [
        ("billing", "acme", "billing/@acme"),
        ("a/b", "c/100%", "a/b/@c%2F100%25"),
        ("g", "t:1", "g/@t:1"),
    ],
)
def test_the_resource_of_a_key(group, key, resource):
    guard = testing.guard(key=key, group=group)
    assert (guard.key, str(guard), guard.resource) == (key, key, resource)
    assert testing.guard("t", 1, group="g").resource == "g/t:1"


@pytest.mark.parametrize(
    ("offset", "metadata", "code"),
    [
        (-1, "", "INVALID_OFFSET"),
        (1, "é" * 2_049, "OFFSET_METADATA_TOO_LARGE"),
        (1.5, "", "INVALID_FIELD"),
        (1 << 63, "", "INVALID_FIELD"),
        (1, "\ud800", "INVALID_FIELD"),
    ],
    ids=["negative", "large", "fraction", "huge", "surrogate"],
)
def test_a_test_guard_refuses_what_the_server_refuses(offset, metadata, code):
    guard = testing.guard(key="acme")
    guard.commit(7, "é" * 2_048)
    with pytest.raises(baton.BatonError) as refusal:
        guard.commit(offset, metadata)
    assert (refusal.value.code, guard.committed()) == (code, 7)


def test_values_and_pools_are_reported_and_listed(keys: baton.Keys) -> None:
    keys.add(["acme", baton.KeySpec("bolt", value="blue")], value="red", pool="eu")
    change = keys.add("acme", value="", pool="default")
    assert (change.changed, change.moved_count) == (["acme"], 1)
    assert [(key.value, key.pool) for key in keys.list()] == [(None, None), ("blue", "eu")]
    assert testing.guard(key="acme", value="red").value == "red"


@pytest.mark.parametrize(
    ("wrong", "hint"),
    [
        ({}, "keys=True"),
        ({"topic": "@keys"}, "keys=True"),
        ({"keys": ["acme"]}, "baton keys add"),
        ({"keys": True, "address": 8080}, "address"),
        ({"singleton": True, "topic": "t"}, "singleton"),
    ],
)
def test_wrong_subscriptions_get_a_hint(wrong, hint):
    with pytest.raises(baton.InvalidSetting, match=hint):
        baton.Member(print, group="g", **wrong)


def test_keys_are_changed_and_listed(keys):
    assert keys.list() == []
    assert keys.add("acme").added == ["acme"]
    assert keys.add(iter(NAMES), weight=3).reweighted == ["acme"]
    assert [(k.key, k.weight) for k in keys.list()] == [(name, 3) for name in sorted(NAMES)]
    assert [k.key for k in keys.list("a+")] == ["a+b&c=d"]
    assert keys.remove("..").removed == [".."]
    with pytest.raises(baton.Refused) as refused:
        keys.replace(["new"])
    assert refused.value.code == "TOO_MANY_KEYS_REMOVED"
    many = [f"k {n:04}" for n in range(2_100)]
    assert asyncio.run(keys.replace_async(many, force=True)).added_count == 2_100
    assert [k.key for k in asyncio.run(keys.list_async())] == many
    for wrong in (b"acme", 7, [("acme",)]):
        with pytest.raises(baton.InvalidSetting, match="a key must be a string"):
            keys.add(wrong)


def test_a_change_tries_the_next_node(server, group):
    dead = f"127.0.0.1:{reserve_port()}"
    assert baton.Keys(group, servers=[dead, server.address]).add("acme").count == 1
    with pytest.raises(baton.NoAnswer, match=dead):
        baton.Keys(group, servers=dead).add("acme", timeout=0.1)


def test_each_key_has_its_name_and_offset_beside_a_topic(keys, join):
    # So many that they are also read together.
    names = NAMES + [str(n) for n in range(100)]
    keys.add(names)
    with join(keys=True, topic="tenants") as member:
        wait_until(lambda: len(member.guards) == len(names) + 6)
        by_key = {guard.key: guard for guard in member.guards}
        assert by_key[None].topic == "tenants" and not member.owns("tenants:2")
        assert all(map(member.owns, names))

        async def store_and_read():
            guards = [by_key[name] for name in names]
            await asyncio.gather(*(g.commit_async(n) for n, g in enumerate(guards)))
            return await asyncio.gather(*(g.committed_async() for g in guards))

        assert asyncio.run(store_and_read()) == list(range(len(names)))
        assert [by_key[name].committed() for name in NAMES] == list(range(len(NAMES)))


def test_a_removed_key_is_not_owned_while_its_handler_finishes(join):
    started, release, offsets = threading.Event(), threading.Event(), []

    def work(tenant):
        started.set()
        tenant.wait(None)
        release.wait(60)
        tenant.commit(7)
        offsets.append(tenant.committed())

    with join(work) as member:
        member.add_keys("acme")
        assert started.wait(60)
        (guard,) = member.guards
        assert member.owns("acme") is True
        asyncio.run(member.remove_keys_async("acme"))
        wait_until(lambda: member.owns("acme") is False)
        assert guard.check() == guard.token
        release.set()
    assert offsets == [7]


def test_the_next_name_of_a_number_inherits_nothing(server, group, keys, join, monkeypatch):
    # A pause that outlasts the test, if it is carried over.
    monkeypatch.setattr("baton_client._work.RETRY_MIN_SECONDS", 600)
    seen = {}

    def work(tenant):
        seen[tenant.key] = (tenant.partition, tenant.committed())
        tenant.commit(7)
        if tenant.key == "old":
            raise OSError("the disk is broken")

    keys.add("old")
    with join(work, max_failures=1, max_backoff=600) as member:
        wait_until(lambda: member._supervisor._failed)
        keys.remove("old")
        wait_until(lambda: not server.call("GET", f"/v1/groups/{group}").get("keys"))
        keys.add("new")
        wait_until(lambda: "new" in seen)
    assert seen == {"old": (0, None), "new": (0, None)}


def test_a_singleton_needs_no_declaration_and_refuses_other_keys(server, group, keys):
    stop, seen = threading.Event(), []

    async def work(job):
        seen.append(job.key)
        stop.set()

    baton.singleton(work, "nightly", servers=server.address, stop=stop)
    assert seen == ["nightly"]
    keys.add("acme")
    for handler in (work, print):
        with pytest.raises(baton.Refused, match="singleton") as refused:
            baton.singleton(handler, group, servers=server.address, stop=threading.Event())
        assert refused.value.code == "INVALID_FIELD"


def test_the_router_follows_keys_and_owners(keys, join, router):
    def code(key, timeout=30):
        try:
            return router.address(key, timeout)
        except baton.BatonError as error:
            return error.code

    assert code("acme") == "UNKNOWN_KEY"
    keys.add(NAMES)
    assert (code("acme", 0.05), code("other")) == ("NO_OWNER", "UNKNOWN_KEY")
    with join(address="first:1"):
        assert {router.address(name) for name in NAMES} == {"first:1"}
        wait_until(lambda: len(router._table.routes) == len(NAMES))
        keys.remove("a/b")
        wait_until(lambda: code("a/b") == "UNKNOWN_KEY")
    with join():
        wait_until(lambda: code("acme") == "NO_ADDRESS")
    router.close()
    assert code("acme") == "ROUTER_CLOSED"
    wait_until(lambda: "baton-router" not in [thread.name for thread in threading.enumerate()])


def test_a_call_is_retried_until_the_owner_takes_it(keys, join, router):
    keys.add("acme")
    errors = [baton.NotOwner(), ConnectionResetError()]

    def send(address):
        if errors:
            raise errors.pop()
        return address

    with join(address=f"127.0.0.1:{reserve_port()}") as first:
        assert router.call("acme", send).startswith("127.") and not errors
        errors.append(PermissionError())
        with pytest.raises(PermissionError):
            router.call("acme", send)
        with pytest.raises(baton.NoRoute, match="refused"):
            router.call("acme", lambda to: urllib.request.urlopen(f"http://{to}"), timeout=0.1)

        async def send_async(address):
            if address != "second:1":
                await first.leave_async()
                raise baton.NotOwner
            return "taken"

        with pytest.raises(baton.InvalidSetting, match="call_async"):
            router.call("acme", send_async)
        with join(address="second:1"):
            assert asyncio.run(router.call_async("acme", send_async)) == "taken"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_router_works_in_a_forked_process(keys, join, router):
    keys.add("acme")
    with join(address="first:1") as first:
        wait_until(lambda: router._table.routes.get("acme", (None, None))[1])
        if (child := os.fork()) == 0:
            try:
                wait_until(lambda: router.address("acme") == "second:1")
                os._exit(0)
            finally:
                os._exit(1)
        first.leave()
        with join(address="second:1"):
            assert os.waitpid(child, 0)[1] == 0


@pytest.mark.parametrize("hash", ["murmur2", "crc32"])
def test_the_router_hashes_as_the_server_does(server, group, join, hash):
    server.declare("hashed", 13)
    with (
        baton.Router(group, "hashed", hash, servers=server.address) as router,
        join(topic="hashed", address="a:1") as a,
        join(topic="hashed", address="b:1") as b,
    ):
        wait_until(lambda: sorted([len(a.guards), len(b.guards)]) == [6, 7])
        owners = {g.partition: to for m, to in ((a, "a:1"), (b, "b:1")) for g in m.guards}
        wait_until(lambda: {p: r.address for p, r in router._table.routes.copy().items()} == owners)
        for key in NAMES + ["é" * (n // 2) + "k" * (n % 2) for n in range(40)]:
            query = urlencode({"topic": "hashed", "key": key, "hash": hash})
            (route,) = server.call("GET", f"/v1/groups/{group}/routes?{query}")["routes"]
            assert router.address(key) == route["address"], key


def test_a_cancelled_change_sends_no_further_attempt(server, group):
    asked, cancelled, paths = threading.Event(), threading.Event(), []

    def intercept(request):
        paths.append(request.path)
        asked.set()
        cancelled.wait(60)

    async def add_and_cancel(keys):
        task = asyncio.create_task(keys.add_async("acme"))
        await asyncio.to_thread(asked.wait, 60)
        task.cancel()
        await asyncio.wait([task])
        cancelled.set()

    with Ingress(server.address) as ingress:
        ingress.intercept = intercept
        # It returns once the call's thread has ended.
        asyncio.run(add_and_cancel(baton.Keys(group, servers=ingress.url)))
    assert paths == [f"/v1/groups/{group}/tickets"]
