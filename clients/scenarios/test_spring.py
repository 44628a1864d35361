"""The Spring Boot example of the Java library: one fenced job for each tenant."""

import signal
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

import pytest

from cluster import Server
from libraries import for_soak
from processes import Process
from testkit import wait_until

TENANTS = ["acme", "bolt", "cato", "a/b c"]


@for_soak
@pytest.mark.packages("java-projects")
def test_java_replicas_keep_invoice_numbers_consecutive_when_they_freeze_and_stop(
    server: Server, start: Callable[..., Process], name: str, database: Any
) -> None:
    def replica() -> Process:
        url = urlsplit(database.url)
        jdbc = f"jdbc:postgresql://{url.hostname}:{url.port}{url.path}?user={url.username}"
        jar = "spring/target/billing.jar"
        return start("java-projects", [jar], BILLING_GROUP=name, SPRING_DATASOURCE_URL=jdbc)

    def is_billed_by(replicas: int) -> bool:
        """Whether every tenant has an invoice under its current token."""
        keys = (server.call("GET", f"/v1/groups/{name}/keys") or {"items": []})["items"]
        owners = {key["member_id"] for key in keys}
        if None in owners or len(owners) != replicas:
            return False
        billed = database.execute("select tenant, token from invoice").fetchall()
        return {(key["key"], key["token"]) for key in keys} <= set(billed)

    server.set_session(name, 9_000)
    server.set_keys(name, TENANTS)
    first = replica()
    wait_until(lambda: is_billed_by(1), 180)
    second = replica()
    wait_until(lambda: is_billed_by(2), 180)
    first.signal(signal.SIGSTOP)
    wait_until(lambda: is_billed_by(1))
    first.signal(signal.SIGCONT)
    wait_until(lambda: is_billed_by(2))

    # Spring's shutdown leaves the group, long before a session would expire.
    server.set_session(name, 120_000)
    first.signal(signal.SIGTERM)
    first.process.wait(60)
    wait_until(lambda: is_billed_by(1))
    for tenant in TENANTS:
        query = "select number, token from invoice where tenant = %s order by number"
        numbers, tokens = zip(*database.execute(query, [tenant]), strict=True)
        assert list(numbers) == list(range(1, len(numbers) + 1))
        assert list(tokens) == sorted(tokens)
    assert "duplicate key" not in first.output + second.output

    # The fence stops Spring's transaction while the replica still trusts its lease.
    database.execute("update baton_fence set token = token + 1000")
    before = len(second.output)
    count = database.execute("select count(*) from invoice").fetchone()
    wait_until(lambda: "LOST: another process owns" in second.output[before:])
    assert database.execute("select count(*) from invoice").fetchone() == count
