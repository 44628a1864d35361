"""The programs in the Go library's README, and its example `reconciler`."""

import re

import pytest

from cluster import Server
from libraries import for_soak
from testkit import wait_until

pytestmark = pytest.mark.packages("go")
TENANTS = ["acme", "bolt", "cato"]


def test_the_programs_of_the_readme(start, database, tmp_path):
    database.execute("create table baton_fence (resource text primary key, token bigint not null)")
    database.execute("create table account (name text primary key, invoices int default 0)")
    database.execute("insert into account select unnest(%s::text[])", [TENANTS])

    def invoices():
        return [count for (count,) in database.execute("select invoices from account")]

    # A node of its own, because the programs fix the name of the group.
    with Server(tmp_path) as server:
        server.set_keys("billing", TENANTS)
        first = start("go", ["first"], BATON_SERVERS=server.addresses)
        wait_until(lambda: all(f"working on {tenant} " in first.output for tenant in TENANTS))
        first.stop()

        where = {"BATON_SERVERS": server.addresses, "DATABASE_URL": database.url}
        workers = [start("go", ["bill"], **where) for _ in range(2)]
        wait_until(lambda: all(" has " in w.output for w in workers) and min(invoices()) > 1)
        for worker in workers:
            worker.stop()
    printed = re.findall(r" has \d+ invoices", "".join(w.output for w in workers))
    assert sum(invoices()) == len(printed)


def test_each_replica_reconciles_only_its_own_objects(server, start, tmp_path):
    namespaces = ["mail", "news", "shop", "wiki"]

    def change(name):
        """Returns for each replica the namespaces in which it has reconciled the new object."""

        def reconciled(replica):
            return {space for space, found in replica.events("reconciling") if found == name}

        for namespace in namespaces:
            (tmp_path / "new").write_text("3")
            (tmp_path / "new").rename(tmp_path / "spec" / namespace / name)
        wait_until(lambda: set().union(*map(reconciled, replicas)) == set(namespaces))
        return [reconciled(replica) for replica in replicas]

    def owners():
        keys = (server.call("GET", "/v1/groups/reconciler/keys") or {"items": []})["items"]
        return [key["member_id"] for key in keys if key["state"] == "assigned"]

    for namespace in namespaces:
        (tmp_path / "spec" / namespace).mkdir(parents=True)
    server.set_session("reconciler", 60_000)
    replicas = [start("go", ["reconciler"], tmp_path) for _ in range(2)]
    wait_until(lambda: sorted(map((found := owners()).count, set(found))) == [2, 2])
    assert [len(spaces) for spaces in change("web")] == [2, 2]
    replicas[0].stop()
    assert change("db") == [set(), set(namespaces)]
    replicas[1].stop()
    assert [(tmp_path / "status" / space / "db").read_text() for space in namespaces] == ["3"] * 4


@for_soak
@pytest.mark.packages("go-senders")
def test_gorm_transactions_are_fenced(start, database, name):
    process = start("go-senders", ["gorm"], GROUP=name, DATABASE_URL=database.url)
    assert process.wait_for("fenced", 2) == [["true"] * 3] * 2
