"""If `fenced` returns, the work is committed under the token. Otherwise it raises."""

import signal

import pytest

from libraries import for_soak
from testkit import wait_until


@pytest.fixture
def fencing(server, worker, name, driver, database):
    """Starts a worker with the handler `fence`."""
    server.declare(name, 1)
    database.execute("create table baton_fence (resource text primary key, token bigint not null)")
    database.execute("create table ledger (token bigint not null)")
    return lambda **more: worker("fence", DRIVER=driver, DATABASE_URL=database.url, **more)


def results(process):
    lines = process.output.splitlines()
    return [line.split()[::2] for line in lines if line.startswith(("done ", "error "))]


def act(process, action, meanwhile=lambda: None):
    """Returns "done", or the code of the error."""
    process.wait_for("registered")
    before, inside = len(results(process)), len(process.events("inside"))
    process.create("action", action)
    if action.startswith(("pause", "batch-")):
        process.wait_for("inside", inside + 1)
    meanwhile()
    kind, detail = wait_until(lambda: results(process)[before:])[0]
    return kind if kind == "done" else detail


def ledger(database):
    return [token for (token,) in database.execute("select token from ledger order by 1")]


def token_of(process):
    return int(process.events("start")[0][1])


def other_backends(database):
    query = """select pid, state from pg_stat_activity where datname = current_database()
        and pid <> pg_backend_pid() and backend_type = 'client backend'"""
    return dict(database.execute(query).fetchall())


def test_only_a_block_that_returns_is_committed(fencing, database):
    process, rows = fencing(), 0
    for action, result, written in (
        ("write", "done", 1),
        ("raise", "other", 0),
        ("caught-error", "NOT_COMMITTED", 0),
        ("rollback", "NOT_COMMITTED", 0),
        ("own-rollback", "done", 0),
        ("own-commit", "done", 1),
        ("write", "done", 1),
    ):
        rows += written
        assert (action, act(process, action), len(ledger(database))) == (action, result, rows)
    database.execute("update baton_fence set token = token + 1")
    assert [act(process, "write"), act(process, "own-commit")] == ["LOST", "LOST"]
    assert len(ledger(database)) == rows


def test_jdbc_work_cannot_turn_auto_commit_on(fencing, database, driver):
    if driver != "pgjdbc":
        pytest.skip("only JDBC commits a transaction when auto-commit is turned on")
    process = fencing()
    assert [act(process, "auto-commit"), act(process, "write")] == ["NOT_IN_TRANSACTION", "done"]
    assert len(ledger(database)) == 1


def test_jdbc_work_does_not_commit_its_callers_transaction(fencing, database, driver):
    if driver != "pgjdbc":
        pytest.skip("only JDBC cannot tell who has begun a transaction")
    assert act(fencing(), "own-fenced") == "INVALID_SETTING"
    assert ledger(database) == []


@pytest.mark.parametrize(("action", "rows"), [("batch-commit", 2), ("batch-rollback", 1)])
def test_every_batch_is_fenced(fencing, database, driver, action, rows):
    if driver not in ("pgjdbc", "psycopg2"):
        pytest.skip("the driver has no call that ends the transaction and lets the block continue")
    process = fencing(IDLE_TIMEOUT_MS=60_000)

    def take_over():
        database.execute("update baton_fence set token = token + 1")
        process.create("finish")

    assert (act(process, action, take_over), len(ledger(database))) == ("LOST", rows)
    database.execute("update baton_fence set token = token - 1")
    assert (act(process, action), len(ledger(database))) == ("done", 2 * rows + 2)


def test_a_commit_that_rolls_back_is_logged(fencing, database, driver):
    if driver != "psycopg2":
        pytest.skip("other drivers refuse to commit a failed batch")
    assert (act(process := fencing(), "failed-batch"), len(ledger(database))) == ("done", 1)
    assert "rolled back after an SQL error" in process.log


def test_a_broken_connection_fails_only_its_block(fencing, database):
    process = fencing(IDLE_TIMEOUT_MS=60_000)

    def restart_database():
        for pid in other_backends(database):
            database.execute("select pg_terminate_backend(%s)", [pid])
        wait_until(lambda: not other_backends(database))
        process.create("finish")

    assert act(process, "pause", restart_database) != "done"
    assert act(process, "write") == "done"
    assert len(ledger(database)) == 1 and len(process.events("start")) == 1


def test_a_block_that_idles_too_long_fails(fencing, database):
    process = fencing(IDLE_TIMEOUT_MS=1_000)

    def idle():
        wait_until(lambda: "idle in transaction" not in other_backends(database).values())
        process.create("finish")

    assert act(process, "pause", idle) != "done"
    assert ledger(database) == [] and process.process.poll() is None


@pytest.mark.parametrize("action", ["pause", "large-result"])
def test_a_frozen_owner_delays_the_next_one_for_a_bounded_time(
    server, fencing, database, name, action
):
    server.set_session(name, 6_000)
    frozen = fencing(IDLE_TIMEOUT_MS=600_000)
    frozen.wait_for("registered")
    frozen.create("action", action)
    frozen.wait_for("inside")
    frozen.signal(signal.SIGSTOP)
    wait_until(lambda: server.owners(name) == {})
    server.set_session(name, 60_000)
    assert act(fencing(REGISTER_TIMEOUT_MS=500), "write") == "done"
    frozen.create("finish")
    frozen.signal(signal.SIGCONT)
    wait_until(lambda: "lost" in frozen.log)
    frozen.stop()
    assert frozen.events("done") == []
    assert token_of(frozen) not in ledger(database) and len(ledger(database)) == 1


@for_soak
def test_many_keys_register_in_a_serializable_database(server, fencing, database, name):
    database.execute(f"alter database {name} set default_transaction_isolation = serializable")
    server.declare(name, 20)
    # The lock makes the first statements of all handlers overlap.
    with database.transaction():
        database.execute("lock baton_fence")
        process = fencing(REGISTER_TIMEOUT_MS=60_000)
        query = "select count(*) from pg_locks where relation = 'baton_fence'::regclass"
        wait_until(lambda: database.execute(query).fetchone()[0] > 20)
    process.wait_for("registered", 20)
    assert process.events("error") == []
